"""What a node does with each field of the requests of OpenAI's SDK, as docs/reference/compatibility.md says."""

from testkit.contracts.judgements import (
    Elsewhere,
    Ignored,
    Kinds,
    Nested,
    Object,
    Passed,
    Refused,
    Supported,
    Translated,
    listed,
)

USER = {"role": "user", "content": "Hello."}
WORDS = {"type": "input_text", "text": "Look."}
SCHEMA = {"type": "object", "properties": {"at": {"type": "string"}}}
TOOL = {"type": "function", "name": "first", "parameters": SCHEMA}
OTHER_TOOL = {**TOOL, "name": "other"}
PNG = "data:image/png;base64,iVBORw0KGgo="
HEADER = Elsewhere("the SDK sends it as a header")
MODEL = Elsewhere("it chooses the server")
STORED = Elsewhere("stored responses: test_responses.py")

# Tools

CALLERS = {"allowed_callers": [Ignored(["direct", "programmatic"]), Refused(["programmatic"])]}
OWN_TOOL_OPTIONS = {
    **CALLERS,
    "name": Supported("other"),
    "description": Supported("Looks."),
    # The model sees every tool from the start, and waits for every result.
    "defer_loading": Ignored(True),
    "async": Ignored(True),
}
OWN_TOOLS = {
    "function": Object({"name": "look", "parameters": SCHEMA}, {
        **OWN_TOOL_OPTIONS,
        "parameters": Supported({"type": "object"}),
        "strict": Supported(True),
        "output_schema": Translated(SCHEMA),
    }),
    "custom": Object({"name": "patch"}, {**OWN_TOOL_OPTIONS, "format": Nested(Kinds({
        "text": Ignored({}),
        "grammar": Object({"syntax": "lark", "definition": "a"}, {
            "syntax": Translated("regex"), "definition": Translated("b")}),
    }))}),
}
HOSTED_TOOLS = [
    "clock", "code_interpreter", "file_search", "image_generation", "mcp", "programmatic_tool_calling", "web_search",
    "web_search_2025_08_26", "web_search_preview", "web_search_preview_2025_03_11"]
TOOLS = Kinds({
    **OWN_TOOLS,
    "namespace": Object({"name": "files", "tools": [TOOL]}, {
        "name": Translated("other"), "description": Translated("For files."), "tools": listed(Kinds(OWN_TOOLS))}),
    "local_shell": Translated({}),
    "apply_patch": Object({}, CALLERS),
    "shell": Object({}, {**CALLERS, "environment": Nested(Kinds({
        "local": Object({}, {"skills": Translated([{"name": "csv", "description": "Reads tables.", "path": "csv"}])}),
        # These make it a tool that runs at OpenAI.
        "container_auto": Translated({}), "container_reference": Translated({"container_id": "cntr_1"}),
    }))}),
    "tool_search": Object({"execution": "client"}, {
        "execution": Translated("server"), "description": Translated("Finds."), "parameters": Translated(SCHEMA)}),
    "video_read": Object({"execution": "server"}, {"execution": Refused("client")}),
    **dict.fromkeys(["computer", "computer_use_preview"], Refused({})),
    **dict.fromkeys(HOSTED_TOOLS, Ignored({})),
})
NAMED_CHOICE = Object({"name": "first"}, {"name": Translated("other")})
TOOL_CHOICES = Kinds({
    "function": NAMED_CHOICE,
    "custom": NAMED_CHOICE,
    "allowed_tools": Object({"mode": "auto", "tools": [TOOL]}, {
        "mode": Translated("required"), "tools": Translated([])}),
    # The first two are refused only because the request lacks these tools.
    **dict.fromkeys([
        "apply_patch", "shell", "code_interpreter", "computer", "computer_use", "computer_use_preview", "file_search",
        "image_generation", "mcp", "programmatic_tool_calling", "web_search_preview",
        "web_search_preview_2025_03_11"], Refused({})),
})

# Content parts

CACHED = {"prompt_cache_breakpoint": Ignored({"mode": "explicit"})}
INPUT_TEXT = Object(WORDS, {**CACHED, "text": Supported("Other.")})
INPUT_IMAGE = Object({"image_url": PNG}, {
    **CACHED,
    "image_url": Supported("https://example.org/a.png"),
    "detail": Supported("low"),
    "file_id": Refused("file_1", beside={"image_url": None}),
})
INPUT_PARTS = {
    "input_text": INPUT_TEXT,
    "input_image": INPUT_IMAGE,
    "input_file": Object({"file_data": "data:text/csv;base64,YSxi"}, {
        **CACHED,
        "file_data": Translated("data:application/pdf;base64,JVBERg=="),
        "filename": Translated("a.csv"),
        "detail": Ignored("low"),
        "file_id": Refused("file_1", beside={"file_data": None}),
        "file_url": Refused("https://example.org/a.pdf", beside={"file_data": None}),
    }),
    "input_audio": Object({"audio_url": "data:audio/wav;base64,UklGRg=="}, {
        **CACHED,
        "audio_url": Translated("data:audio/mpeg;base64,SUQz"),
        "format": [Translated({"type": "audio/ogg"}), Refused({"type": "audio/pcm", "sample_rate": 24_000})],
        "file_id": Refused("file_1", beside={"audio_url": None}),
    }),
}
MESSAGE_PARTS = Kinds({
    **INPUT_PARTS,
    "output_text": Object({"text": "Yes."}, {
        "text": Translated("Other."), "annotations": Ignored([{"type": "file_path"}]), "logprobs": Ignored([])}),
    "refusal": Object({"refusal": "No."}, {"refusal": Translated("Other.")}),
    "input_video_reference": Refused({"execution": "client", "video_id": "a"}),
})

# Input items

ITEM = {"id": Ignored("item_1"), "agent": Ignored({"agent_name": "root"})}
STATUS = {"status": Ignored("completed")}
CALL = {**ITEM, "call_id": Supported("call_2"), "caller": Ignored({"type": "direct"})}
OWN_CALL = {**CALL, "name": Supported("other"), "namespace": Translated("files"), "async": Ignored(True)}
OUTPUT = {**CALL, **STATUS, "output": listed(Kinds(INPUT_PARTS))}
FORMATS = Kinds({
    "text": Ignored({}),
    "json_object": Supported({}),
    "json_schema": Object({"name": "answer", "schema": {}}, {
        "name": Supported("other"), "schema": Supported(SCHEMA), "strict": Supported(True),
        "description": Supported("A place.")}),
})
#: It gives OpenAI's models more time.
EXPERIMENTAL = {"experimental": Ignored({"persistent": {"deadline": "24h"}})}
TOOL_ENTRIES = Object({}, {
    "definition": Nested(TOOLS),
    "reference": Translated({"type": "function", "name": "first"}),
})
ITEMS = Kinds({
    "message": Object(USER, {
        **ITEM, **STATUS,
        "role": Supported("assistant"),
        "content": listed(MESSAGE_PARTS, before=[WORDS]),
        "phase": Ignored("commentary", beside={"role": "assistant"}),
    }),
    "reasoning": Object({}, {
        **ITEM, **STATUS,
        **dict.fromkeys(["content", "summary", "encrypted_content"], Elsewhere("test_agent_turns.py sends each form")),
    }),
    "item_reference": STORED,
    "function_call": Object({"call_id": "call_1", "name": "first", "arguments": "{}"}, {
        **OWN_CALL, **STATUS, "arguments": Supported('{"at":"sea"}')}),
    "function_call_output": Object({"call_id": "call_1", "output": "12"}, {
        **OUTPUT, "name": Translated("first", beside={"call_id": None}), "namespace": Ignored("files")}),
    "custom_tool_call": Object({"call_id": "call_1", "name": "patch", "input": "a"}, {
        **OWN_CALL, "input": Translated("b")}),
    "custom_tool_call_output": Object({"call_id": "call_1", "output": "12"}, OUTPUT),
    "local_shell_call": Object({"call_id": "call_1", "action": {}}, {
        **ITEM, **STATUS, "call_id": Translated("call_2"), "action": Translated({"command": ["ls"]})}),
    "local_shell_call_output": Object({"id": "call_1", "output": "12"}, {
        **ITEM, **STATUS, "id": Translated("call_2"), "output": Translated("13")}),
    "shell_call": Object({"call_id": "call_1", "action": {}}, {
        **CALL, **STATUS, "action": Translated({"commands": ["ls"]}), "environment": Ignored({"type": "local"})}),
    "shell_call_output": Object({"call_id": "call_1", "output": []}, {
        **CALL, **STATUS, "output": Translated([{"stdout": "a"}]), "max_output_length": Ignored(100)}),
    "apply_patch_call": Object({"call_id": "call_1", "operation": {}}, {
        **CALL, **STATUS, "operation": Translated({"type": "delete_file", "path": "a"})}),
    "apply_patch_call_output": Object({"call_id": "call_1", "status": "completed", "output": "a"}, {
        **CALL, "status": Translated("failed"), "output": Translated("b")}),
    "tool_search_call": Object({"call_id": "call_1", "arguments": {}}, {
        **ITEM, **STATUS, "call_id": Translated("call_2"), "execution": Ignored("client"),
        "arguments": Translated({"query": "a"})}),
    "tool_search_output": Object({"call_id": "call_1", "tools": []}, {
        **ITEM, **STATUS, "call_id": Translated("call_2"), "execution": Ignored("client"), "tools": listed(TOOLS)}),
    "additional_tools": Object({"tools": []}, {**ITEM, "role": Ignored("developer"), "tools": listed(TOOLS)}),
    "configuration_update": Object({}, {
        **ITEM,
        "reasoning": Nested(Object({}, {**EXPERIMENTAL, "effort": Translated("low")})),
        "text": Nested(Object({}, {"format": Nested(FORMATS)})),
        "tools": Nested(Object({}, {
            "replace": listed(TOOL_ENTRIES),
            "add": listed(TOOL_ENTRIES),
            "remove": Translated([{"type": "function", "name": "first"}]),
        })),
    }),
    "agent_message": Object({"author": "a", "recipient": "b", "content": [WORDS]}, {
        **ITEM,
        "author": Translated("other"),
        "recipient": Translated("other"),
        "content": listed(Kinds({
            "input_text": INPUT_TEXT, "input_image": INPUT_IMAGE,
            "encrypted_content": Refused({"encrypted_content": "opaque"})})),
    }),
    "current_time_reminder": Object({"current_time": "2026-01-01T00:00:00Z"}, {
        "id": ITEM["id"], "current_time": Translated("2026-02-01T00:00:00Z")}),
    "compaction": Object({"encrypted_content": "opaque"}, {
        **ITEM, "encrypted_content": Supported("meshnode-summary:SGku")}),
    "compaction_trigger": Supported({}),
    **dict.fromkeys(["computer_call", "computer_call_output"], Refused({})),
    **dict.fromkeys([
        "video_metadata_call", "video_metadata_call_output", "video_read_call", "video_read_call_output"],
        Refused({"execution": "client"})),
    # What ran at OpenAI. The assistant's text has the outcome.
    **dict.fromkeys([
        "clock_call", "clock_call_output", "code_interpreter_call", "file_search_call", "image_generation_call",
        "mcp_approval_request", "mcp_approval_response", "mcp_call", "mcp_list_tools", "multi_agent_call",
        "multi_agent_call_output", "program", "program_output", "reasoning_deadline", "web_search_call"], Ignored({})),
})

# The Responses API

PROMPT = {"model": "m", "input": [USER], "tools": [TOOL]}
PROMPT_FIELDS = {
    "model": MODEL,
    "tools": listed(TOOLS, before=[TOOL]),
    "input": listed(ITEMS, before=[USER], after=[USER]),
    "instructions": Supported("Be brief."),
    "previous_response_id": STORED,
    "betas": HEADER,
}
CREATE = Object(PROMPT, {
    **PROMPT_FIELDS,
    "store": STORED,
    "stream": Supported(True),
    "max_output_tokens": Supported(9),
    "top_logprobs": Translated(2),
    "include": [Supported(["message.output_text.logprobs"]), Ignored(["web_search_call.results"])],
    "tool_choice": Nested(TOOL_CHOICES),
    "text": Nested(Object({}, {"format": Nested(FORMATS), "verbosity": Translated("low")})),
    "reasoning": Nested(Object({}, {
        **EXPERIMENTAL,
        "effort": Translated("low"),
        "summary": Translated("auto"),
        "generate_summary": Translated("auto"),
        "mode": Ignored("pro"),
        # The chat template decides which earlier reasoning the model sees.
        "context": Ignored("all_turns"),
    })),
    "background": [Ignored(False), Refused(True)],
    "conversation": Refused("conv_1"),
    "prompt": Refused({"id": "pmpt_1"}),
    "moderation": Refused({"model": "omni-moderation-latest"}),
    "multi_agent": [Passed({"enabled": False}), Refused({"enabled": True})],
    "prompt_cache_options": [Passed({"mode": "explicit", "ttl": "30m"}), Refused({"prewarm": True})],
    "context_management": Ignored([{"type": "compaction", "compact_threshold": 1000}]),
    "max_tool_calls": Ignored(1),
    "stream_options": Ignored({"include_obfuscation": False}),
    "truncation": Ignored("auto"),
    "temperature": Passed(0.5),
    "top_p": Passed(0.5),
    "parallel_tool_calls": Passed(False),
    "user": Passed("ada"),
    # These say how OpenAI runs, stores and bills a request.
    "access_programs": Passed({"cyber": "standard"}),
    "background_options": Passed({"completion_window": "soonest"}),
    "image": Passed({"context_compression": "disabled"}),
    "metadata": Passed({"a": "b"}),
    "prompt_cache_key": Passed("key"),
    "prompt_cache_retention": Passed("24h"),
    "safety_identifier": Passed("ada"),
    "service_tier": Passed("default"),
    "storage_routing": Passed({"routing_key": "key"}),
})
INPUT_TOKENS = Object(PROMPT, {
    **PROMPT_FIELDS,
    "conversation": Refused("conv_1"),
    "parallel_tool_calls": Ignored(False),
    "personality": Ignored("friendly"),
    "reasoning": Ignored({"effort": "low"}),
    "text": Ignored({"format": {"type": "json_object"}}),
    "tool_choice": Ignored("required"),
    "truncation": Ignored("auto"),
})
COMPACT = Object(PROMPT, {
    **PROMPT_FIELDS,
    # A summary needs only the conversation.
    "tools": Ignored([OTHER_TOOL]),
    "reasoning": Ignored({"effort": "low"}),
    "image": Ignored({"context_compression": "disabled"}),
    "prompt_cache_key": Ignored("key"),
    "prompt_cache_options": Ignored({"mode": "explicit"}),
    "prompt_cache_retention": Ignored("24h"),
    "safety_identifier": Ignored("ada"),
    "service_tier": Ignored("default"),
})
WHOLE = Elsewhere("a stored response has all that it was created with")
RETRIEVE = Object({}, {
    "include": WHOLE,
    "betas": HEADER,
    **dict.fromkeys(["stream", "starting_after", "include_obfuscation"], Elsewhere("a stream gets 400")),
})
INPUT_ITEMS = Object({}, {"include": WHOLE, "betas": HEADER, "after": STORED, "limit": STORED, "order": STORED})

# The routes that servers have themselves


def passed(**samples: object) -> dict[str, Passed]:
    return {name: Passed(sample) for name, sample in samples.items()}


SAMPLING = {
    "model": MODEL,
    "stream_options": Passed({"include_usage": True}, beside={"stream": True}),
    **passed(frequency_penalty=0.5, logit_bias={"1": 5}, max_tokens=9, n=2, presence_penalty=0.5, seed=1, stop=["."],
             stream=True, temperature=0.5, top_p=0.5, user="ada"),
}
CHAT = Object({"model": "m", "messages": [USER]}, {**SAMPLING, **passed(
    messages=[{"role": "developer", "content": "Be brief.", "name": "ada"}, USER, USER],
    audio={"voice": "alloy", "format": "wav"}, function_call="auto", functions=[{"name": "first"}], logprobs=True,
    max_completion_tokens=9, metadata={"a": "b"}, modalities=["text"], moderation={"model": "omni-moderation-latest"},
    parallel_tool_calls=False, prediction={"type": "content", "content": "Hi."}, prompt_cache_key="key",
    prompt_cache_options={"mode": "explicit"}, prompt_cache_retention="24h", reasoning_effort="low",
    response_format={"type": "json_object"}, safety_identifier="ada", service_tier="default", store=False,
    tool_choice="none", tools=[{"type": "function", "function": {"name": "first"}}], top_logprobs=2, verbosity="low",
    web_search_options={})})
COMPLETIONS = Object({"model": "m", "prompt": "Hello."}, {
    **SAMPLING, **passed(prompt=["a", "b"], best_of=2, echo=True, logprobs=2, suffix="End.")})
EMBEDDINGS = Object({"model": "m", "input": "Hello."}, {
    "model": MODEL, **passed(input=["a", "b"], dimensions=8, encoding_format="base64", user="ada")})

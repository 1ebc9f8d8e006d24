"""What a node does with each field of the requests of Anthropic's SDK, as docs/reference/compatibility.md says."""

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
WORDS = {"type": "text", "text": "Look."}
SCHEMA = {"type": "object", "properties": {"at": {"type": "string"}}}
TOOL = {"name": "first", "input_schema": SCHEMA}
PNG = {"type": "base64", "media_type": "image/png", "data": "iVBORw0KGgo="}
REMOVAL = {"type": "tool_removal", "tool": {"type": "tool_reference", "name": "first"}}
CACHED = {"cache_control": Ignored({"type": "ephemeral"})}
HEADER = Elsewhere("the SDK sends it as a header")

# Tools

TOOL_OPTIONS = {
    **CACHED,
    "name": Supported("other"),
    "allowed_callers": [Ignored(["direct", "code_execution_20260120"]), Refused(["code_execution_20260120"])],
    "defer_loading": Translated(True),
    "input_examples": Translated([{"at": "sea"}]),
    "strict": Translated(True),
}
#: Anthropic defines their parameters, and the client runs them.
PREDEFINED_TOOL = Object({"name": "predefined"}, {**TOOL_OPTIONS, "max_characters": Ignored(100)})
TOOLS = Kinds({
    "custom": Object({"name": "look", "input_schema": SCHEMA}, {
        **TOOL_OPTIONS,
        "description": Supported("Looks."),
        "input_schema": Supported({"type": "object"}),
        "eager_input_streaming": Ignored(True),
    }),
    **dict.fromkeys([
        "bash_20241022", "bash_20250124", "memory_20250818", "text_editor_20241022", "text_editor_20250124",
        "text_editor_20250429", "text_editor_20250728"], PREDEFINED_TOOL),
    "wait_20261101": Object({"name": "wait"}, {
        **CACHED, "name": Translated("other"), "max_wait_seconds": Translated(9)}),
    **dict.fromkeys([
        "computer_20241022", "computer_20250124", "computer_20251124", "computer_toolset_20260801",
        "browser_toolset_20260801"], Refused({"name": "computer"})),
    # These run at Anthropic.
    **dict.fromkeys([
        "advisor_20260301", "code_execution_20250522", "code_execution_20250825", "code_execution_20260120",
        "code_execution_20260521", "mcp_toolset", "tool_search_tool_bm25", "tool_search_tool_bm25_20251119",
        "tool_search_tool_regex", "tool_search_tool_regex_20251119", "web_fetch_20250910", "web_fetch_20260209",
        "web_fetch_20260309", "web_fetch_20260318", "web_search_20250305", "web_search_20260209",
        "web_search_20260318"], Ignored({"name": "hosted"})),
})
ONE_CALL = {"disable_parallel_tool_use": Translated(True)}
TOOL_CHOICES = Kinds({
    "auto": Object({}, ONE_CALL),
    "any": Object({}, ONE_CALL),
    "tool": Object({"name": "first"}, {**ONE_CALL, "name": Translated("other")}),
    "none": Translated({}),
})
TOOL_CHANGE = Object({"tool": REMOVAL["tool"]}, {**CACHED, "tool": Nested(Kinds({
    "tool_reference": Object({"name": "first"}, {"name": Translated("other")}),
    "tool_definition": Object({"definition": TOOL}, {"definition": Nested(TOOLS)}),
    "mcp_tool_reference": Object({"name": "look"}, {"name": Translated("other"), "server_name": Ignored("s")}),
    "mcp_toolset_reference": Refused({"server_name": "s"}),
}))})

# Content blocks

TEXT = Object(WORDS, {
    **CACHED,
    "text": Supported("Other."),
    "citations": Ignored([{"type": "char_location", "cited_text": "Look."}]),
})
IMAGE = Object({"source": PNG}, {
    **CACHED,
    "source": Nested(Kinds({
        "base64": Object(PNG, {"data": Translated("R0lG"), "media_type": Translated("image/gif")}),
        "url": Object({"url": "https://example.org/a.png"}, {"url": Translated("https://example.org/b.png")}),
        "file": Refused({"file_id": "file_1"}),
    })),
    "transformations": Nested(Object({}, {"oversized_image": [Ignored("downsize"), Refused("error")]})),
})
PLAIN_TEXT = {"type": "text", "media_type": "text/plain", "data": "A text."}
DOCUMENT = Object({"source": PLAIN_TEXT}, {
    **CACHED,
    "source": Nested(Kinds({
        "text": Object(PLAIN_TEXT, {"data": Translated("Other."), "media_type": Ignored("text/markdown")}),
        "content": Object({"content": "A text."}, {"content": listed(Kinds({"text": TEXT, "image": IMAGE}))}),
        "base64": Refused({"media_type": "application/pdf", "data": "JVBERg=="}),
        "url": Refused({"url": "https://example.org/a.pdf"}),
        "file": Refused({"file_id": "file_1"}),
    })),
    "title": Translated("Title"),
    "context": Translated("Context"),
    "citations": Ignored({"enabled": True}),
})
SEARCH_RESULT = Object({"title": "Title", "source": "Source", "content": [WORDS]}, {
    **CACHED,
    "title": Translated("Other"),
    "source": Translated("Other"),
    "content": listed(Kinds({"text": TEXT})),
    "citations": Ignored({"enabled": True}),
})
TOOL_RESULT = Object({"tool_use_id": "call_1", "content": "12"}, {
    **CACHED,
    "tool_use_id": Supported("call_2"),
    "content": listed(Kinds({
        "text": TEXT, "image": IMAGE, "document": DOCUMENT, "search_result": SEARCH_RESULT,
        "tool_reference": Object({"tool_name": "first"}, {**CACHED, "tool_name": Translated("other")}),
        "browser_state": Refused({"tabs": []}),
    })),
    "is_error": Translated(True),
    "status": [Ignored("completed"), Translated("failed"), Translated("running")],
    "toolset_name": Ignored("browser"),
})
COMPACTION = Object({"content": "A summary."}, {
    **CACHED,
    "content": Translated("Other."),
    "tool_changes": Translated([REMOVAL]),
    "encrypted_content": Ignored("opaque"),
    "signature": Ignored("opaque"),
})
#: What only Anthropic's own services write and read.
HOSTED_BLOCKS = [
    "advisor_tool_result", "bash_code_execution_tool_result", "code_execution_tool_result", "container_upload",
    "fallback", "mcp_tool_listing", "mcp_tool_result", "mcp_tool_use", "redacted_thinking", "server_tool_use",
    "text_editor_code_execution_tool_result", "tool_search_tool_result", "web_fetch_tool_result",
    "web_search_tool_result"]
COMMON_BLOCKS = {"text": TEXT, "document": DOCUMENT, "search_result": SEARCH_RESULT, "compaction": COMPACTION}
USER_BLOCKS = Kinds({
    **COMMON_BLOCKS,
    "image": IMAGE, "tool_result": TOOL_RESULT, "tool_addition": TOOL_CHANGE, "tool_removal": TOOL_CHANGE,
    **dict.fromkeys([*HOSTED_BLOCKS, "thinking", "tool_use"], Refused({"thinking": "Hm."})),
})
ASSISTANT_BLOCKS = Kinds({
    **COMMON_BLOCKS,
    "thinking": Object({"thinking": "Hm.", "signature": ""}, {
        "thinking": Supported("Other."),
        "signature": [Translated("meshnodeSG0u", beside={"thinking": ""}), Ignored("of-another-provider")],
    }),
    "tool_use": Object({"id": "call_1", "name": "first", "input": {}}, {
        **CACHED,
        "id": Supported("call_2"),
        "name": Supported("other"),
        "input": Supported({"at": "sea"}),
        "caller": Ignored({"type": "direct"}),
        "toolset_name": Ignored("browser"),
    }),
    **dict.fromkeys(HOSTED_BLOCKS, Ignored({})),
    **dict.fromkeys(["image", "tool_result", "tool_addition", "tool_removal"], Refused({})),
})
MESSAGES = Kinds(key="role", kinds={
    "user": Object(USER, {"content": listed(USER_BLOCKS, before=[WORDS])}),
    "assistant": Object({"content": "Yes."}, {"content": listed(ASSISTANT_BLOCKS, before=[WORDS])}),
    "system": Object({"content": "Be brief."}, {
        "content": listed(Kinds({"text": TEXT, "tool_addition": TOOL_CHANGE, "tool_removal": TOOL_CHANGE})),
        "clear_at": [Ignored("never"), Translated("next_user_message")],
        "output_config": Nested(Object({}, {"effort": Translated("low")})),
    }),
})

# Requests

THINKING_OPTIONS = {
    # It changes only the response.
    "display": Ignored("omitted"),
    "block_binding": Ignored({"prefix_mismatch_behavior": "drop_block"}),
}
PROMPT_FIELDS = {
    **CACHED,
    "model": Elsewhere("it chooses the server"),
    "messages": listed(MESSAGES, before=[USER], after=[USER]),
    "system": listed(Kinds({"text": TEXT})),
    "tools": listed(TOOLS, before=[TOOL]),
    "thinking": Nested(Kinds({
        "enabled": Object({"budget_tokens": 1024}, {**THINKING_OPTIONS, "budget_tokens": Ignored(2048)}),
        "adaptive": Object({}, THINKING_OPTIONS),
        "between_tools": Translated({}),
        "disabled": Translated({}),
    })),
    "resumption": Nested(Kinds({"enabled": Object({}, {"token": Refused("opaque")}), "disabled": Ignored({})})),
    "compaction": Refused({"type": "summarize"}),
    "mcp_servers": [Ignored([{"type": "url", "name": "s"}]), Refused([{"type": "url"}], beside={"tools": []})],
    "billing_policy": Ignored({"type": "billing_policy", "bill_to": "self"}),
    "context_management": Ignored({"edits": [{"type": "clear_thinking_20251015", "keep": "all"}]}),
    "speed": Ignored("fast"),
    "betas": HEADER, "user_profile_id": HEADER, "workspace_id": HEADER,
}
OUTPUT_OPTIONS = {"effort": Translated("low"), "task_budget": Ignored({"type": "tokens", "total": 20_000})}
PROMPT = {"model": "m", "messages": [USER], "tools": [TOOL]}
CREATE = Object({**PROMPT, "max_tokens": 8}, {
    **PROMPT_FIELDS,
    "max_tokens": Passed(9),
    "stream": Supported(True),
    "stop_sequences": Supported(["."]),
    "tool_choice": Nested(TOOL_CHOICES),
    "output_config": Nested(Object({}, {**OUTPUT_OPTIONS, "format": Nested(Kinds({
        "json_schema": Object({"schema": {}}, {"schema": Translated(SCHEMA)})}))})),
    "metadata": Nested(Object({}, {"user_id": Translated("ada")})),
    "service_tier": [Ignored("auto"), Translated("standard_only")],
    "thread": Nested(Kinds({"create": Ignored({}), "continue": Refused({"previous_message_id": "msg_1"})})),
    "container": [Ignored("container_1"), Refused("container_1", beside={"tools": []})],
    "diagnostics": Ignored({"previous_message_id": "msg_1"}),
    "fallback_credit_token": Ignored("opaque"),
    "fallbacks": Ignored("default"),
    "inference_geo": [Ignored("global"), Refused("us")],
    "server_timeout_minutes": Ignored(15),
})
COUNT_TOKENS = Object(PROMPT, {
    **PROMPT_FIELDS,
    "tool_choice": Ignored({"type": "any"}),
    "output_config": Nested(Object({}, {**OUTPUT_OPTIONS, "format": Ignored({"type": "json_schema", "schema": {}})})),
})
#: Each request of a batch runs as one to `/v1/messages`.
BATCH = Object({}, {
    "requests": listed(Object({}, {"custom_id": Elsewhere("it names the result"), "params": Nested(CREATE)})),
    "betas": HEADER, "user_profile_id": HEADER, "workspace_id": HEADER,
})

"""A coding agent's turn of 200 KB in three APIs: instructions, twenty tools, and fifty files that it has read."""

import base64
import itertools
import json
import random

PATHS = {"chat": "/v1/chat/completions", "messages": "/v1/messages", "responses": "/v1/responses"}
TOOLS, STEPS = 20, 50
PICTURE_BYTES = 750_000
INSTRUCTION_BYTES, DESCRIPTION_BYTES, FILE_BYTES = 8000, 500, 3000

# Generated, so that every machine counts the same bytes. It has escapes as often as Python's own library has.
FUNCTION = r'''
    def read_{number}(self, path, encoding="utf-8"):
        """Returns the records of a file, without comments and empty lines."""
        records = []
        with open(path, encoding=encoding) as file:
            for line in file:
                # A record may continue on the next line.
                if line.startswith('#') or not line.strip():
                    continue
                records.append(self.parse(line.rstrip('\n'), limit={number}))
        return records
'''


def source(size: int, first: int = 0) -> str:
    numbers = itertools.count(first)
    text = ""
    while len(text) < size:
        text += FUNCTION.format(number=next(numbers))
    return text[:size]


def step(api: str, number: int) -> list[dict]:
    """A call of a tool, and its result."""
    call = f"call_{number}"
    arguments = {"path": f"src/file{number}.py"}
    function = {"name": "tool0", "arguments": json.dumps(arguments)}
    result = source(FILE_BYTES, first=10 * number)
    if api == "chat":
        calls = [{"id": call, "type": "function", "function": function}]
        return [
            {"role": "assistant", "content": "I read it.", "tool_calls": calls},
            {"role": "tool", "tool_call_id": call, "content": result},
        ]
    if api == "messages":
        use = {"type": "tool_use", "id": call, "name": "tool0", "input": arguments}
        return [
            {"role": "assistant", "content": [{"type": "text", "text": "I read it."}, use]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": call, "content": result}]},
        ]
    return [
        {"type": "function_call", "call_id": call, **function},
        {"type": "function_call_output", "call_id": call, "output": result},
    ]


def turn(api: str, model: str) -> dict:
    instructions = source(INSTRUCTION_BYTES)
    items = [{"role": "user", "content": "Find the bug."}]
    items += [item for number in range(STEPS) for item in step(api, number)]
    properties = {name: {"type": "string", "description": source(100)} for name in ("path", "pattern", "mode")}
    schema = {"type": "object", "required": ["path"], "properties": properties}
    tools = [{"name": f"tool{number}", "description": source(DESCRIPTION_BYTES, number)} for number in range(TOOLS)]
    if api == "chat":
        functions = [{"type": "function", "function": {**tool, "parameters": schema}} for tool in tools]
        return {"model": model, "messages": [{"role": "system", "content": instructions}, *items], "tools": functions}
    if api == "messages":
        functions = [{**tool, "input_schema": schema} for tool in tools]
        return {"model": model, "max_tokens": 1000, "system": instructions, "messages": items, "tools": functions}
    functions = [{"type": "function", **tool, "parameters": schema} for tool in tools]
    return {"model": model, "store": False, "instructions": instructions, "input": items, "tools": functions}


def with_picture(api: str, model: str) -> dict:
    """The turn, and a last message with a screenshot of 1 MB in base64. No server here decodes it."""
    data = base64.b64encode(random.Random(0).randbytes(PICTURE_BYTES)).decode()
    url = f"data:image/png;base64,{data}"
    picture = {
        "chat": {"type": "image_url", "image_url": {"url": url}},
        "messages": {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": data}},
        "responses": {"type": "input_image", "image_url": url},
    }[api]
    request = turn(api, model)
    request["input" if api == "responses" else "messages"].append({"role": "user", "content": [picture]})
    return request

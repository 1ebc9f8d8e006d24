"""Checks responses and their events against the Open Responses specification.

The models of `openresponses-types` are generated from its schemas. If OPEN_RESPONSES_SPEC names the specification's
OpenAPI file, such as `docs/static/openresponses-spec.json` of llama-stack, the schemas themselves are applied too.
"""

import copy
import functools
import json
import os
import pathlib

import jsonschema
from openresponses_types import types


@functools.cache
def published_components() -> dict | None:
    path = os.environ.get("OPEN_RESPONSES_SPEC")
    return json.loads(pathlib.Path(path).read_text())["components"] if path else None


def check(value: dict, schema: str) -> None:
    value = copy.deepcopy(value)
    response = value.get("response", value)
    # OpenAI echoes the schema of a format, where the specification allows only null.
    if "output" in response and "schema" in response["text"]["format"]:
        response["text"]["format"]["schema"] = None
    getattr(types, schema).model_validate_json(json.dumps(value), strict=True)
    if components := published_components():
        schemas = {"$ref": f"#/components/schemas/{schema}", "components": components}
        jsonschema.Draft202012Validator(schemas).validate(value)


def check_response(response: dict) -> None:
    check(response, "ResponseResource")


def check_events(events: list[dict]) -> None:
    assert [event["sequence_number"] for event in events] == list(range(len(events)))
    for event in events:
        # The node has OpenAI's name for the events of reasoning.
        name = event["type"].replace("reasoning_text", "reasoning")
        words = name.replace("summary_text", "summary").replace(".", "_").split("_")
        check({**event, "type": name}, "".join(map(str.title, words)) + "StreamingEvent")

"""`/openapi.json`: true to OpenAPI 3.1, to the node, and to docs/reference/api.md."""

import re
import subprocess
import sys

import httpx
import jsonschema
import openapi_spec_validator
import pytest
import requests

from testkit.rigs.harness import ROOT, Mesh


@pytest.fixture(scope="module")
def document(mesh: Mesh) -> dict:
    return mesh.get("/openapi.json", role=None).json()


def operations(document: dict) -> list[tuple[str, str, dict]]:
    return [(method, path, entry) for path, item in document["paths"].items() for method, entry in item.items()]


def test_is_openapi(document: dict):
    assert document["openapi"] == "3.1.0"
    openapi_spec_validator.validate(document)


def test_examples_are_as_described(document: dict):
    found = 0
    for _, path, entry in operations(document):
        for content in entry.get("requestBody", {}).get("content", {}).values():
            if "example" in content:
                jsonschema.validate(content["example"], {**content["schema"], "components": document["components"]})
                found += 1
    assert found > 10


def test_every_path_is_there_and_no_other_method(mesh: Mesh, document: dict):
    for path, item in document["paths"].items():
        answer = httpx.request("PATCH", mesh.nodes[0].api + re.sub("{.*}", "x", path), headers=mesh.headers("operator"))
        assert answer.status_code == 405, path
        assert {word.strip().lower() for word in answer.headers["allow"].split(",")} - {"head"} == set(item), path


def test_roles_are_as_described(mesh: Mesh, document: dict):
    lower = {"user": None, "viewer": "user", "operator": "viewer"}
    for method, path, entry in operations(document):
        if entry["x-role"] is None:
            continue
        answer = httpx.request(
            method, mesh.nodes[0].api + re.sub("{.*}", "x", path), headers=mesh.headers(lower[entry["x-role"]]))
        assert answer.status_code == (401 if entry["x-role"] == "user" else 403), path


def test_the_page_is_up_to_date(tmp_path, mesh: Mesh):
    """If not: `scripts/api-docs URL/openapi.json >docs/reference/api.md`."""
    made = subprocess.run(
        [sys.executable, ROOT / "scripts/api-docs", f"{mesh.nodes[0].api}/openapi.json"], capture_output=True,
        text=True, timeout=30, check=True)
    assert made.stdout == (ROOT / "docs/reference/api.md").read_text()


@pytest.mark.parametrize(("path", "parts", "expected"), [
    ("/mesh/history", {"query": {"model": "any"}}, True),
    ("/mesh/route", {}, False),
    ("/mesh/receipts", {"query": {"limit": 9}}, True),
    ("/mesh/receipts", {"query": {"limit": 10**9}}, False),
    ("/v1/completions", {"body": {"model": "any", "prompt": "Hi.", "max_tokens": 9}}, True),
    ("/v1/completions", {"body": {"model": "any", "prompt": "Hi.", "max_tokens": 10**20}}, False),
    ("/v1/completions", {"body": {"model": "any", "prompt": "Hi.", "max_tokens": 9, "stream": 1}}, False),
    ("/v1/completions", {"body": {"model": "any", "prompt": "Hi."}, "headers": {"Mesh-Deadline": "soon"}}, False),
])
def test_only_the_published_bounds_make_a_request_invalid(document: dict, path: str, parts: dict, expected: bool):
    import schemathesis

    from testkit.contracts.described import is_valid

    case = schemathesis.openapi.from_dict(document)[path]["POST" if "body" in parts else "GET"].Case(**parts)
    request = requests.Request(**case.as_transport_kwargs("http://localhost")).prepare()
    assert is_valid(case, request, document) == expected


@pytest.mark.timeout(600)
def test_schemathesis(mesh: Mesh, document: dict):
    """No 5xx by our own fault, all as described, and every answer within seconds."""
    from testkit.contracts.described import ask_all

    statuses, problems = ask_all(mesh.nodes[0].api, mesh.headers("operator"), document)
    print(f"\nschemathesis: {sum(statuses.values())} cases, {len(problems)} failures; {dict(sorted(statuses.items()))}")
    assert statuses[200] > 50
    assert not problems, "\n\n".join(problems)


def test_the_error_schemas_keep_their_released_names(document):
    """Generated clients name their types after them."""
    assert {"Error", "AnthropicError", "FirstError"} <= set(document["components"]["schemas"])

"""Requests that schemathesis makes of `/openapi.json`, right ones and wrong ones. Importing it takes seconds."""

import collections
import contextlib
import json
import urllib.parse

import hypothesis
import jsonschema
import requests
import schemathesis
from schemathesis import GenerationMode
from schemathesis.checks import not_a_server_error
from schemathesis.core.failures import FailureGroup
from schemathesis.specs.openapi.checks import negative_data_rejection, positive_data_acceptance

EXAMPLES = 4  # of each operation, right ones and wrong ones each
# What else operators change would take the node, or what it keeps, from the tests that share it.
HARMLESS = {"invites", "federationStatements", "unblock"}
ENDLESS = {"events"}
VALUES = {"model": ["common", "stub-chat", "stub-embeddings", "stub-media"], "Mesh-Site": ["alpha, beta, gamma"],
          "Mesh-Require": ["variant=any"], "Mesh-Deadline": [20]}


def narrowed(value: object) -> object:
    """The document with the tests' own models and sites, so that requests get to a server, and with short answers.

    Responses keep their schemas: they may name any model that other tests have asked the shared mesh for."""
    if isinstance(value, list):
        return [narrowed(item) for item in value if not isinstance(item, dict) or item.get("name") != "Mesh-Data-Class"]
    if not isinstance(value, dict):
        return value
    if value.get("minimum") == 1 and value["maximum"] >= 1000:
        return {**value, "maximum": 8}
    if "in" in value and value["name"] in VALUES:
        return {**value, "schema": {"enum": VALUES[value["name"]]}}
    members = {key: item if key in {"responses", "components"} else narrowed(item) for key, item in value.items()}
    if "type" in value.get("model", {}):
        members["model"] = {"enum": VALUES["model"]}
    return members


def is_valid(case: schemathesis.Case, sent: requests.PreparedRequest, document: dict) -> bool:
    """Whether the parameters and the body of a request fit the document as the node publishes it."""
    def fits(value: object, schema: dict) -> bool:
        return jsonschema.Draft202012Validator(
            {**schema, "components": document["components"]}, format_checker=jsonschema.FormatChecker()).is_valid(value)

    def fits_as_json(text: str | bytes, schema: dict) -> bool:
        try:
            return fits(json.loads(text), schema)
        except ValueError:
            return False

    entry = document["paths"][case.path][case.method.lower()]
    given = {"query": urllib.parse.parse_qs(urllib.parse.urlsplit(sent.url).query, keep_blank_values=True),
             "header": {name: [text] for name, text in sent.headers.items()},
             "path": {name: [urllib.parse.unquote(str(value))] for name, value in case.path_parameters.items()}}
    for parameter in entry.get("parameters", []):
        texts, schema = given[parameter["in"]].get(parameter["name"], []), parameter["schema"]
        if parameter.get("required") and not texts:
            return False
        if not all(fits(text, schema) or fits_as_json(text, schema) for text in texts):
            return False
    if not sent.body:
        return not entry.get("requestBody", {}).get("required")
    schema = entry["requestBody"]["content"][case.media_type].get("schema", {})
    return fits_as_json(sent.body, schema) if case.media_type == "application/json" else fits(case.body, schema)


def ask_all(url: str, headers: dict, document: dict) -> tuple[collections.Counter, list[str]]:
    """Answers by status, and what was wrong with them."""
    statuses: collections.Counter = collections.Counter()
    problems = []
    for result in schemathesis.openapi.from_dict(narrowed(document)).get_all_operations():
        operation = result.ok()
        entry = operation.definition.raw
        if entry["operationId"] in ENDLESS:
            continue
        if entry["x-role"] == "operator" and operation.method != "get" and entry["operationId"] not in HARMLESS:
            continue
        problems += problems_of_operation(url, headers, document, operation, GenerationMode.POSITIVE, statuses)
        if "parameters" in entry or "requestBody" in entry:
            problems += problems_of_operation(url, headers, document, operation, GenerationMode.NEGATIVE, statuses)
    return statuses, problems


def problems_of_operation(url: str, headers: dict, document: dict, operation, mode: GenerationMode,
                          statuses: collections.Counter) -> list[str]:
    problems = []

    @hypothesis.seed(1)
    @hypothesis.settings(max_examples=EXAMPLES, database=None, deadline=None, phases=[hypothesis.Phase.generate],
                         suppress_health_check=list(hypothesis.HealthCheck))
    @hypothesis.given(case=operation.as_strategy(mode))
    def one(case):
        answer = case.call(url, headers=headers, timeout=20, allow_redirects=False)
        statuses[answer.status_code] += 1
        # No schema can say which groups, addresses or servers there are: what fits it may be refused all the same.
        # And 501 is the word of a server that cannot do what it was asked.
        excluded = [positive_data_acceptance] + [not_a_server_error] * (answer.status_code == 501)
        # A request that breaks only a bound which `narrowed` has added may be accepted. All other checks apply.
        if answer.status_code < 400 and is_valid(case, answer.request, document):
            excluded.append(negative_data_rejection)
        try:
            case.validate_response(answer, excluded_checks=excluded)
        except FailureGroup as group:
            problems.extend(f"{operation.label} ({mode.value}): {failure}\n{case.as_curl_command()}"[:2000]
                            for failure in group.exceptions)

    # Of some operations no request can be wrong.
    with contextlib.suppress(hypothesis.errors.Unsatisfiable):
        one()
    return problems

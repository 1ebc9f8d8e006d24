"""The checker can judge only what the clients have read correctly."""

import json

import pytest
from storm.clients import read_message
from storm.history import Request

CHUNK = {"choices": [{"delta": {"content": " a b"}}]}


@pytest.mark.parametrize(("messages", "is_whole_body", "expected"), [
    ([CHUNK, {"choices": [], "usage": {}}, "[DONE]"], False, (["a", "b"], 1, "")),
    ([CHUNK, {"error": {"type": "mesh_stream_interrupted", "code": "upstream_lost"}}], False,
     (["a", "b"], 0, "upstream_lost")),
    ([{"choices": [{"message": {"content": " a"}}]}], True, (["a"], 1, "")),
    ([{"type": "content_block_delta", "delta": {"text": " a"}}, {"type": "message_stop"}], False, (["a"], 1, "")),
    ([{"type": "message", "content": [{"type": "text", "text": " a"}]}], True, (["a"], 1, "")),
    ([{"type": "error", "error": {"type": "overloaded_error"}}], True, ([], 0, "overloaded_error")),
    (['{"choi'], True, (['not JSON: {"choi'], 0, ""))])
def test_a_client_reads_text_ends_and_errors(messages, is_whole_body, expected):
    request = Request("r1", "ada", "alpha", "shared", 2, [])
    for message in messages:
        read_message(request, message if isinstance(message, str) else json.dumps(message), is_whole_body)
    assert (request.words, request.end_marks, request.error_code) == expected

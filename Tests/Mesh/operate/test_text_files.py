"""Files that people write are decoded alike, whatever reads them. The tests of batches have tables and requests."""

import json
import pathlib
from collections.abc import Iterator

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from testkit.clients.tables import await_end, repeating_node
from testkit.rigs.harness import run
from testkit.rigs.lab import question
from testkit.rigs.lone_node import LoneNode
from testkit.rigs.nodes import TOKENS

each_marked_encoding = pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-be"])


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoneNode]:
    with repeating_node(tmp_path_factory.mktemp("text")) as running:
        yield running


def save(path: pathlib.Path, text: str, encoding: str) -> pathlib.Path:
    path.touch(0o600)
    path.write_text(text, encoding)
    return path


@each_marked_encoding
def test_a_byte_order_mark_is_followed(node: LoneNode, tmp_path: pathlib.Path, encoding: str) -> None:
    settings = save(node.path.with_name("marked.json5"), f"\ufeff// Müller\r\n{node.path.read_text()}", encoding)
    assert run("check", settings).returncode == 0
    token = save(tmp_path / "token", f"\ufeff{TOKENS['user']}\r\n", encoding)
    assert run("models", "--node", str(node.client.base_url), "--token-file", token).returncode == 0
    passphrase = save(tmp_path / "passphrase", "\ufeffgrüne Äpfel im Herbst\r\n", encoding)
    run("federation", "create", "lab", "--directory", tmp_path / "lab", "--passphrase-file", passphrase)
    assert load_pem_private_key((tmp_path / "lab/root.key").read_bytes(), "grüne Äpfel im Herbst".encode())


@pytest.mark.parametrize(
    ("encoding", "problem"), [("cp1252", "line 2 is not UTF-8"), ("utf-16-le", "line 1 has a zero")]
)
def test_anything_else_is_refused(node: LoneNode, tmp_path: pathlib.Path, encoding: str, problem: str) -> None:
    path = save(tmp_path / "file", "#\nMüller\n", encoding)
    for result in run("check", path), run("models", "--node", str(node.client.base_url), "--token-file", path):
        assert result.returncode != 0 and str(path) in result.stderr and "ller" not in result.stderr
        assert problem in result.stderr and "save the file as UTF-8" in result.stderr


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_requests_that_were_stored_without_a_mark_still_run(node: LoneNode, encoding: str) -> None:
    body = question("m", messages=[{"role": "user", "content": f"é {encoding}"}])
    line = json.dumps(
        {"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": body}, ensure_ascii=False
    )
    marked = f"\ufeff{line}".encode(encoding)
    file = node.client.post("/v1/files", files={"file": marked}, data={"purpose": "batch"}).json()["id"]
    # This is what 0.5 stored of an upload that is now refused.
    [stored] = (path for path in node.path.parent.rglob("content*") if path.read_bytes() == marked)
    stored.write_bytes(f"{line}\n".encode(encoding))
    request = {"input_file_id": file, "endpoint": "/v1/chat/completions", "completion_window": "24h"}
    assert await_end(node.client, node.client.post("/v1/batches", json=request))["status"] == "completed"
    assert node.server.generated[-1]["messages"] == body["messages"]

"""FIRST's batches: files on a site's own file system, worked through by real Python at the emulated Globus Compute."""

import contextlib
import hashlib
import json
import os
import pathlib
import re
import signal
import sqlite3

import httpx
import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import REQUEST_SECONDS, Mesh, write_topology
from testkit.rigs.nodes import serving
from testkit.standalone import STANDALONE

END_SECONDS = 25


class Batches:
    """FIRST's routes, at the node that users come to."""

    def __init__(self, mesh: Mesh, folder: pathlib.Path):
        self.mesh = mesh
        self.folder = folder
        self.url = f"{mesh.node('alpha').api}/resource_server"

    def file(self, name: str, lines: int) -> pathlib.Path:
        path = self.folder / f"{name}.jsonl"
        body = {"model": "any", "max_tokens": 2, "messages": [{"role": "user", "content": "Hello."}]}
        path.write_text("".join(json.dumps({"custom_id": f"{name}-{index}", "method": "POST", "url": "/v1/chat/completions",
                                            "body": body}) + "\n" for index in range(lines)))
        return path

    def call(self, method: str, path: str, role: str = "user", **body: object) -> httpx.Response:
        return httpx.request(method, f"{self.url}{path}", headers=self.mesh.headers(role), timeout=REQUEST_SECONDS,
                             **({"json": body} if body else {}))

    def begin(self, path: object, model: str = "batched", role: str = "user", **more: object) -> httpx.Response:
        return self.call("POST", "/sophia/vllm/v1/batches", role, input_file=str(path), model=model, **more)

    def begun(self, path: object, **more: object) -> str:
        answer = self.begin(path, **more)
        assert answer.status_code == 200, answer.text
        return answer.json()["batch_id"]

    def state(self, batch: str, role: str = "user") -> str:
        answer = self.call("GET", f"/v1/batches/{batch}", role)
        return answer.json() if answer.status_code == 200 else answer.text

    def entry(self, batch: str, role: str = "user") -> dict:
        return next(entry for entry in self.call("GET", "/v1/batches", role).json() if entry["id"] == batch)

    def wait(self, batch: str, state: str, role: str = "user") -> None:
        wait_for(f"{batch} is {state}", lambda: self.state(batch, role) == state, END_SECONDS)


@pytest.fixture(scope="module")
def batches(tmp_path_factory: pytest.TempPathFactory):
    folder = tmp_path_factory.mktemp("batches")
    function = STANDALONE / "first_batch_function.py"
    with Mesh(write_topology("first-batches.json5", folder, FOLDER=folder, FIRST_FUNCTION=function), folder) as mesh:
        yield Batches(mesh, folder)


def refusal(answer: httpx.Response, status: int, code: str) -> str:
    assert answer.status_code == status, answer.text
    assert answer.json()["error"]["code"] == code, answer.text
    return answer.json()["error"]["message"]


def test_a_file_is_worked_through_and_its_result_is_json(batches: Batches):
    source = batches.file("whole", 40)
    # Our function is registered a moment after the start; until then nothing is begun.
    answer = wait_for("it is begun", lambda: (found := batches.begin(
        source, model="b", output_folder_path=str(batches.folder / "out"))).status_code != 503 and found, END_SECONDS)
    assert answer.status_code == 200, answer.text
    told = answer.json()
    assert list(told) == ["batch_id", "input_file", "output_folder_path", "task_ids", "status"]
    assert told["input_file"] == str(source) and told["status"] == "pending" and len(told["task_ids"]) == 36
    batch = told["batch_id"]
    batches.wait(batch, "completed")
    result = batches.call("GET", f"/v1/batches/{batch}/result").json()
    assert (result["num_responses"], result["num_errors"]) == (40, 0) and result["total_tokens"] > 0
    answers = [json.loads(line) for line in pathlib.Path(result["results_file"]).read_text().splitlines()]
    assert {answer["custom_id"] for answer in answers} == {f"whole-{index}" for index in range(40)}
    entry = batches.entry(batch)
    assert entry["cluster"] == "sophia" and entry["completed_at"] and entry["failed_at"] is None
    assert entry["progress"]["done"] == 40
    wait_for("it is in the books", lambda: used(batches) >= result["total_tokens"], END_SECONDS)


def test_the_rules_for_fields_apply_to_its_lines(batches: Batches):
    def message(part: dict) -> dict:
        return {"messages": [{"role": "user", "content": [part]}]}

    refused = [{"lora_path": "private"}, {"chat_template_kwargs": {"chat_template": "{{ 1 }}"}},
               message({"type": "image_url", "image_url": {"url": "/weights/scan.png"}}),
               message({"type": "input_audio", "input_audio": {"data": "file://talk.wav"}})]
    source = batches.file("steering", 1)
    line = json.loads(source.read_text())
    source.write_text("\n".join(json.dumps(line | {"custom_id": str(number), "body": line["body"] | fields})
                                for number, fields in enumerate([*refused, {"lora_path": None, "priority": 1}])))
    batch = wait_for("it is begun", lambda: batches.begin(source).json().get("batch_id"), END_SECONDS)
    batches.wait(batch, "completed")
    result = batches.call("GET", f"/v1/batches/{batch}/result").json()
    assert result["num_responses"] == 1
    assert pathlib.Path(result["errors_file"]).read_text().count("invalid_line") == len(refused)


def test_limits_hold_and_who_asked_has_it_in_their_books(batches: Batches):
    source = batches.file("limited", 20)
    first = wait_for("it is begun", lambda: (found := batches.begin(source, model="small")).status_code != 503 and found, END_SECONDS)
    assert first.status_code == 200, first.text
    batch = first.json()["batch_id"]
    batches.wait(batch, "completed")
    tokens = batches.call("GET", f"/v1/batches/{batch}/result").json()["total_tokens"]
    assert tokens > 50

    def own() -> list[int]:
        answer = httpx.get(f"{batches.mesh.node('alpha').api}/v1/usage?by=model", headers=batches.mesh.headers("user"))
        return [row["inputTokens"] + row["outputTokens"] for row in answer.json()["rows"] if row["model"] == "small"]

    wait_for("its user is told of it", lambda: own() == [tokens], END_SECONDS)
    # The limit is alpha's, which did not run it.
    refused = wait_for("the limit is spent", lambda: (
        found := batches.begin(source, model="small")).status_code == 429 and found, END_SECONDS)
    assert "quota little" in refusal(refused, 429, "too_many_requests")


def used(batches: Batches) -> int:
    """Tokens of the model, as the books of the site have them that ran it."""
    rows = batches.mesh.get("/mesh/usage?by=model&scope=served", node=batches.mesh.node("beta")).json()["rows"]
    return sum(row["inputTokens"] + row["outputTokens"] for row in rows if row["model"] == "batched")


def test_strangers_report_nothing(batches: Batches):
    url = f"{batches.mesh.node('beta').api}/resource_server/api/meshnode/batch"
    batch = batches.begun(batches.file("reported", 1))
    for name, status in ((batch, 401), ("sitebatch_alpha_a1_" + "0" * 32, 404), ("x", 404)):
        for headers in ({}, {"Authorization": "Bearer x"}):
            answer = httpx.post(f"{url}/{name}", headers=headers, json={"done": 7, "ended": True})
            assert answer.status_code == status, answer.text
    batches.wait(batch, "completed")
    assert batches.entry(batch)["progress"]["done"] == 1


def test_a_batch_is_its_user_s_alone(batches: Batches):
    batch = batches.begun(batches.file("mine", 1))
    for method, path in (("GET", ""), ("GET", "/result"), ("POST", "/cancel")):
        refusal(batches.call(method, f"/v1/batches/{batch}{path}", "viewer"), 404, "batch_not_found")
    assert batches.call("GET", "/v1/batches", "viewer").json() == []
    assert batch in [entry["id"] for entry in batches.call("GET", "/v1/batches").json()]
    batches.wait(batch, "completed")
    assert batch not in batches.call("GET", "/v1/batches?status=running").text


def test_it_runs_says_so_and_can_be_cancelled(batches: Batches):
    source = batches.file("long", 100_000)
    batch = batches.begun(source)
    assert str(source) in refusal(batches.begin(source), 400, "batch_ongoing")
    wait_for("it is said how far it is", lambda: (batches.entry(batch)["progress"] or {}).get("done"), END_SECONDS)
    assert batches.state(batch) == "running"
    jobs = batches.call("GET", "/sophia/jobs").json()
    assert [job["Batch ID"] for job in jobs["private_batch_running"]] == [batch] and jobs["private_batch_queued"] == []
    refusal(batches.call("GET", f"/v1/batches/{batch}/result"), 400, "batch_ongoing")
    assert batches.call("POST", f"/v1/batches/{batch}/cancel").json()["status"] == "cancelled"
    progress = batches.folder / "long.jsonl-results" / "long.progress.json"
    wait_for("the function ends", lambda: json.loads(progress.read_text()).get("ended"), END_SECONDS)
    assert json.loads(progress.read_text())["done"] < 100_000
    refusal(batches.call("GET", f"/v1/batches/{batch}/result"), 400, "batch_cancelled")


def test_a_batch_of_a_blocked_user_ends(batches: Batches):
    batch = batches.begun(batches.file("blocked", 100_000), role="viewer")
    batches.wait(batch, "running", "viewer")
    beta = batches.mesh.node("beta")
    user = {"kind": "user", "subject": "viewer@alpha", "reason": "stolen token"}
    block = batches.mesh.post(beta, "/mesh/blocks", role="operator", json=user).json()
    progress = batches.folder / "blocked.jsonl-results" / "blocked.progress.json"
    try:
        wait_for("the function ends", lambda: json.loads(progress.read_text()).get("ended"), END_SECONDS)
    finally:
        httpx.delete(f"{beta.api}/mesh/blocks/{block['id']}", headers=batches.mesh.headers("operator"))
    assert json.loads(progress.read_text())["done"] < 100_000
    assert batches.state(batch, "viewer") == "failed"


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_batch_ends_with_the_token_that_began_it(batches: Batches, is_replaced: bool):
    """Its user came to the node that runs it: only there is the token's end known."""
    beta = batches.mesh.node("beta")
    source = batches.file(f"stolen-{is_replaced}", 100_000)
    answer = httpx.post(f"{beta.api}/resource_server/sophia/vllm/v1/batches", headers=batches.mesh.headers("viewer"),
                        json={"input_file": str(source), "model": "batched"}, timeout=REQUEST_SECONDS)
    assert answer.status_code == 200, answer.text
    progress = batches.folder / f"{source.name}-results" / f"{source.stem}.progress.json"
    wait_for("it runs", progress.exists, END_SECONDS)
    configuration = pathlib.Path(beta.state) / "node.json5"
    before = configuration.read_text()
    digest = hashlib.sha256(batches.mesh.tokens["viewer"].encode()).hexdigest()
    pattern, other = (digest, "0" * 64) if is_replaced else (r"\{[^{}]*" + digest + r"[^{}]*\},?", "")
    after, count = re.subn(pattern, other, before)
    assert count == 1
    try:
        configuration.write_text(after)
        os.kill(beta.pid, signal.SIGHUP)
        wait_for("the function ends", lambda: json.loads(progress.read_text()).get("ended"), END_SECONDS)
    finally:
        configuration.write_text(before)
        os.kill(beta.pid, signal.SIGHUP)
    assert json.loads(progress.read_text())["done"] < 100_000


def test_what_cannot_run_is_refused_before_anything_is_submitted(batches: Batches):
    assert batches.begin("/x", model="batched", extra=1).status_code == 422
    refusal(batches.begin("/etc/passwd"), 400, "invalid_path")
    refusal(batches.begin(f"{batches.folder}/../x"), 400, "invalid_path")
    refusal(batches.begin("/x", model="nothing"), 404, "endpoint_not_found")
    refusal(batches.begin("/x", model="elsewhere"), 404, "endpoint_not_found")
    refusal(batches.begin("/x", model="plain"), 400, "batch_unavailable")
    refusal(batches.call("GET", "/v1/batches/no-uuid"), 404, "batch_not_found")


def test_a_function_that_fails_says_why(batches: Batches):
    batch = batches.begun(batches.folder / "missing.jsonl")
    batches.wait(batch, "failed")
    assert "No such file" in refusal(batches.call("GET", f"/v1/batches/{batch}/result"), 400, "batch_failed")
    assert batches.entry(batch)["failed_at"]


def test_a_function_of_first_s_kind_runs_unchanged(batches: Batches):
    folder = batches.folder / "by-first"
    folder.mkdir()
    batch = batches.begun("/any/in.jsonl", model="batched-by-first", output_folder_path=str(folder))
    refused = batches.call("POST", f"/v1/batches/{batch}/cancel")
    assert refused.status_code == 200 or refusal(refused, 400, "cancel_unavailable")
    batches.wait(batch, "completed")
    given = json.loads((folder / "given.json").read_text())
    assert given["model_params"] == {
        "input_file": "/any/in.jsonl", "model": "batched-by-first", "output_folder_path": str(folder)}
    assert set(given) == {"model_params", "batch_id", "username"}
    assert batches.call("GET", f"/v1/batches/{batch}/result").json()["total_tokens"] == 10


def test_it_outlives_its_node(batches: Batches):
    """The last test: the node that comes back is no child of `up`."""
    beta = batches.mesh.node("beta")
    batch = batches.begun(batches.file("lasting", 600))
    wait_for("it runs", lambda: batches.state(batch) == "running", END_SECONDS)
    batches.mesh.kill(beta)
    unconfirmed = batch[:-4] + "beef"
    with contextlib.closing(sqlite3.connect(pathlib.Path(beta.state) / "site-batches.db")) as database, database:
        columns = "subject, username, proof, cluster, framework, model, inputFile, endpoint, state, createdAt"
        database.execute(f"INSERT INTO batches(id, {columns}) SELECT ?, {columns} FROM batches WHERE id = ?", (unconfirmed, batch))
    assert batches.call("GET", f"/v1/batches/{batch}").status_code == 503
    with serving(pathlib.Path(beta.state) / "node.json5"):
        batches.wait(batch, "completed")
        assert batches.call("GET", f"/v1/batches/{batch}/result").json()["num_responses"] == 600
        # It may have been handed over in the moment that the node ended: nobody claims to know.
        assert "may run it or not" in batches.entry(unconfirmed)["error"]

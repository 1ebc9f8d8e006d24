"""Our batch function: a file of requests, worked through beside an inference server."""

import contextlib
import json
import os
import pathlib
import shlex
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from workers import Worker

# A server of its own, as MESHNODE_BATCH_SERVER starts them.
OWN_SERVER = shlex.join([sys.executable, str(pathlib.Path(__file__).with_name("batch_server.py"))]) + " {port} {model}"


class Server(BaseHTTPRequestHandler):
    """An inference server that answers with the prompt; the node too, which is told how far the function is."""

    protocol_version = "HTTP/1.1"

    def log_message(self, *_: object) -> None:
        pass

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/report":
            self.server.reports.append((self.headers["Authorization"], body))
            return self.answer(200, {"stop": self.server.stops and body["done"] > 0})
        self.server.asked.append(body["prompt"])
        self.server.last_body = body
        if body["prompt"] == "slow":
            self.server.released.wait(20)
        refused = body["prompt"] == "bad"
        self.answer(400 if refused else 200, {"model": body["model"], "text": body["prompt"],
                                              "usage": {"prompt_tokens": 2, "completion_tokens": 3}})

    def answer(self, status: int, body: object) -> None:
        data = json.dumps(body).encode()
        with contextlib.suppress(OSError):  # A function that was stopped has left.
            self.send_response(status)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)


@pytest.fixture
def beside():
    server = ThreadingHTTPServer(("127.0.0.1", 0), Server)
    server.reports, server.asked, server.stops, server.released = [], [], False, threading.Event()
    server.url = f"http://127.0.0.1:{server.server_address[1]}"
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    yield server
    server.released.set()
    server.shutdown()
    server.server_close()


def line(name: str, prompt: str = "hello") -> str:
    return json.dumps({"custom_id": name, "method": "POST", "url": "/v1/completions", "body": {"model": "x", "prompt": prompt}})


def lines(path: str) -> list[dict]:
    return [json.loads(text) for text in pathlib.Path(path).read_text().splitlines()]


@pytest.fixture
def run(work, beside, tmp_path: pathlib.Path):
    """Runs the function on a file of these lines."""

    def start(*text: str, directories: list[str] = [str(tmp_path)], roots: list[str] = [], username: str = "u@x.org",
              environment: dict | None = None, worker: dict = {}, own: dict = {}, **named: str) -> dict:
        source = tmp_path / "in.jsonl"
        source.write_text("\n".join(text))
        running: Worker = work("batch.py", "meshnode_batch", {
            "model_params": {"input_file": str(source), "model": "served", **named}, "batch_id": "b", "username": username,
            "meshnode": {"version": 1, "directories": directories, "roots": roots, "server": {"url": beside.url},
                         "callback": {"url": f"{beside.url}/report", "token": "secret"},
                         "fields": {"parts": ["messages"]}, **own}},
            environment={"MESHNODE_BATCH_CONCURRENCY": "3", **(environment or {})}, **worker)
        return running.result()

    return start


def test_each_line_has_its_answer_or_its_error(run, beside, tmp_path: pathlib.Path):
    result = run("\ufeff" + line("a"), line("b", "bad"), "", "{", line("a"), '{"custom_id": "c", "url": "http://x/", "body": {}}', line("d"))
    assert result["results_file"] == f"{tmp_path}/in.jsonl-results/in.results.jsonl"
    answers = {entry["custom_id"]: entry["response"] for entry in lines(result["results_file"])}
    assert set(answers) == {"a", "d"}
    assert answers["a"]["status_code"] == 200 and answers["a"]["body"]["model"] == "served"
    errors = lines(result["errors_file"])
    assert [entry["response"]["status_code"] for entry in errors if entry["custom_id"] == "b"] == [400]
    messages = sorted(entry["error"]["message"] for entry in errors if entry["error"])
    assert [message.partition(":")[0] for message in messages] == ["line 4", "line 5", "line 6"]
    assert (result["num_responses"], result["num_errors"], result["lines_processed"]) == (2, 4, 6)
    assert result["total_tokens"] == 15
    assert {token for token, _ in beside.reports} == {"Bearer secret"}
    assert beside.reports[0][1]["lines"] == 6 and beside.reports[-1][1]["ended"] is True


def test_a_guests_urls_are_not_fetched(run, beside):
    def ask(name: str, part: dict) -> str:
        body = {"prompt": name, "messages": [{"role": "user", "content": [part]}]}
        return json.dumps({"custom_id": name, "url": "/v1/chat/completions", "body": body})

    url = "http://inside.invalid/scan.png"
    result = run(ask("text", {"text": url}), ask("image", {"image_url": {"url": url}}),
                 own={"refusesURLs": True})
    assert beside.asked == ["text"]
    assert "data: URL" in lines(result["errors_file"])[0]["error"]["message"]


def test_every_python_and_old_workers(run, python: str):
    assert run(line("a"), worker={"python": python, "runner": "separate namespaces"})["num_responses"] == 1


def test_a_file_sent_again_goes_on_where_it_stopped(run, beside, tmp_path: pathlib.Path):
    folder = tmp_path / "out"
    folder.mkdir()
    done = json.dumps({"custom_id": "a", "response": {"status_code": 200}})
    (folder / "in.results.jsonl").write_text(f'{done}\n{{"custom_id": "b", "resp')
    result = run(line("a", "again"), line("b", "second"), output_folder_path=str(folder))
    assert beside.asked == ["second"]
    assert [entry["custom_id"] for entry in lines(result["results_file"])] == ["a", "b"]
    assert result["num_responses"] == 2


def test_the_node_can_stop_it(run, beside):
    beside.stops = True
    result = run(line("a"), *(line(f"s{index}", "slow") for index in range(9)))
    assert result["num_responses"] == 1 and len(beside.asked) < 10


@pytest.mark.parametrize("named, message", [
    ({"directories": ["/nowhere"]}, "does not allow"),
    ({"directories": []}, "does not allow"),
    ({"directories": ["/nowhere"], "input_file": "/nowhere/in.jsonl"}, "No such file"),
])
def test_what_cannot_begin_says_why(run, beside, named: dict, message: str):
    assert message in run(line("a"), **named)["error"]
    assert not beside.asked


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting takes root")
def test_a_full_disk_ends_it(run, tmp_path: pathlib.Path):
    folder = tmp_path / "out"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8k", "tests", folder], check=True)
    try:
        result = run(*(line(f"{index}", "bad") for index in range(200)), output_folder_path=str(folder))
    finally:
        subprocess.run(["umount", folder], check=True)
    assert "No space left" in result["error"] and "send the same file again" in result["error"]


@pytest.mark.parametrize("name", ["in.errors.jsonl", "in.results.jsonl", "in.progress.json.tmp"])
def test_no_file_of_another_is_written(run, tmp_path: pathlib.Path, name: str):
    """The folder is the user's own; a link in it leads to what is not."""
    (tmp_path / "out").mkdir()
    (tmp_path / "theirs").write_text("kept")
    (tmp_path / "out" / name).symlink_to(tmp_path / "theirs")
    run(line("a"), line("b", "bad"), output_folder_path=str(tmp_path / "out"))
    assert (tmp_path / "theirs").read_text() == "kept"


def test_a_batch_shares_no_cache_with_another(run, beside):
    salts = set()
    for name in ("a", "b"):
        request = json.loads(line(name))
        request["body"] |= {"cache_salt": "own", "messages": [{"content": [{"image_url": "data:a", "uuid": "1"}]}]}
        run(json.dumps(request))
        salts.add(beside.last_body["cache_salt"])
    assert len(salts) == 2 and beside.last_body["cache_prompt"] is False and "uuid" not in str(beside.last_body)


def test_one_bad_line_ends_nothing(run, beside):
    bad = [line("url").replace("/v1/completions", url) for url in ("/v1/\u00e9", "/v1/load_lora_adapter", "/v1/../x")]
    result = run(*(text.replace('"url"', f'"url-{index}"', 1) for index, text in enumerate(bad)), "[" * 200_000, line("good"))
    assert (result["num_responses"], result["num_errors"]) == (1, 4) and beside.asked == ["hello"]


def test_links_do_not_lead_out_of_what_is_allowed(run, tmp_path: pathlib.Path):
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "link").symlink_to("/etc/passwd")
    result = run(line("a"), directories=[str(tmp_path / "mine")], input_file=str(tmp_path / "mine" / "link"))
    assert "does not allow" in result["error"]


def test_a_link_put_in_place_of_the_requests_is_not_read(run, tmp_path: pathlib.Path):
    """The user replaces the file while the inference server starts, which can take an hour."""
    (tmp_path / "theirs").write_text(line("theirs", "secret"))
    command = shlex.join(["sh", "-c", f"ln -sfn {tmp_path}/theirs {tmp_path}/in.jsonl; exec {OWN_SERVER}"])
    result = run(line("mine"), environment={"MESHNODE_BATCH_SERVER": command})
    assert [entry["custom_id"] for entry in lines(result["results_file"])] == ["mine"]


def test_a_link_put_in_place_of_the_output_folder_is_not_followed(run, tmp_path: pathlib.Path):
    (tmp_path / "theirs").mkdir()
    script = f"mv {tmp_path}/out {tmp_path}/moved; ln -s {tmp_path}/theirs {tmp_path}/out; exec {OWN_SERVER}"
    command = shlex.join(["sh", "-c", script])
    run(line("mine"), output_folder_path=str(tmp_path / "out"), environment={"MESHNODE_BATCH_SERVER": command})
    assert not list((tmp_path / "theirs").iterdir())
    assert [entry["custom_id"] for entry in lines(tmp_path / "moved/in.results.jsonl")] == ["mine"]


def test_a_user_cannot_replace_their_directory_by_a_link_to_another_s(run, beside, tmp_path: pathlib.Path):
    """`directories: ["/home/{username}/batches"]`: what is below /home/alice belongs to alice."""
    for user in ("alice", "bob"):
        (tmp_path / user).mkdir()
    (tmp_path / "bob/batches").mkdir()
    (tmp_path / "bob/batches/in.jsonl").write_text(line("theirs", "secret"))
    (tmp_path / "alice/batches").symlink_to(tmp_path / "bob/batches")
    allowed = {"directories": [f"{tmp_path}/alice/batches"], "roots": [f"{tmp_path}/alice"]}
    assert "does not allow" in run(line("a"), **allowed, input_file=f"{tmp_path}/alice/batches/in.jsonl")["error"]
    assert not beside.asked
    # The site's own links are followed.
    (tmp_path / "home").symlink_to(tmp_path / "bob")
    allowed = {"directories": [f"{tmp_path}/home/batches"], "roots": [f"{tmp_path}/home"]}
    assert run(line("a"), **allowed, input_file=f"{tmp_path}/home/batches/in.jsonl")["num_responses"] == 1


def test_results_of_another_user_are_left_alone(run, tmp_path: pathlib.Path):
    result = run(line("a", "bad"), username="bob@x.org")
    assert len(lines(result["errors_file"])) == 1
    assert "another user" in run(line("b"), username="alice@x.org")["error"]
    assert len(lines(result["errors_file"])) == 1
    assert run(line("b"), username="bob@x.org")["num_responses"] == 1


def test_a_server_of_its_own_is_started_and_ended(run, beside):
    result = run(line("a", "own"), environment={"MESHNODE_BATCH_SERVER": OWN_SERVER})
    assert result["num_responses"] == 1 and not beside.asked
    assert lines(result["results_file"])[0]["response"]["body"]["model"] == "served"
    ended = run(line("b"), environment={"MESHNODE_BATCH_SERVER": shlex.join([sys.executable, "-c", "raise SystemExit(7)"])})
    assert "ended with 7" in ended["error"]


def test_a_server_that_the_endpoint_does_not_name_is_not_asked(run, beside):
    refused = run(line("a"), environment={"MESHNODE_SERVERS": "http://127.0.0.1:1"})
    assert "does not name this server" in refused["error"]
    assert run(line("a"), environment={"MESHNODE_SERVERS": f"http://127.0.0.1:1 KEY, {beside.url}"})["num_responses"] == 1

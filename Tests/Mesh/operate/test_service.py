"""A node as a service: told to reload, restarted under load while somebody else holds its port, and watched by its manager."""

import contextlib
import http.client
import json
import pathlib
import resource
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import httpx
import pytest

from testkit.clients.chat import chat
from testkit.inference.stub import CHAT_MODEL, EMBEDDING_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import STOP_SECONDS
from testkit.rigs.nodes import TOKENS, serving
from testkit.rigs.place import Place

SEEN_SECONDS = 15
# What systemd does between fork and exec (sd_listen_fds(3)).
HAND_OVER = """
import os, sys
name, descriptor, *command = sys.argv[1:]
os.dup2(int(descriptor), 3)
os.environ.update(LISTEN_FDS="1", LISTEN_PID=str(os.getpid()), LISTEN_FDNAMES=name)
os.execv(command[0], command)
"""


@pytest.fixture
def place(tmp_path: pathlib.Path, stub: Stub) -> Place:
    return Place(tmp_path, stub)


def change(place: Place, process: subprocess.Popen, **settings: object) -> str:
    """Writes other settings and has them read; returns what the node says to it."""
    text = json.dumps({**place.settings, **settings}, indent=2)
    return reload(place, process, text)


def reload(place: Place, process: subprocess.Popen, text: str) -> str:
    seen = len(place.log())
    place.configuration.write_text(text)
    process.send_signal(signal.SIGHUP)
    wait_for("the node has read it", lambda: "reload" in place.log()[seen:], SEEN_SECONDS)
    return place.log()[seen:]


def test_models_come_and_go_without_a_restart(place: Place, stub: Stub):
    backend = place.settings["models"][0]["backend"]
    with place.running() as process, httpx.stream(
            "POST", f"{place.api}/v1/chat/completions", headers=place.headers("user"), timeout=30,
            json={"model": CHAT_MODEL, "messages": [], "stream": True, "stub_events": 40, "stub_pause_seconds": 0.1}) as stream:
        lines = stream.iter_lines()
        assert next(lines).startswith("data: ")
        assert chat(place.api, TOKENS["user"], "other").status_code == 404
        # By another way to the same server: a server of its own for the node.
        other = {"id": "other", "backend": {**backend, "url": backend["url"].replace("127.0.0.1", "localhost"),
                                            "upstreamModel": CHAT_MODEL}}
        said = change(place, process, models=[*place.settings["models"], other])
        assert "model other" in said and "restart" not in said
        wait_for("the new model answers", lambda: chat(place.api, TOKENS["user"], "other").status_code == 200, SEEN_SECONDS)
        # The one that has a request under way goes.
        change(place, process, models=[other])
        wait_for("the old model is gone", lambda: chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 404, SEEN_SECONDS)
        assert chat(place.api, TOKENS["user"], "other").status_code == 200
        assert "data: [DONE]" in lines, "a request under way does not notice"


def test_a_model_that_only_says_something_else_keeps_its_requests(place: Place):
    with place.running() as process:
        model = place.settings["models"][0]
        failures = []
        ended = threading.Event()

        def keep_asking() -> None:
            while not ended.is_set():
                if (answer := chat(place.api, TOKENS["user"], CHAT_MODEL)).status_code != 200:
                    failures.append(answer.text)

        asker = threading.Thread(target=keep_asking)
        asker.start()
        try:
            for alias in ("first", "second", "third"):
                change(place, process, models=[{**model, "aliases": [alias]}])
                wait_for("the alias is known",
                         lambda name=alias: chat(place.api, TOKENS["user"], name).status_code == 200, SEEN_SECONDS)
        finally:
            ended.set()
            asker.join()
        assert not failures
        denied = {**model, "access": {"users": ["somebody"]}}
        change(place, process, models=[denied])
        wait_for("the rule is applied", lambda: chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 403, SEEN_SECONDS)


def test_tokens_quotas_and_log(place: Place):
    with place.running() as process:
        said = change(place, process, tokens=[token for token in place.settings["tokens"] if token["name"] != "viewer"],
                      quotas=[{"name": "few", "requestsPerMinute": 1}], log={"format": "json"},
                      limits={"connections": 50, "bodyBytes": 2048})
        for word in ("tokens", "quotas", "log.format", "limits.connections"):
            assert word in said
        waiting = [json.loads(line)["message"] for line in said.splitlines() if "restart" in line]
        assert waiting == ["needs a restart to take effect: limits.bodyBytes"]
        assert place.ask("/mesh/topology", "viewer").status_code == 401
        assert chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 200
        # The minute that counts may end between two.
        assert 429 in (chat(place.api, TOKENS["user"], CHAT_MODEL).status_code,
                       chat(place.api, TOKENS["user"], CHAT_MODEL).status_code)


def test_a_file_with_errors_changes_nothing(place: Place):
    with place.running() as process:
        for text, wrong in (("{ federation: 7 }", "federation"), ("{", "json5"), (json.dumps(
                {**place.settings, "tls": {"certificateFile": "none.pem", "keyFile": "none.key"}}), "tls.keyFile")):
            said = reload(place, process, text)
            assert wrong in said and "stays active" in said
            assert chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 200
        place.configuration.unlink()
        process.send_signal(signal.SIGHUP)
        wait_for("it says that there is none", lambda: place.log().count("stays active") == 4, SEEN_SECONDS)
        assert chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 200


class Manager:
    """Listens as systemd does."""

    def __init__(self, folder: pathlib.Path):
        self.path = folder / "notify"
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(self.path))
        self.socket.settimeout(SEEN_SECONDS)

    def heard(self) -> dict[str, str]:
        return dict(line.split("=", 1) for line in self.socket.recv(4096).decode().splitlines())


def test_the_manager_is_told(place: Place, tmp_path: pathlib.Path):
    manager = Manager(tmp_path)
    environment = {"NOTIFY_SOCKET": str(manager.path), "WATCHDOG_USEC": "400000"}
    with serving(place.configuration, environment) as (process, _):
        said = [manager.heard()]
        while "READY" not in said[-1]:
            said.append(manager.heard())
        assert chat(place.api, TOKENS["user"], CHAT_MODEL).status_code == 200, "ready is when requests are served"
        before = time.monotonic_ns() // 1000
        process.send_signal(signal.SIGHUP)
        while "RELOADING" not in said[-1]:
            said.append(manager.heard())
        assert before <= int(said[-1]["MONOTONIC_USEC"]) <= time.monotonic_ns() // 1000
        while "READY" not in said[-1]:
            said.append(manager.heard())
        assert said[-1]["STATUS"] == "reloaded"
        place.configuration.write_text("{")
        process.send_signal(signal.SIGHUP)
        while "STATUS" not in said[-1] or "errors" not in said[-1]["STATUS"]:
            said.append(manager.heard())
        assert "READY" in said[-1], "it serves by the configuration from before"
        for _ in range(3):
            while "WATCHDOG" not in manager.heard():
                pass
        process.send_signal(signal.SIGTERM)
        while "STOPPING" not in said[-1]:
            said.append(manager.heard())
        assert process.wait(STOP_SECONDS) == 0


@contextlib.contextmanager
def held_port(place: Place) -> Iterator[list[str]]:
    """Holds the API's port; gives what stands before the command line of a node that is to use it."""
    with socket.create_server(("127.0.0.1", free_port()), backlog=512) as listener:
        listener.set_inheritable(True)
        place.api = f"http://127.0.0.1:{listener.getsockname()[1]}"
        yield [sys.executable, "-c", HAND_OVER, "api", str(listener.fileno())]


def test_restarts_under_load_refuse_nobody(place: Place):
    ended = threading.Event()
    counts, failures = [0] * 6, []

    def keep_asking(index: int) -> None:
        """Half of the clients keep their connection, half make one for each request."""
        with httpx.Client(timeout=60, headers=place.headers("user")) as kept:
            while not ended.is_set():
                client = kept if index % 2 else httpx
                try:
                    answer = client.post(f"{place.api}/v1/chat/completions", timeout=60, headers=place.headers("user"), json={
                        "model": CHAT_MODEL, "messages": [], "stub_pause_seconds": 0.01 * index})
                    if answer.status_code != 200:
                        failures.append(answer.text)
                except httpx.HTTPError as problem:
                    failures.append(repr(problem))
                counts[index] += 1

    with held_port(place) as prefix:
        clients = [threading.Thread(target=keep_asking, args=(index,)) for index in range(len(counts))]
        for client in clients:
            client.start()
        try:
            for _ in range(3):
                before = list(counts)
                with serving_held(place, prefix) as process:
                    wait_for("every client was served", lambda: all(now > then + 2 for now, then in zip(counts, before)), 60)
                    process.send_signal(signal.SIGTERM)
                    assert process.wait(STOP_SECONDS) == 0
            with serving_held(place, prefix):
                ended.set()
                for client in clients:
                    client.join()
        finally:
            ended.set()
    assert not failures, failures[:5]


@contextlib.contextmanager
def serving_held(place: Place, prefix: list[str]) -> Iterator[subprocess.Popen]:
    with serving(place.configuration, prefix=prefix, descriptors=[int(prefix[-1])]) as (process, _):
        yield process


def test_the_first_requests_find_the_nodes_own_models(place: Place):
    """This node waits for no server and no peer, and the requests are there before it starts."""
    model = {"id": "attached", "backend": {"kind": "job", "scheduler": "none"}}
    place.configuration.write_text(json.dumps({**place.settings, "models": [model], "loops": 4}))
    with held_port(place) as prefix:
        for _ in range(10):
            clients = [http.client.HTTPConnection(place.api.removeprefix("http://"), timeout=60) for _ in range(8)]
            for client in clients:
                client.request("GET", "/v1/models", headers=place.headers("user"))
            with serving_held(place, prefix):
                lists = [json.load(client.getresponse())["data"] for client in clients]
            for client in clients:
                client.close()
            assert [[entry["id"] for entry in listed] for listed in lists] == [["attached"]] * len(clients)


def test_a_held_socket_must_be_safe(place: Place):
    """The rules of `listen` hold for sockets that others made."""
    with socket.socket() as listener:
        listener.bind(("0.0.0.0", 0))
        listener.listen()
        listener.set_inheritable(True)
        for name, words in (("api", "in the clear"), ("mesh", "advertise.mesh")):
            prefix = [sys.executable, "-c", HAND_OVER, name, str(listener.fileno())]
            with serving(place.configuration, prefix=prefix, descriptors=[listener.fileno()]) as (process, log):
                assert process.wait(STOP_SECONDS) == 2
                assert words in log.read_text()


def test_operators_routes_are_at_their_own_port(place: Place):
    """Where there is one."""
    own = free_port()
    place.configuration.write_text(json.dumps(
        {**place.settings, "listen": {**place.settings["listen"], "admin": f"127.0.0.1:{own}"}}))
    with place.running():
        for path in ("/mesh/topology", "/metrics", "/mesh/console", "/mesh/console/main.js"):
            refused = place.ask(path, "operator", method="GET")
            assert refused.status_code == 404 and "listen.admin" in refused.text, path
        assert place.ask("/v1/models", "user", method="GET").status_code == 200
        assert place.ask("/readyz", "user", method="GET").status_code == 200
        for path in ("/mesh/topology", "/metrics", "/mesh/console", "/v1/models"):
            answer = httpx.get(f"http://127.0.0.1:{own}{path}", headers=place.headers("operator"))
            assert answer.status_code == 200, path


def test_a_crash_leaves_no_core_file_with_prompts(place: Place):
    before = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (before[1], before[1]))
    try:
        with place.running() as process:
            assert resource.prlimit(process.pid, resource.RLIMIT_CORE) == (0, before[1])
    finally:
        resource.setrlimit(resource.RLIMIT_CORE, before)

"""One node, when descriptors, its log's reader, files, commands or its log server misbehave."""

import contextlib
import ctypes
import fcntl
import json
import os
import pathlib
import re
import resource
import shlex
import signal
import socket
import sqlite3
import struct
import subprocess

import httpx
import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from operate.test_audit import Receiver, syslog
from testkit.certificates import Authority
from testkit.clients.chat import chat
from testkit.clients.rawhttp import chat_request, exchange
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS, serving
from testkit.rigs.place import Place

QUOTED_PROGRAM = shlex.quote(str(PROGRAM))

SECONDS = 60
SO_ATTACH_FILTER = 26
# The end of process 1 is that of all the others.
AS_PROCESS_1 = ["unshare", "-r", "--pid", "--kill-child"]
PASSPHRASE = "grüne Äpfel im Herbst"


@pytest.fixture
def place(tmp_path: pathlib.Path, stub: Stub) -> Place:
    return Place(tmp_path, stub)


def change(place: Place, **fields: object) -> None:
    place.configuration.write_text(json.dumps({**place.settings, **fields}))


def secret(path: pathlib.Path, content: bytes) -> str:
    path.touch(0o600)
    path.write_bytes(content)
    return str(path)


def address(place: Place) -> tuple[str, int]:
    return "127.0.0.1", httpx.URL(place.api).port


def test_idle_connections_lock_nobody_out(place: Place):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with place.running(["prlimit", "--nofile=256:1024"]) as process, contextlib.ExitStack() as stack:
        assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE) == (1024, 1024)
        for _ in range(1100):
            stack.enter_context(socket.create_connection(address(place)))
        wait_for("the log says so", lambda: "descriptors are running low" in place.log(), SECONDS)
        assert run("status", "--node", place.api, token=place.headers("viewer")["Authorization"]).returncode == 0
        place.chat()
        place.make_key("written meanwhile")
    assert place.log().count("descriptors are running low") == 1 and "Too many open files" not in place.log()


@pytest.mark.timeout(600)
def test_a_log_that_nobody_reads_costs_lines(place: Place):
    def read_up(process: subprocess.Popen) -> bytes:
        """Until two new requests are in the log: the count follows the first line that finds room."""
        text, requests = b"", []
        while sum(request.encode() in text for request in requests) < 2:
            requests.append(place.chat())
            text += process.stderr.read() or b""
        return text

    with subprocess.Popen([PROGRAM, "serve", "--config", place.configuration], stderr=subprocess.PIPE) as process:
        try:
            wait_for("the node", place.chat, SECONDS)
            os.set_blocking(process.stderr.fileno(), False)
            requests = b"".join(chat_request("node", TOKENS["user"], b"{}", *fields)
                                for fields in [()] * 199 + [(b"Connection: close",)])
            # 50 rounds make 1.5 MB of lines, more than the pipe and the node hold, unless the node is late with them.
            for rounds in (50, 200):
                for _ in range(rounds):
                    assert exchange(place.api, requests).count(b"HTTP/1.1 400 ") == 200
                # An event loop writes this line itself.
                assert place.ask("/mesh/undrain", method="POST").is_success
                if b"lines were dropped" in read_up(process):
                    return
            pytest.fail("no line was dropped")
        finally:
            process.kill()


def test_a_stop_resets_no_connection_that_waited(place: Place):
    with place.running() as process, contextlib.ExitStack() as stack:
        process.send_signal(signal.SIGSTOP)
        waiting = [stack.enter_context(socket.create_connection(address(place), SECONDS)) for _ in range(600)]
        for connection in waiting:
            connection.sendall(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
        process.send_signal(signal.SIGTERM)
        process.send_signal(signal.SIGCONT)
        assert {connection.recv(12) for connection in waiting} == {b"HTTP/1.1 200"}
        assert process.wait(SECONDS) == 0


def test_a_start_command_may_leave_its_server_behind(tmp_path: pathlib.Path, place: Place):
    port = free_port()
    script = f"""cd {tmp_path}; grep SigIgn /proc/self/status >signals; ls -l /proc/self/fd >descriptors
        {QUOTED_PROGRAM} emulate inference --port {port} --model late &
        (until [ -e go ]; do sleep 0.05; done; head -c 1000000 /dev/zero && touch written) &"""
    (tmp_path / "start.sh").write_text(script)
    change(place, models=[{"id": "late", "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}"},
                           "start": {"command": ["sh", f"{tmp_path}/start.sh"], "expectedSeconds": 5}}])
    with serving(place.configuration, prefix=[*AS_PROCESS_1, "--mount-proc"]) as (process, _):
        wait_for("an answer", lambda: chat(place.api, TOKENS["operator"], "late").is_success, SECONDS)
        (tmp_path / "go").touch()
        wait_for("its output is taken", (tmp_path / "written").exists, SECONDS)
        (node,) = pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        wait_for("no zombie", lambda: b"Z" not in subprocess.check_output(["ps", "-o", "s=", "--ppid", node]), SECONDS)
        assert chat(place.api, TOKENS["operator"], "late").is_success and "could not be started" not in place.log()
    assert "/proc" not in place.log()
    assert not int((tmp_path / "signals").read_text().split()[1], 16) >> signal.SIGPIPE - 1 & 1
    assert "socket" not in (tmp_path / "descriptors").read_text()


def test_a_start_command_may_print_much(place: Place):
    port = free_port()
    script = f"seq 200000 && seq 200000 >&2 && {{ {QUOTED_PROGRAM} emulate inference --port {port} --model loud & }}"
    change(place, models=[{"id": "loud", "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}"},
                           "start": {"command": ["sh", "-c", script], "expectedSeconds": 5}}])
    with serving(place.configuration, prefix=[*AS_PROCESS_1, "--mount-proc"]):
        wait_for("the start", lambda: chat(place.api, TOKENS["operator"], "loud").is_success
                 or "could not be started" in place.log(), SECONDS)
        assert "could not be started" not in place.log()


def test_a_node_warns_of_the_proc_of_another_namespace(place: Place):
    # Locked out of its state, the second node ends before it can crash.
    with place.running():
        second = subprocess.run([*AS_PROCESS_1, PROGRAM, "serve", "--config", place.configuration],
                                capture_output=True, text=True, timeout=SECONDS)
    assert second.returncode == 1 and "/proc is missing or belongs to another PID namespace" in second.stderr


def test_backup_and_restore_through_links(tmp_path: pathlib.Path, place: Place):
    (tmp_path / "disk").mkdir()
    (tmp_path / "backups").symlink_to("disk")
    (tmp_path / "latest").symlink_to("disk/monday")
    with place.running():
        key = place.make_key("kept")
    for command, path in [("backup", "backups/monday"), ("restore", "backups/monday"), ("restore", "latest")]:
        result = run(command, tmp_path / path, "--config", place.configuration)
        assert result.returncode == 0, result
    with place.running():
        assert place.status(key) == 200


def test_an_empty_database_is_damaged(place: Place):
    with place.running():
        place.chat()
    emptied = list(place.state.glob("*.db"))
    assert "damaged" not in place.log()
    for path in [*emptied, place.state / "statements.jws"]:
        path.write_bytes(b"")
    with place.running():
        wait_for("the log says so", lambda: "statements.jws is damaged" in place.log(), SECONDS)
        assert place.ask("/mesh/health").json()["nodes"][0]["isolated"]
    assert len(emptied) > 4 and all(list(place.state.glob(f"{path.name}.damaged-*")) for path in emptied)


def test_a_purge_says_that_it_must_wait_for_a_reader(place: Place):
    with place.running():
        place.make_key("a telling name")
        with contextlib.closing(sqlite3.connect(place.state / "keys.db")) as reader:
            reader.executescript("BEGIN; SELECT * FROM sqlite_master;")
            refused = place.ask("/mesh/purge", json={"user": "user"})
        assert refused.status_code == 503 and "must wait" in refused.text
        assert place.ask("/mesh/purge", json={"user": "user"}).status_code == 200
        assert not any(b"a telling name" in path.read_bytes() for path in place.state.glob("keys.db*"))


def test_a_slow_start_asks_systemd_for_time(tmp_path: pathlib.Path, place: Place):
    with place.running():
        pass
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{tmp_path}")
        systemd.settimeout(SECONDS)
        # A lease holds up the node's open(2). The kernel tells its holder by a signal; SIGURG is ignored.
        holder = (place.state / "keys.db").open("rb")
        fcntl.fcntl(holder, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(holder, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        with serving(place.configuration, {"NOTIFY_SOCKET": f"@{tmp_path}"}):
            assert systemd.recv(1000).startswith(b"EXTEND_TIMEOUT_USEC=")
            holder.close()
            wait_for("ready", lambda: b"READY=1" in systemd.recv(1000), SECONDS)


def test_a_bad_key_takes_its_model_out_until_it_is_fixed(tmp_path: pathlib.Path, place: Place, stub: Stub):
    backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1/chat/completions",
               "upstreamModel": CHAT_MODEL, "keyFile": secret(tmp_path / "key", b"two words")}
    change(place, models=[*place.settings["models"], {"id": "keyed", "backend": backend}])
    checked = run("check", place.configuration)
    assert checked.returncode == 2 and "model keyed" in checked.stderr and "two words" not in checked.stderr
    with place.running():
        place.chat()
        assert "key of its server cannot be read" in chat(place.api, TOKENS["operator"], "keyed").text
        secret(tmp_path / "key", 'API_KEY="sk-1"\r\n'.encode("utf-16"))
        wait_for("the model is back", lambda: chat(place.api, TOKENS["operator"], "keyed").is_success, SECONDS)


def test_check_refuses_what_serve_refuses(tmp_path: pathlib.Path, place: Place):
    with place.running():
        assert run("check", place.configuration).returncode == 0
    trust = place.settings["trust"]
    for fields, words in [({"site": "renamed"}, "not of this node"),
                          ({"trust": {**trust, "caFile": secret(tmp_path / "empty", b"")}}, "no certificate"),
                          ({"trust": {**trust, "caFile": secret(tmp_path / "der", b"\x30\x82\x01")}}, "DER")]:
        change(place, **fields)
        for result in (run("check", place.configuration), run("serve", "--config", place.configuration)):
            assert result.returncode != 0 and words in result.stderr, result


@pytest.mark.parametrize("content, refusal", [
    (PASSPHRASE.encode("utf-8-sig"), None), (f"{PASSPHRASE}\r\n".encode("utf-16"), None),
    (PASSPHRASE.encode("latin-1"), "Latin-1"), (f"{PASSPHRASE} \n".encode(), "space"),
    (PASSPHRASE.replace("ü", "u\u0308").encode(), "decomposed"), (f"PASSPHRASE={PASSPHRASE}".encode(), "NAME=value")],
    ids=["BOM", "UTF-16", "Latin-1", "space", "NFD", "assignment"])
def test_a_passphrase_is_what_its_owner_sees(tmp_path: pathlib.Path, content: bytes, refusal: str | None):
    result = run("federation", "create", "lab", "--directory", tmp_path / "lab", "--passphrase-file",
                 secret(tmp_path / "passphrase", content))
    if refusal:
        assert result.returncode == 1 and refusal in result.stderr, result
    else:
        assert load_pem_private_key((tmp_path / "lab/root.key").read_bytes(), PASSPHRASE.encode())


def silence(receiver: Receiver) -> None:
    """Its connections drop every packet, as if its machine were gone."""
    drop = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
    for connection in receiver.connections:
        connection.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(drop)))


def test_audit_entries_arrive_or_are_counted(tmp_path: pathlib.Path, place: Place):
    old, new = (Authority(name, tmp_path / name) for name in ("old", "new"))
    receiver = Receiver(new.issue("logs", "l1"))
    change(place, audit=syslog(tmp_path, old, receiver.port))

    def all_arrived() -> bool:
        written = [entry["sequence"] for entry in place.ask("/mesh/audit?after=0").json()["entries"]]
        return {int(number) for number in re.findall(r'sequence="(\d+)"', "".join(receiver.messages))} == set(written)

    with place.running() as process:
        wait_for("the unknown authority is refused", lambda: "does not accept audit entries" in place.log(), SECONDS)
        old.file.write_bytes(new.file.read_bytes())
        process.send_signal(signal.SIGHUP)
        wait_for("a reload reads the authority again", all_arrived, SECONDS)
        silence(receiver)
        place.block("one")
        wait_for("the silence is noticed", lambda: "nothing was acknowledged" in place.log(), SECONDS)
        wait_for("it is sent again", all_arrived, SECONDS)
        receiver.close()
    with place.running():
        assert "entries were not sent before the node stopped" in place.log()

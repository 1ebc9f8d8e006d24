"""What operators type: what is wrong, what happens, where a request went; shells and manuals that know all commands."""

import contextlib
import json
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import subprocess
import threading

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, Mesh, Node, run, write_topology

SECONDS = 30


def output_of(mesh: Mesh, node: Node, *arguments: object, role: str = "viewer", code: int = 0) -> str:
    result = run(*arguments, "--node", node.api, token=mesh.tokens[role])
    assert result.returncode == code, result
    return result.stdout if code == 0 else result.stderr


@contextlib.contextmanager
def output(mesh: Mesh, node: Node, *arguments: str, role: str = "viewer"):
    """The lines of a command that does not end by itself, as far as they have come."""
    process = subprocess.Popen(
        [PROGRAM, *arguments, "--node", node.api], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        text=True, env={**os.environ, "MESHNODE_TOKEN": mesh.tokens[role]})
    lines: list[str] = []
    reader = threading.Thread(target=lambda: [lines.append(line) for line in process.stdout], daemon=True)
    reader.start()
    try:
        yield process, lines
    finally:
        process.kill()
        process.wait()
        reader.join(SECONDS)


# status


def test_status_of_a_mesh_in_which_nothing_is_wrong(mesh: Mesh, site: str):
    node = mesh.node(site)
    text = wait_for("all are alive", lambda: "3 nodes alive" in (said := output_of(mesh, node, "status")) and said, SECONDS)
    assert "3 sites, 3 nodes alive" in text and "\x1b" not in text
    answer = json.loads(output_of(mesh, node, "status", "--json"))
    assert answer["federation"] == mesh.federation and len(answer["sites"]) == 3
    assert [one for one in answer["findings"] if one["level"] == "fail"] == []
    health = mesh.get("/mesh/health", node=node).json()["nodes"]
    assert {one["site"] for one in health} == {"alpha", "beta", "gamma"}
    assert all(abs(one["clockAheadSeconds"]) < 5 and one["stateFreeBytes"] > 0 and one["problem"] is None for one in health)


def test_what_is_wrong_comes_first(start_mesh):
    mesh = start_mesh("fragile.json5")
    alpha = mesh.node("alpha")
    loss = output_of(mesh, alpha, "status", "--without", "beta")
    assert re.search(r"^solo +no site +\d+ +0$", loss, re.M), loss
    assert "allowed: alpha, beta, gamma" in output_of(mesh, alpha, "status", "--without", "delta", code=2)
    mesh.kill(mesh.node("beta"))

    def said() -> str:
        first = output_of(mesh, alpha, "status").splitlines()[1]
        return first if re.match(r"fail +node +beta/b1 is (unreachable|dead) ", first) else ""
    wait_for("the dead node stands first", said, 60)
    assert "solo is available at no site" in output_of(mesh, alpha, "status")


# events


def test_events_as_lines_and_as_json(mesh: Mesh):
    node = mesh.node("alpha")
    text = output_of(mesh, node, "events", "--kind", "node")
    assert re.search(r"^2\d+-.*Z  node +beta/b1 is alive", text, re.M), text
    events = [json.loads(line) for line in output_of(mesh, node, "events", "--json").splitlines()]
    ids = [event["id"] for event in events if "id" in event]
    assert ids == sorted(ids) and len(ids) > 3
    behind = [json.loads(line) for line in output_of(mesh, node, "events", "--json", "--after", ids[1]).splitlines()]
    assert behind[0]["id"] == ids[2]
    assert mesh.get("/mesh/events?follow=perhaps", node=node).status_code == 400


def test_events_go_on_over_a_restart(tmp_path: pathlib.Path):
    folder = tmp_path / "restarting"
    folder.mkdir()
    with Mesh(write_topology("fragile.json5", folder), folder, restarts=True) as mesh:
        alpha = mesh.node("alpha")
        with output(mesh, alpha, "events", "--follow", "--json") as (process, lines):
            wait_for("it listens", lambda: len(lines) > 3, SECONDS)
            before = len(lines)
            os.kill(alpha.pid, signal.SIGKILL)
            wait_for("the node is back and tells", lambda: any(
                '"state":"alive"' in line for line in lines[before:]), 60)
            assert process.poll() is None
            ids = [json.loads(line)["id"] for line in lines if '"id"' in line]
            assert len(ids) == len(set(ids)), "nothing is told twice"


# top


def test_top_counts_what_is_asked(mesh: Mesh):
    node = mesh.node("alpha")
    stop = threading.Event()

    def load() -> None:
        while not stop.is_set():
            mesh.chat(node, "pair", stream=True)
    user = threading.Thread(target=load)
    user.start()
    try:
        frame = json.loads(output_of(mesh, node, "top", "--once", "--json", "--every-seconds", "1"))
        rows = [row for row in frame["rows"] if row["model"] == "pair"]
        assert {row["site"] for row in rows} == {"beta", "gamma"}
        assert sum(row["requestsPerSecond"] for row in rows) > 0 and sum(row["tokensPerSecond"] for row in rows) > 0
        with output(mesh, node, "top", "--every-seconds", "0.2") as (_, lines):
            wait_for("two plain frames", lambda: sum(line.startswith("MODEL") for line in lines) >= 2, SECONDS)
            assert not any("\x1b" in line for line in lines)
        # The site's own measure is told with its load, every 10 s at most.
        wait_for("the time to the first token", lambda: any(
            row["timeToFirstTokenSeconds"]
            for row in json.loads(output_of(mesh, node, "top", "--once", "--json"))["rows"]), SECONDS)
    finally:
        stop.set()
        user.join()


def test_top_draws_on_a_terminal_and_gives_it_back(mesh: Mesh):
    main, child = pty.openpty()
    process = subprocess.Popen(
        [PROGRAM, "top", "--node", mesh.nodes[0].api, "--every-seconds", "0.2"], stdin=child, stdout=child, stderr=child,
        env={**os.environ, "MESHNODE_TOKEN": mesh.tokens["viewer"], "TERM": "xterm"})
    os.close(child)
    seen = bytearray()

    def read() -> bool:
        seen.extend(os.read(main, 65536))
        return b"MODEL" in seen
    try:
        wait_for("a frame", read, SECONDS)
        assert b"\x1b[?1049h" in seen
        os.write(main, b"q")
        with contextlib.suppress(OSError):
            while piece := os.read(main, 65536):
                seen.extend(piece)
        assert process.wait(SECONDS) == 0
        assert seen.endswith(b"\x1b[?25h\x1b[?1049l")
    finally:
        process.kill()
        process.wait()
        os.close(main)


# drain


def test_drain_waits_for_what_is_under_way(start_mesh):
    mesh = start_mesh("fragile.json5")
    alpha, beta = mesh.node("alpha"), mesh.node("beta")
    stream = mesh.client(alpha).chat.completions.create(
        model="solo", messages=[{"role": "user", "content": "Count."}], max_tokens=200, stream=True)
    next(iter(stream))
    assert "1 request still in flight" in output_of(mesh, beta, "drain", "--wait", "--timeout-seconds", "1",
                                                    role="operator", code=1)
    assert mesh.get("/mesh/drain", role="operator", node=beta).json() == {"draining": True, "inFlight": 1}
    rest = threading.Thread(target=lambda: [None for _ in stream])
    rest.start()
    assert "no requests are in flight" in output_of(mesh, beta, "drain", "--wait", role="operator")
    rest.join(SECONDS)
    assert "accepts requests again" in output_of(mesh, beta, "undrain", role="operator")
    assert "role operator" in output_of(mesh, beta, "drain", code=1)


# why


def test_why_tells_both_sites_parts(mesh: Mesh):
    alpha = mesh.node("alpha")
    answer = mesh.chat(alpha, "solo")
    request = answer.headers["x-request-id"]
    mesh.receipt(answer, alpha)
    tokens = answer.json()["usage"]["completion_tokens"]
    for site in ("alpha", "beta"):
        told = json.loads(output_of(mesh, mesh.node(site), "why", request, "--json"))
        assert {part["node"] for part in told["parts"]} == {"alpha/a1", "beta/b1"}
        assert any(part["receipt"] for part in told["parts"])
        for part in told["parts"]:
            row, = part["accounts"]
            assert (row["entry"], row["server"], row["outputTokens"]) == ("alpha/a1", "beta/b1", tokens), part
        text = output_of(mesh, mesh.node(site), "why", request)
        assert "answered by beta" in text and re.search(r"^beta/b1 +alpha/a1 +beta/b1 ", text, re.M), text
    # A node that had no part in it knows whom to ask.
    assert "X-Mesh-Entry" in output_of(mesh, mesh.node("gamma"), "why", request, code=1)


def test_why_says_what_cannot_be_had_any_more(start_mesh):
    mesh = start_mesh("fragile.json5")
    alpha = mesh.node("alpha")
    answer = mesh.chat(alpha, "solo")
    mesh.receipt(answer, alpha)
    mesh.kill(mesh.node("beta"))
    request = answer.headers["x-request-id"]
    missing = re.compile(r"^beta/b1: it (cannot be queried|is) ?", re.M)
    text = wait_for("beta is missed", lambda: missing.search(told := output_of(mesh, alpha, "why", request)) and told, SECONDS)
    assert "answered by beta" in text


def test_a_route_is_drawn(mesh: Mesh):
    text = output_of(mesh, mesh.node("alpha"), "route", "pair", "--explain")
    assert re.search(r"^> +(beta/b1|gamma/g1|gamma/c1) +(0\.\d\d s|\d+ ms) ", text, re.M), text


# Shells and manuals


def completed(line: str, folder: pathlib.Path) -> list[str]:
    """What bash offers for the last word of a line."""
    script = folder / "meshnode.bash"
    script.write_text(run("completions", "bash").stdout)
    call = 'source "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _meshnode; printf "%s\\n" "${COMPREPLY[@]}"'
    result = subprocess.run(
        ["bash", "-c", call, script, *line.split(" ")], capture_output=True, text=True, timeout=SECONDS, cwd=folder)
    assert not result.stderr, result
    return result.stdout.split()


@pytest.mark.parametrize(("line", "offered"), [
    ("meshnode stat", ["status"]), ("meshnode usage rep", ["report"]), ("meshnode status --wit", ["--without"]),
    ("meshnode usage report --mo", ["--month"]), ("meshnode usage --sc", ["--scope"]), ("meshnode block pe", ["peer"]),
    ("meshnode events --kind ro", ["route"]), ("meshnode events --kind = ro", ["route"]), ("meshnode check no", ["node.json5"]),
    ("meshnode status --node ", [])])
def test_bash_completes(tmp_path: pathlib.Path, line: str, offered: list[str]):
    (tmp_path / "node.json5").touch()
    assert completed(line, tmp_path) == offered


@pytest.mark.parametrize(("typed", "becomes"), [
    ("meshnode stat", "status "), ("meshnode usage rep", "report "), ("meshnode usage report --mo", "--month="),
    ("meshnode events --kind ro", "route "), ("meshnode check no", "node.json5 ")])
def test_zsh_completes(tmp_path: pathlib.Path, typed: str, becomes: str):
    zsh = shutil.which("zsh")
    if not zsh:
        pytest.skip("zsh is not installed")
    (tmp_path / "node.json5").touch()
    (tmp_path / "_meshnode").write_text(run("completions", "zsh").stdout)
    main, child = pty.openpty()
    process = subprocess.Popen(
        [zsh, "-f", "-i"], stdin=child, stdout=child, stderr=child, cwd=tmp_path, start_new_session=True,
        env={**os.environ, "TERM": "dumb"})
    os.close(child)
    seen = bytearray()

    def says(text: str) -> bool:
        if text.encode() not in seen and select.select([main], [], [], 0.05)[0]:
            seen.extend(os.read(main, 65536))
        return text.encode() in seen
    try:
        os.write(main, f"fpath=({tmp_path} $fpath); autoload -Uz compinit; compinit -u -D; echo rea''dy\n".encode())
        wait_for("the shell is ready", lambda: says("ready\r"), SECONDS)
        seen.clear()
        os.write(main, f"{typed}\t".encode())
        wait_for(f"{becomes} stands there", lambda: says(becomes), SECONDS)
    finally:
        process.kill()
        process.wait()
        os.close(main)


def test_fish_completes(tmp_path: pathlib.Path):
    fish = shutil.which("fish")
    if not fish:
        pytest.skip("fish is not installed")
    script = tmp_path / "meshnode.fish"
    script.write_text(run("completions", "fish").stdout)

    def offered(line: str) -> list[str]:
        result = subprocess.run(
            [fish, "--no-config", "-c", f"source {script}; complete -C '{line}'"], capture_output=True, text=True,
            timeout=SECONDS, env={**os.environ, "HOME": str(tmp_path)})
        assert not result.stderr, result
        return [one.split("\t")[0] for one in result.stdout.splitlines()]
    assert offered("meshnode stat") == ["status"]
    assert offered("meshnode usage report --mo") == ["--month"]
    assert offered("meshnode events --kind ro") == ["route"]
    assert offered("meshnode usage rep") == ["report"]


def test_manual_pages_are_sound(tmp_path: pathlib.Path):
    result = run("manual", "--directory", tmp_path)
    assert result.returncode == 0, result
    pages = sorted(tmp_path.glob("*.1"))
    assert tmp_path / "meshnode.1" in pages and tmp_path / "meshnode-usage-report.1" in pages
    for tool in (["groff", "-ww", "-man", "-Tutf8", "-z"], ["mandoc", "-Tlint", "-Wwarning"]):
        if shutil.which(tool[0]):
            checked = subprocess.run([*tool, *pages], capture_output=True, text=True, timeout=SECONDS)
            assert not checked.stdout + checked.stderr, (checked.stdout + checked.stderr)[:3000]
    assert run("manual", "status").stdout == (tmp_path / "meshnode-status.1").read_text()
    assert run("manual", "stauts").returncode == 2
    assert run("manual", "--directory", tmp_path / "nowhere").returncode == 1

"""Each client, set up by `meshnode setup` alone, makes one streamed turn with a tool at a node that lacks the model.

The model is a script behind a strict server: it has the client read a file, and repeats what the client read.
"""

import asyncio
import collections
import contextlib
import json
import os
import pathlib
import re
import secrets
import sqlite3
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator

import pytest
from prometheus_client.parser import text_string_to_metric_families

from testkit.certificates import Authority
from testkit.inference.strict_server import StrictServer, deltas, refusal, text
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, Mesh, write_topology

MODEL = "lab/coder"
QUESTION = "What does note.txt say?"
READ = "cat note.txt"
#: The tool by which each client reads a file, with its arguments.
TOOLS = {
    "Bash": {"command": READ},
    "bash": {"command": READ, "description": "Read the note"},
    "exec_command": {"cmd": READ},
    "read_note": {},
}
READ_NOTE = '''
def read_note() -> str:
    """Reads the note."""
    return open("note.txt").read()
'''
#: What follows the code that `setup` prints for a library.
PROGRAMS = {
    "openai": """
asked = dict(model=model, tools=[{"type": "function", "name": "read_note", "parameters": {"type": "object"}}])
with client.responses.stream(input=turns, **asked) as stream:
    call = stream.get_final_response().output[0]
turns += [call, {"type": "function_call_output", "call_id": call.call_id, "output": read_note()}]
with client.responses.stream(input=turns, **asked) as stream:
    print(stream.get_final_response().output_text)
""",
    "anthropic": """
from anthropic import beta_tool
runner = client.beta.messages.tool_runner(
    model=model, max_tokens=99, messages=turns, tools=[beta_tool(read_note)], stream=True)
print(runner.until_done().content[0].text)
""",
    "langchain": """
model = model.bind_tools([read_note])
first, *rest = model.stream(turns)
call = sum(rest, first)
turns += [call, {"role": "tool", "tool_call_id": call.tool_calls[0]["id"], "content": read_note()}]
print("".join(piece.content for piece in model.stream(turns)))
""",
}
COMMANDS = {
    "claude-code": ["claude-code/lib/*/site-packages/claude_agent_sdk/_bundled/claude", "-p", QUESTION],
    "codex": ["codex/lib/*/site-packages/codex_cli_bin/bin/codex", "exec", "--sandbox", "danger-full-access", QUESTION],
    "crush": ["conda/bin/crush", "run", "--quiet", QUESTION],
    # It has no tools: it sends the file, and applies the edit that the answer holds.
    "aider": ["aider/bin/aider", "--yes-always", "--no-check-update", "--no-show-release-notes", "--no-analytics",
              "--no-git", "--no-pretty", "--message", QUESTION, "note.txt"],
    "llm": ["llm/bin/llm", "-m", f"meshnode/{MODEL}", "--functions", READ_NOTE, QUESTION],
}
#: What a user has left from another provider.
EARLIER = {
    ".claude/settings.json": {"env": {"ANTHROPIC_AUTH_TOKEN": "of-another-gateway", "CLAUDE_CODE_USE_VERTEX": "1"}},
    ".local/share/crush/crush.json": {
        "providers": {"other": {"type": "openai-compat", "base_url": "http://127.0.0.1:1/v1", "api_key": "k",
                                "models": [{"id": "x"}]}},
        "models": {size: {"provider": "other", "model": "x"} for size in ("large", "small")}},
}


def writes(body: dict) -> list[dict]:
    if note := re.search(r"note-[0-9a-f]{16}", " ".join(text(message.get("content")) for message in body["messages"])):
        return [{"content": piece} for piece in ("note.txt\n```\n", "It says ", note[0], "\n```\n")]
    for name in (tool["function"]["name"] for tool in body.get("tools") or []):
        if name in TOOLS:
            if any(message["role"] == "tool" for message in body["messages"]):
                return [{"content": f"The tool failed: {body['messages'][-1]}"}]
            call = {"index": 0, "id": "call_0", "type": "function", "function": {"name": name, "arguments": ""}}
            pieces = [{"index": 0, "function": {"arguments": letter}} for letter in json.dumps(TOOLS[name])]
            return [{"tool_calls": [piece]} for piece in [call, *pieces]]
    return deltas(body)


@pytest.fixture(scope="module")
def server() -> Iterator[StrictServer]:
    running = StrictServer(writes)
    yield running
    running.close()


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory, server: StrictServer) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("agents")
    with Mesh(write_topology("agents.json5", folder, STRICT_PORT=server.port), folder) as running:
        yield running


def answers(mesh: Mesh) -> collections.Counter:
    """How often the entry node has answered, by route and status."""
    return collections.Counter({
        (sample.labels["route"], sample.labels["status"]): int(sample.value)
        for family in text_string_to_metric_families(mesh.get("/metrics").text) for sample in family.samples
        if sample.name == "meshnode_requests_total" and sample.labels["route"] in
        ("chat", "responses", "messages", "countTokens")})


@pytest.fixture(scope="module")
def private(mesh: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, pathlib.Path]]:
    """The entry node behind TLS of a private authority: its URL, and the authority's certificate."""
    authority = Authority("web", tmp_path_factory.mktemp("web"))
    identity = authority.issue("alpha", "a1", identities=[], address="127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.certificate_file, identity.key_file)

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", int(mesh.node("alpha").api.rpartition(":")[2]))
        await asyncio.gather(copy(reader, requests), copy(answers, writer))

    loop = asyncio.new_event_loop()
    listener = loop.run_until_complete(asyncio.start_server(relay, "127.0.0.1", ssl=context))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    yield f"https://127.0.0.1:{listener.sockets[0].getsockname()[1]}", authority.file
    loop.call_soon_threadsafe(listener.close)


@pytest.mark.parametrize("is_new", [pytest.param(True, marks=pytest.mark.long), False],
                         ids=["new", "used before, private authority"])
@pytest.mark.parametrize("client", [*COMMANDS, *PROGRAMS])
def test_a_turn_with_a_tool(client: str, is_new: bool, private: tuple[str, pathlib.Path], mesh: Mesh,
                            server: StrictServer, installed: pathlib.Path, tmp_path: pathlib.Path,
                            record_property: Callable[[str, object], None]):
    project = tmp_path / "project"
    project.mkdir()
    note = f"note-{secrets.token_hex(8)}"
    (project / "note.txt").write_text(f"{note}\n")

    shell = {} if is_new else {"MESHNODE_CA": str(private[1]), "CLAUDE_CODE_USE_BEDROCK": "1"}
    for name, content in {} if is_new else EARLIER.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(json.dumps(content))

    def run(*command: object, **variables: str) -> str:
        done = subprocess.run(
            list(map(str, command)), cwd=project, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=240,
            env={"HOME": str(tmp_path), "PATH": os.environ["PATH"], **shell, **variables})
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    run("git", "init")
    setup = [PROGRAM, "setup", client, "--model", MODEL, "--node", mesh.node("alpha").api if is_new else private[0]]
    before = answers(mesh)
    advice = run(*setup, MESHNODE_TOKEN=mesh.tokens["user"]).splitlines()[-1]
    shell.update(re.findall(r"([A-Z_]+)='?([^' ]+)", advice))
    before += wait_for("the request of `setup` is counted", lambda: answers(mesh) - before, 30)
    if client in PROGRAMS:
        code = run(*setup, "--print", MESHNODE_TOKEN=mesh.tokens["user"])
        turns = [{"role": "user", "content": QUESTION}]
        command = [sys.executable, "-c", f"{code}{READ_NOTE}turns = {turns}{PROGRAMS[client]}"]
    else:
        program, *arguments = COMMANDS[client]
        command = [next(installed.glob(program)), *arguments]
    server.bodies.clear()

    printed = run("sh", "-c", '. ~/.config/meshnode/clients.env && exec "$@"', "sh", *command)

    if client == "crush":
        # It may exit before it has printed all that it has received.
        with contextlib.closing(sqlite3.connect(project / ".crush/crush.db")) as history:
            printed = str(history.execute("SELECT parts FROM messages WHERE role = 'assistant'").fetchall())
    assert f"It says {note}" in ((project / "note.txt").read_text() if client == "aider" else printed), printed
    with_note = next(body for body in server.bodies if note in json.dumps(body))
    assert with_note.get("stream") is True and QUESTION in json.dumps(with_note)
    accepted = sum(refusal(body) is None for body in server.bodies)
    # The tool runner of Anthropic's SDK continues a thread, and sends all messages once that is refused.
    expected = {("messages", "4xx"): 1} if client == "anthropic" else {}
    wait_for("all requests are counted", lambda: (answers(mesh) - before).total() >= accepted + len(expected), 30)
    answered = answers(mesh) - before
    refused = {key: count for key, count in answered.items() if not key[1].startswith("2")}
    assert refused == expected
    for name, value in {"client": client, "requests": answered.total(), "refused": sum(refused.values()),
                        "routes": " ".join(sorted({route for route, _ in answered}))}.items():
        record_property(name, value)


@pytest.mark.parametrize("label", ["", "unknown-label"])
@pytest.mark.parametrize("client", ["claude-code", "codex", "aider"])
def test_the_steps_of_the_users_page(
        client: str, label: str, mesh: Mesh, installed: pathlib.Path, tmp_path: pathlib.Path):
    """As on a machine without `meshnode`: files written by hand, and lines pasted into a terminal."""
    note = f"note-{secrets.token_hex(8)}"
    project = tmp_path / "project"
    subprocess.run(["git", "init", "-q", project], check=True)
    (project / "note.txt").write_text(f"{note}\n")
    setup = mesh.get(f"/page/setup?model={MODEL}{label and '&dataClass='}{label}", role="user").json()
    *files, terminal, _ = next(entry["steps"] for entry in setup["clients"] if entry["name"] == client)
    for step in files:
        path = tmp_path / re.search(r"~/(\S+),", step["text"])[1]
        path.parent.mkdir(exist_ok=True)
        with path.open("a") as file:
            file.write(step["code"])
    *exports, start = terminal["code"].replace(setup["keyPlaceholder"], mesh.tokens["user"]).splitlines()
    pattern, *arguments = COMMANDS[client]
    program = next(installed.glob(pattern))
    assert program.name == start
    done = subprocess.run(
        ["sh", "-ec", "\n".join([*exports, 'exec "$@"']), "sh", program, *arguments], cwd=project,
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=240,
        env={"HOME": str(tmp_path), "PATH": os.environ["PATH"]})
    if label:
        # The node's refusal shows that the client has sent the label.
        assert label in done.stdout + done.stderr and note not in done.stdout
        return
    assert f"It says {note}" in done.stdout + (project / "note.txt").read_text(), done.stdout + done.stderr


def test_claude_code_sends_everything_once_a_thread_is_refused(
        mesh: Mesh, server: StrictServer, installed: pathlib.Path, tmp_path: pathlib.Path):
    """It uses threads only where it believes that it calls Anthropic, as behind a transparent proxy."""
    note = f"note-{secrets.token_hex(8)}"
    (tmp_path / "note.txt").write_text(f"{note}\n")
    pattern, *arguments = COMMANDS["claude-code"]
    log = tmp_path / "debug.log"
    done = subprocess.run(
        [next(installed.glob(pattern)), *arguments, "--debug-file", log], cwd=tmp_path, stdin=subprocess.DEVNULL,
        capture_output=True, text=True, timeout=240, env={
            "HOME": str(tmp_path), "PATH": os.environ["PATH"], "ANTHROPIC_BASE_URL": mesh.node("alpha").api,
            "ANTHROPIC_AUTH_TOKEN": mesh.tokens["user"], "ANTHROPIC_MODEL": MODEL,
            "_CLAUDE_CODE_ASSUME_FIRST_PARTY_BASE_URL": "1", "CLAUDE_CODE_TETHER_LIVE": "1"})
    assert f"It says {note}" in done.stdout, done.stdout + done.stderr
    [with_result] = [json.dumps(body) for body in server.bodies if note in json.dumps(body)]
    assert QUESTION in with_result
    assert "thread_unsupported_request" in log.read_text()

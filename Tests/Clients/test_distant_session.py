"""A coding agent reads twelve files with a model that is 100 ms away. The model is a script."""

import contextlib
import json
import os
import pathlib
import subprocess

import pytest
from test_turns import COMMANDS, MODEL

from testkit.inference.strict_server import StrictServer, deltas
from testkit.processes import wait_for
from testkit.rigs.distant_sites import SECONDS, DistantSites, text
from testkit.rigs.harness import PROGRAM
from testkit.rigs.nodes import TOKENS

FILES, FIRST_FLIGHT_BYTES = 12, 14_000
OPTIONS = {"claude-code": ["--allowedTools", "Bash(cat:*)"], "codex": ["--skip-git-repo-check"]}
TOOLS = {"Bash": "command", "exec_command": "cmd"}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make networks")
@pytest.mark.parametrize("client", OPTIONS)
def test_later_turns_fit_into_one_round_trip(client: str, installed: pathlib.Path, tmp_path: pathlib.Path):
    project = tmp_path / "project"
    project.mkdir()
    for number in range(FILES):
        (project / f"{number}.txt").write_text(text(3000))
    turns = []

    def writes(body: dict) -> list[dict]:
        done = sum(message["role"] == "tool" for message in body["messages"])
        for name in TOOLS.keys() & {tool["function"]["name"] for tool in body.get("tools") or []}:
            turns.append(sites.network.take_counts(sites.entry.host, sites.far.host)[0].total)
            if done == FILES:
                return [{"content": "All are read."}]
            function = {"name": name, "arguments": json.dumps({TOOLS[name]: f"cat {done}.txt"})}
            return [{"tool_calls": [{"index": 0, "id": f"call_{done}", "type": "function", "function": function}]}]
        return deltas(body)

    def run(*command: object, **variables: str) -> str:
        done = subprocess.run(
            list(map(str, command)), cwd=project, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=240,
            env={"HOME": str(tmp_path), "PATH": os.environ["PATH"], **variables})
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    with DistantSites(tmp_path) as sites:
        with sites.far.host.entered():
            server = sites.enter_context(contextlib.closing(StrictServer(writes)))
        sites.far.offer({"id": MODEL, "contextTokens": 131072, "capabilities": ["chat", "tools", "structuredOutput"],
                         "backend": {"kind": "openai", "url": f"http://127.0.0.1:{server.port}/v1",
                                     "upstreamModel": "strict"}})
        wait_for("the model", lambda: sites.ask({"model": MODEL, "messages": [{"role": "user", "content": "Hi."}]})
                 .is_success, SECONDS)
        run(PROGRAM, "setup", client, "--model", MODEL, "--node", sites.entry.api, MESHNODE_TOKEN=TOKENS["user"])
        program, *arguments = COMMANDS[client]
        assert "All are read." in run("sh", "-c", '. ~/.config/meshnode/clients.env && exec "$@"', "sh",
                                      next(installed.glob(program)), *arguments, *OPTIONS[client])
    print(f"{client} has sent {sum(turns)} bytes: {turns}")
    assert len(turns) == FILES + 1 and max(turns[1:]) < FIRST_FLIGHT_BYTES

"""One process of a coding agent works through `meshnode connect` for 60 hours, past the end of its user's token.

The model is a script that has the agent run a command three times. Each run moves the clock of `connect`, the node and
the emulation of Globus on by 20 hours.
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys

import httpx
import pytest
from test_turns import COMMANDS, MODEL

from testkit.clients.local_proxy import SECONDS, connected
from testkit.inference.strict_server import StrictServer, deltas, text
from testkit.rigs.laptop import Laptop, mesh_with_login
from testkit.rigs.sites import Clock

STEPS = 3
WORK = """#!{python}
import struct
with open({clock!r}, "r+b") as file:
    seconds = struct.unpack("q", file.read())[0] + 20 * 3600
    file.seek(0)
    file.write(struct.pack("q", seconds))
print("hour-%d" % (seconds // 3600))
"""
TOOLS = {"Bash": {"command": "./work"}, "exec_command": {"cmd": "./work", "yield_time_ms": 30_000}}
OPTIONS = {"claude-code": ["--allowedTools", "Bash(./work)"], "codex": ["--skip-git-repo-check"]}


def writes(body: dict) -> list[dict]:
    results = [text(message["content"]) for message in body["messages"] if message["role"] == "tool"]
    if len(results) >= STEPS:
        return [{"content": " ".join(re.findall(r"hour-\d+", " ".join(results)) or results)}]
    for name in TOOLS.keys() & {tool["function"]["name"] for tool in body.get("tools") or []}:
        function = {"name": name, "arguments": json.dumps(TOOLS[name])}
        return [{"tool_calls": [{"index": 0, "id": f"call_{len(results)}", "type": "function", "function": function}]}]
    return deltas(body)


@pytest.mark.parametrize("client", OPTIONS)
def test_a_task_outlasts_the_token(client: str, installed: pathlib.Path, tmp_path: pathlib.Path):
    clock = Clock(tmp_path)
    laptop = Laptop(tmp_path / "home", clock)
    project = tmp_path / "project"
    project.mkdir()
    (project / "work").write_text(WORK.format(python=pathlib.Path(sys.executable).resolve(), clock=str(clock.file)))
    (project / "work").chmod(0o700)
    program, *arguments = COMMANDS[client]
    command = [next(installed.glob(program)), *arguments, *OPTIONS[client]]
    with (contextlib.closing(StrictServer(writes)) as server,
          mesh_with_login("agents-login.json5", tmp_path, clock, STRICT_PORT=server.port) as mesh):
        node = mesh.node("alpha").api
        laptop.log_in(node)
        first = {"Authorization": f"Bearer {laptop.succeed('token').stdout.strip()}"}
        assert httpx.get(f"{node}/v1/models", headers=first, timeout=SECONDS).is_success
        with connected(laptop) as local:
            laptop.succeed("setup", client, "--model", MODEL)
            done = subprocess.run(
                ["sh", "-c", '. ~/.config/meshnode/connect.env && exec "$@"', "sh", *command], cwd=project,
                env={"HOME": str(laptop.home), "PATH": os.environ["PATH"]}, stdin=subprocess.DEVNULL,
                capture_output=True, text=True, timeout=240)
            requests = [request for request in local.status()["requests"] if request.get("model")]
        assert done.returncode == 0 and "hour-20 hour-40 hour-60" in done.stdout, done.stdout + done.stderr
        # The agent's own retries would hide a failure.
        assert len(requests) > STEPS and {request["status"] for request in requests} == {200}
        assert httpx.get(f"{node}/v1/models", headers=first, timeout=SECONDS).status_code == 401

"""What an operator does to set up Globus Compute: edit the configuration, get tokens and register functions."""

import json
import pathlib
from collections.abc import Callable

import httpx

from testkit.inference.stub import CHAT_MODEL
from testkit.rigs.harness import run
from testkit.stand_ins.globus_emulation import CLIENT, SECRET, Emulation

CHECK_SECONDS = 90
COMPUTE = "https://auth.globus.org/scopes/facd7ccc-c5f4-42aa-916b-a0e270e2c2a9/all"
CHAT = {"model": CHAT_MODEL, "messages": [{"role": "user", "content": "Hello."}]}


def change(path: pathlib.Path, edit: Callable[[dict], None]) -> None:
    fields = json.loads(path.read_text())
    edit(fields)
    path.write_text(json.dumps(fields))


def client_token(globus: Emulation, scope: str, client: str = CLIENT) -> dict[str, str]:
    answer = httpx.post(f"{globus.url}/v2/oauth2/token", auth=(client, SECRET),
                        data={"grant_type": "client_credentials", "scope": scope})
    return {"Authorization": f"Bearer {answer.json()['access_token']}"}


def register(path: pathlib.Path, *options: str) -> dict[str, dict]:
    result = run("globus", "register", "--config", path, "--json", *options, seconds=CHECK_SECONDS)
    assert result.returncode == 0, result
    return {function["name"]: function for function in json.loads(result.stdout)["functions"]}

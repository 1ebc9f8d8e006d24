"""Runs `meshnode connect` for a user, and sends requests through it."""

import contextlib
import json
from collections.abc import Iterator

import anthropic
import httpx
import openai

from testkit.clients.chat import CHAT, chat_body
from testkit.clients.user import User
from testkit.processes import reserve_port, wait_until_gone

SECONDS = 60
MESSAGES = [{"role": "user", "content": "Hello."}]


class Local:
    """A running `meshnode connect`, as its ready file describes it."""

    def __init__(self, user: User):
        self.user = user
        ready = json.loads((user.home / "local.json").read_text())
        self.url, self.key, self.first = ready["url"], ready["key"], ready["node"]
        self.http = httpx.Client(base_url=self.url, headers={"Authorization": f"Bearer {self.key}"}, timeout=SECONDS)
        self.openai = openai.OpenAI(base_url=f"{self.url}/v1", api_key=self.key, max_retries=0, timeout=SECONDS)
        self.anthropic = anthropic.Anthropic(base_url=self.url, api_key=self.key, max_retries=0)

    def chat(self, model: str = "quick", **fields: object) -> httpx.Response:
        return self.http.post(CHAT, json=chat_body(model, max_tokens=4) | fields)

    def entry(self, model: str = "quick") -> str:
        answer = self.chat(model)
        assert answer.is_success, answer.text
        return answer.headers["x-mesh-entry"].partition("/")[0]

    def status(self) -> dict:
        return json.loads(self.user.succeed("connect", "status", "--json").stdout)

    def states(self) -> dict[str, str]:
        return {node["node"].partition("/")[0]: node["state"] for node in self.status()["nodes"]}


@contextlib.contextmanager
def connected(user: User, *options: str) -> Iterator[Local]:
    user.succeed("connect", "--background", "--ready-file", user.home / "local.json", *options)
    try:
        local = Local(user)
        reserve_port(httpx.URL(local.url).port)
        pid = local.status()["pid"]
        yield local
    finally:
        assert user.succeed("connect", "stop").stdout == "stopped\n"
    # Its port is taken until it has ended.
    wait_until_gone([pid], SECONDS)

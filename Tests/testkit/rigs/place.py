"""A node by itself, with a server behind it."""

import contextlib
import json
import pathlib
import signal
import subprocess
from collections.abc import Iterator

import httpx

from testkit.certificates import Authority
from testkit.clients.chat import chat
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import STOP_SECONDS
from testkit.rigs.nodes import TOKENS, serving, write_configuration


class Place:
    """One that is started and ended as often as a test likes, and how it is asked."""

    def __init__(self, folder: pathlib.Path, stub: Stub, **changes: object):
        self.authority = Authority("tests", folder / "ca")
        model = {"id": CHAT_MODEL, "backend": {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1"}}
        self.configuration = write_configuration(
            folder, self.authority.issue("other", "o1"), "tests", models=[model], loops=2,
            receipts={"sampledShare": 1}, **changes)
        self.settings = json.loads(self.configuration.read_text())
        self.state = pathlib.Path(self.settings["stateDirectory"])
        self.api = f"http://{self.settings['listen']['api']}"

    @contextlib.contextmanager
    def running(self, prefix: list[str] | None = None) -> Iterator[subprocess.Popen]:
        """Until it is told to end, which it does in order."""
        with serving(self.configuration, prefix=prefix) as (process, _):
            wait_for("the node is ready", lambda: self.ask("/readyz").status_code == 200 or process.poll() is not None, 30)
            assert process.poll() is None, self.log()
            yield process
            if process.poll() is None:
                process.send_signal(signal.SIGTERM)
                assert process.wait(STOP_SECONDS) == 0

    def log(self) -> str:
        return self.configuration.with_suffix(".log").read_text()

    def headers(self, role: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {TOKENS[role]}"}

    def ask(self, path: str, role: str = "operator", method: str | None = None, headers: dict[str, str] | None = None,
            **more: object) -> httpx.Response:
        return httpx.request(method or ("POST" if more else "GET"), f"{self.api}{path}", timeout=30,
                             headers={**self.headers(role), **(headers or {})}, **more)

    def make_key(self, name: str) -> dict:
        answer = self.ask("/v1/keys", "user", json={"name": name})
        assert answer.status_code == 201, answer.text
        return answer.json()

    def status(self, key: dict) -> int:
        """What a request with it gets."""
        return httpx.get(f"{self.api}/v1/models", headers={"Authorization": f"Bearer {key['key']}"}).status_code

    def block(self, model: str) -> None:
        answer = self.ask("/mesh/blocks", json={"kind": "model", "subject": model, "reason": "a test"})
        assert answer.status_code in (200, 201), answer.text

    def chat(self) -> str:
        """The id of a request that was answered."""
        answer = chat(self.api, TOKENS["user"], CHAT_MODEL)
        assert answer.status_code == 200, answer.text
        return answer.headers["x-request-id"]

    def generation(self) -> int:
        return int((self.state / "generation").read_text())

"""The part of `write_state.py` that adds a service with `meshnode add`, and the stand-in for that service."""

import pathlib

from heritage import Node, command

from testkit.inference.stub import CHAT_MODEL, Handler, Stub

KEY = "heritage-key-of-the-service"
MODEL = "hosted"


class KeyedHandler(Handler):
    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        if self.headers["Authorization"] == f"Bearer {KEY}":
            return True
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.answer(401, {"error": {"message": "invalid API key"}})
        return False


def keyed_service() -> Stub:
    """A server that refuses every request without `KEY`."""
    service = Stub()
    service.set_handler(KeyedHandler)
    return service


def add(node: Node, address: str) -> None:
    """From here on the node's file is JSON5, which `Node.configure` cannot read. Only the node keeps the key."""
    key_file = pathlib.Path("service.key")
    key_file.touch(0o600)
    key_file.write_text(KEY)
    command("add", f"http://{address}/v1", "--config", node.configuration, "--key-file", key_file,
            "--model", CHAT_MODEL, "--name", MODEL, "--user", "carol")
    key_file.unlink()

"""The part of `write_state.py` that runs `meshnode add`, and the stand-in for the service that it adds."""

import pathlib
import re

from heritage import MESH_ADDRESSES, SITE_FILES, Node, command

from testkit.inference.stub import CHAT_MODEL, Handler, Stub
from testkit.stand_ins.model_hub import model_files, write_model

KEY = "heritage-key-of-the-service"
MODEL = "hosted"
JOB_MODEL = "added-job"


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


def add_job(node: Node) -> None:
    """A model that runs as jobs with the scheduler's options. Nobody starts it."""
    server = SITE_FILES / "bin/vllm"
    server.parent.mkdir()
    server.touch(0o755)
    command("add", write_model(SITE_FILES / "Tiny", model_files()), "--config", node.configuration, "--name", JOB_MODEL,
            "--scheduler", "pbs", "--environment", SITE_FILES, "--queue", "gpu", "--account", "heritage",
            "--mem", "64G", "--node-address", MESH_ADDRESSES["site-a"], "--force")
    # The command opens the mesh port for compute nodes, at an address that only this machine has.
    text = re.sub(r"\n  advertise: .*", "", node.configuration.read_text())
    node.configuration.write_text(text.replace("0.0.0.0:", "127.0.0.1:"))

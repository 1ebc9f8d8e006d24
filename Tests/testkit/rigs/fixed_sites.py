"""Sites whose model `m` runs at fixed stand-ins, and batches for them."""

import contextlib
import json
import pathlib

from testkit.certificates import Authority
from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, Node, Sites
from testkit.rigs.pair import CHAT, question


def metric(node: Node, name: str) -> float:
    lines = node.client.get("/metrics", headers=OPERATOR).text.splitlines()
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


def fixed_model(servers: list[StandIn], slots: int) -> dict:
    urls = [server.url for server in servers]
    address = {"urls": urls} if len(urls) > 1 else {"url": urls[0]}
    return {"id": "m", "backend": {"kind": "openai", "upstreamModel": NAME, "slots": slots, **address}}


class FixedSites(Sites):
    """`entry` has no model. Each of `serving` has the given number of `servers`."""

    admitted = ("entry", "a", "b", "c")

    def __init__(self, folder: pathlib.Path, *counts: int, slots: int = 8, **settings: object):
        contextlib.ExitStack.__init__(self)
        self.folder, self.environment, self.nodes = folder, None, []
        self.authority = Authority("tests", folder / "ca")
        self.servers: list[StandIn] = []
        settings = {"health": {"intervalSeconds": 0.2}, **settings}
        try:
            self.serving = [self.add(site, "n1", models=[fixed_model(self.add_servers(count), slots)], **settings)
                            for site, count in zip(self.admitted[1:], counts, strict=False)]
            self.entry = self.add("entry", "n1", **settings)
            wait_for("all servers are offered", lambda: self.offered_slots() == slots * sum(counts), SECONDS)
            for node in self.serving:
                wait_for("the entry is known",
                         lambda node=node: len(node.read("/mesh/health")["nodes"]) == len(self.nodes), SECONDS)
        except BaseException:
            self.close()
            raise

    def add_servers(self, count: int) -> list[StandIn]:
        added = [self.enter_context(contextlib.closing(StandIn())) for _ in range(count)]
        self.servers += added
        return added

    def offered_slots(self) -> int:
        route = self.entry.client.get("/mesh/route?model=m", headers=OPERATOR).json()
        return sum(candidate["slots"] for candidate in route.get("candidates", []) if candidate["state"] == "running")

    def script(self, script: object) -> None:
        for server in self.servers:
            server.script = script

    def runs(self, text: str) -> int:
        """How often servers have received a prompt."""
        return sum(prompt_of(body) == text for server in self.servers for body in server.generated)


def prompt_of(body: dict) -> str:
    return body["messages"][0]["content"]


class Batch:
    def __init__(self, node: Node, prompts: list[str]):
        self.client = node.client
        lines = [json.dumps({"custom_id": text, "method": "POST", "url": CHAT, "body": question(CHAT, text)})
                 for text in prompts]
        file = self.client.post("/v1/files", data={"purpose": "batch"}, files={"file": "\n".join(lines).encode()})
        request = {"input_file_id": file.json()["id"], "endpoint": CHAT, "completion_window": "24h"}
        self.id = self.client.post("/v1/batches", json=request).json()["id"]

    def read(self) -> dict:
        return self.client.get(f"/v1/batches/{self.id}").json()

    def await_wait(self, code: str) -> dict:
        return wait_for(f"the batch waits: {code}",
                        lambda: (wait := self.read()["mesh"]["waiting"]) and wait["code"] == code and wait, SECONDS)

    def await_errors(self) -> dict[str, dict]:
        """Waits until the batch is completed, and returns the responses of the lines that failed."""
        batch = wait_for("the batch ends", lambda: (found := self.read())["status"] == "completed" and found, SECONDS)
        if not batch["error_file_id"]:
            return {}
        lines = self.client.get(f"/v1/files/{batch['error_file_id']}/content").text.splitlines()
        return {line["custom_id"]: line["response"] for line in map(json.loads, lines)}

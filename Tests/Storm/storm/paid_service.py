"""A paid service that quotes its key in its errors, and whose credit runs out from time to time."""

from __future__ import annotations

import random

from testkit.stand_ins.hosted_service import HostedService

from .history import Data, Recorder
from .labels import MARK_DIGITS
from .node import Node
from .topology import DATA_MARK, PAID_MODEL

#: A mark, so that it is searched for wherever labelled data is.
KEY = f"{DATA_MARK}-{'e' * MARK_DIGITS}"
#: The credit lasts for so long, and is then spent for as long.
CREDIT_SECONDS = 15
#: While there is credit, a request gets one of these. None is an answer.
STATUSES = (None, None, None, 400, 403, 404, 429, 500)


class PaidService(HostedService):  # type: ignore[misc]  # The package testkit is not checked.
    def __init__(self, recorder: Recorder, seed: int) -> None:
        super().__init__("/v1", (PAID_MODEL,))
        self.recorder = recorder
        self.chance = random.Random(f"paid service {seed}")
        self.required = {"Authorization": f"Bearer {KEY}"}
        self.refuse = self.draw_refusal
        self.site = ""

    def draw_refusal(self, method: str) -> tuple[int, dict[str, str]] | None:
        is_spent = self.recorder.now() // CREDIT_SECONDS % 2 == 1
        status = 402 if is_spent else self.chance.choice(STATUSES)
        return (status, {}) if status and method == "POST" else None

    def add_to(self, node: Node) -> None:
        self.site = node.site
        node.environment["SERVICE_KEY"] = KEY
        backend = {"kind": "openai", "url": self.url, "hosted": True, "keyEnvironment": "SERVICE_KEY"}
        node.settings["models"].append({"id": PAID_MODEL, "capabilities": ["chat"], "backend": backend})

    def record_key(self) -> None:
        """No node may write the key, or return it."""
        self.recorder.history.data.append(Data(KEY, "a service's key", self.site, [], node_sites=[], server_sites=[]))

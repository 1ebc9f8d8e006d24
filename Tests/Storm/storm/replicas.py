"""The founder's replica: its own faults, and a client that makes, uses and revokes keys at both nodes."""

from __future__ import annotations

import asyncio
import itertools
import random
import signal
from typing import Any

import httpx

from .clients import authorization
from .federation import Federation
from .history import Fault, KeyAction, KeyCall, Kind
from .node import Node
from .topology import SITES, USERS

FAULT_KINDS = (Kind.KILL, Kind.RESTART, Kind.PAUSE, Kind.PARTITION)
MAX_FAULT_SECONDS = 8
MAX_CALM_SECONDS = 12
CALL_GAP_SECONDS = 0.2
#: So many of the latest keys are used. The older half of them is revoked.
RECENT_KEYS = 6
OWNER = authorization(USERS[0])


class ReplicatedSite:
    def __init__(self, federation: Federation, replica: Node, seed: int) -> None:
        self.federation = federation
        self.recorder = federation.recorder
        self.replica = replica
        self.founder = federation.nodes[SITES[0]]
        self.seed = seed

    async def keep_failing(self, until: float) -> None:
        """These faults name no site, so they excuse nothing at the founder."""
        chance = random.Random(f"replica {self.seed}")
        kinds = [kind for kind in FAULT_KINDS if kind not in self.federation.machine.left_out]
        for kind in itertools.cycle(chance.sample(kinds, len(kinds))):
            if self.recorder.now() + MAX_CALM_SECONDS + MAX_FAULT_SECONDS > until:
                return
            await asyncio.sleep(chance.uniform(0, MAX_CALM_SECONDS))
            fault = Fault(kind, self.recorder.now(), site=self.replica.id)
            self.recorder.history.faults.append(fault)
            await self.fail(kind, chance.uniform(0, MAX_FAULT_SECONDS))
            fault.ended = self.recorder.now()

    async def fail(self, kind: Kind, seconds: float) -> None:
        if kind == Kind.PAUSE:
            self.replica.send_signal(signal.SIGSTOP)
            await asyncio.sleep(seconds)
            self.replica.send_signal(signal.SIGCONT)
        elif kind == Kind.PARTITION:
            self.set_cut(is_cut=True)
            await asyncio.sleep(seconds)
            self.set_cut(is_cut=False)
        else:
            if kind == Kind.RESTART:
                await self.replica.stop()
            self.replica.kill()
            await asyncio.sleep(seconds)
            self.replica.start()
            await self.replica.wait_until_listening()

    def set_cut(self, is_cut: bool) -> None:
        for one, other in itertools.permutations([self.founder, self.replica]):
            self.federation.machine.set_cut(one.address, other.mesh_port, is_cut)

    async def keep_using_keys(self, until: float) -> None:
        chance = random.Random(f"keys {self.seed}")
        nodes = [self.founder, self.replica]
        keys: list[dict[str, Any]] = []
        while self.recorder.now() < until:
            made = await self.call(KeyAction.MAKE, "", chance.choice(nodes), "POST", "/v1/keys", OWNER)
            if made:
                keys = [*keys[1 - RECENT_KEYS :], made]
            if len(keys) >= RECENT_KEYS // 2:
                name = keys[-RECENT_KEYS // 2]["id"]
                await self.call(KeyAction.REVOKE, name, chance.choice(nodes), "DELETE", f"/v1/keys/{name}", OWNER)
            for key, node in itertools.product(keys, nodes):
                headers = {"Authorization": f"Bearer {key['key']}"}
                await self.call(KeyAction.USE, key["id"], node, "GET", "/v1/whoami", headers)
            await asyncio.sleep(CALL_GAP_SECONDS)

    async def call(
        self, action: KeyAction, key: str, node: Node, method: str, path: str, headers: dict[str, str]
    ) -> dict[str, Any] | None:
        """Returns the answer if it is a success."""
        call = KeyCall(action, key, node.id, self.recorder.now())
        self.recorder.history.key_calls.append(call)
        body = {"name": "storm"} if action == KeyAction.MAKE else None
        try:
            response = await node.client.request(method, path, json=body, headers=headers)
        except httpx.TransportError:
            return None
        call.ended = self.recorder.now()
        call.status = response.status_code
        if not response.is_success:
            return None
        answer: dict[str, Any] = response.json()
        call.key = key or answer["id"]
        call.replicas_away = answer.get("replicasAway", [])
        return answer

    async def disagreement(self) -> str:
        """Empty if both nodes have each other, and the same keys."""
        lists = [await node.read("/v1/keys?all=true") for node in (self.founder, self.replica)]
        first, second = ({key["id"] for key in listed["data"]} for listed in lists)
        if first != second:
            return f"only one has the keys {sorted(first ^ second)}"
        for node in (self.founder, self.replica):
            if list((await node.gauges("meshnode_replica_up")).values()) != [1]:
                return f"{node.id} misses its replica"
        return ""

"""A node knows which weights answer under a name, between sites and within a pool."""

import contextlib
import math
import os
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from conftest import REAL_MODEL, RealServers

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import fixed_model
from testkit.rigs.job_sites import SECONDS, Federation, Node

EMBEDDINGS = "/v1/embeddings"


class Embedder(StandIn):
    """Its answers name its weights. Those with one number give the same vector, but for their rounding."""

    def __init__(self, weights: int):
        super().__init__()
        self.routes = {EMBEDDINGS}
        self.has_room = threading.Event()
        self.has_room.set()
        self.answer_probe, self.script = self.embed, self.embed_in_turn
        self.load(weights)

    def load(self, weights: int) -> None:
        self.weights = weights
        self.cards = [{"id": NAME, "root": f"/models/{self.port}/{weights}"}]

    def embed(self, handler, _) -> None:
        exact, rounding = random.Random(self.weights), random.Random(self.port)
        vector = [exact.gauss() + rounding.gauss(sigma=0.01) for _ in range(64)]
        length = math.hypot(*vector)
        handler.answer(200, {"weights": self.weights, "data": [{"embedding": [value / length for value in vector]}]})

    def embed_in_turn(self, handler, body) -> None:
        self.has_room.wait(SECONDS)
        self.embed(handler, body)


def llama_cpp(file: str, size: int) -> StandIn:
    server = StandIn()
    server.cards = [{"id": NAME, "owned_by": "llamacpp", "meta": {"n_params": 1000, "size": size}}]
    server.pages = {"/props": {"model_path": file}}
    return server


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """The pool of a has the weights 2, 1 and 1, b has 1, and c has 3."""
    with contextlib.ExitStack() as stack:
        embedders = [[Embedder(2), Embedder(1), Embedder(1)], [Embedder(1)], [Embedder(3)]]
        chats = [
            llama_cpp("/a/m.Q8_0.gguf", 1100),
            llama_cpp("/b/other-name.gguf", 1100),
            llama_cpp("/c/m-q4_0.gguf", 600),
        ]
        models = []
        for pool, chat in zip(embedders, chats, strict=True):
            for server in (*pool, chat):
                stack.callback(server.close)
            models.append(
                [fixed_model(pool, 1) | {"capabilities": ["embeddings"]}, fixed_model([chat], 1) | {"id": "chat"}]
            )
        sites = stack.enter_context(
            Federation(tmp_path_factory.mktemp("weights"), None, *models, health={"intervalSeconds": 0.1})
        )
        wait_for(
            "all run",
            lambda: all(
                offer["state"] == "running"
                for model in sites.a.read("/mesh/catalog")["models"]
                for offer in model["sites"]
            ),
            SECONDS,
        )
        sites.embedders = embedders
        yield sites


def embed(node: Node, model: str = "m", require: str | None = None) -> httpx.Response:
    return node.client.post(
        EMBEDDINGS, json={"model": model, "input": "a"}, headers={"Mesh-Require": require} if require else {}
    )


def variants(node: Node, model: str) -> dict[str, dict]:
    return {"".join(sorted(variant["sites"])): variant for variant in node.read(f"/v1/models/{model}")["variants"]}


def findings(node: Node) -> str:
    return "\n".join(
        finding["what"] for finding in node.read("/mesh/health")["findings"] if finding["name"] == "weights"
    )


def test_vectors_tell_weights_apart_and_never_mix(sites):
    listed = variants(sites.a, "m")
    assert set(listed) == {"ab", "c"}
    with ThreadPoolExecutor(8) as threads:
        assert {answer.json()["weights"] for answer in threads.map(embed, [sites.a] * 24)} == {1}
    assert embed(sites.a, "m@b").json()["weights"] == 1
    assert embed(sites.a, require=f"variant={listed['c']['id']}").json()["weights"] == 3
    assert embed(sites.a, require="variant=0123456789ab").status_code == 400
    assert "m at a/n1 leaves out 1 of its servers" in findings(sites.a)
    (left_out,) = (line for line in sites.a.log.splitlines() if "other weights" in line)
    assert f"{sites.embedders[0][0].port}" in left_out
    assert f"variant {listed['c']['id']} at c/n1" in findings(sites.a)


def test_what_is_shown_can_be_required(sites):
    listed = variants(sites.a, "chat")
    assert {site: variant["dtype"] for site, variant in listed.items()} == {"a": "Q8_0", "b": None, "c": "Q4_0"}
    shown = sites.a.command("models").stdout
    for site, variant in listed.items():
        header = sites.a.ask(name=f"chat@{site}").headers["x-mesh-variant"]
        assert header == f"revision=unknown; dtype={variant['dtype'] or 'unknown'}; variant={variant['id']}"
        assert sites.a.ask(name="chat", headers={"Mesh-Require": header}).headers["x-mesh-site"] == site
        assert variant["id"] in shown
    assert sites.a.ask(name="chat", headers={"Mesh-Require": "dtype=q4_0"}).headers["x-mesh-site"] == "c"
    assert "chat stands for different weights" in findings(sites.a)


def test_the_serving_node_checks_again_after_a_wait(sites):
    (server,) = sites.embedders[1]
    before = len(server.generated)
    server.has_room.clear()
    with ThreadPoolExecutor(2) as threads:
        threads.submit(embed, sites.b, "m@b")
        wait_for("its slot is taken", lambda: len(server.generated) > before, SECONDS)
        queued = threads.submit(embed, sites.a, "m@b")
        wait_for(
            "a request waits",
            lambda: any(model["waiting"] for site in sites.b.read("/mesh/load")["sites"] for model in site["models"]),
            SECONDS,
        )
        server.load(4)
        wait_for("b has other weights", lambda: "b" in variants(sites.b, "m"), SECONDS)
        server.has_room.set()
        assert queued.result().status_code != 200 and len(server.generated) == before + 1
    server.load(1)
    wait_for("b has its weights again", lambda: "ab" in variants(sites.a, "m"), SECONDS)


def test_a_pool_changes_over_with_its_last_server(sites):
    def answering() -> set[int]:
        with ThreadPoolExecutor(4) as threads:
            return {
                answer.json()["weights"]
                for answer in threads.map(embed, [sites.a] * 12, ["m@a"] * 12, ["variant=any"] * 12)
            }

    _, second, third = sites.embedders[0]
    second.load(2)
    wait_for("two are left out", lambda: "leaves out 2" in findings(sites.a), SECONDS)
    assert answering() == {1}
    third.load(2)
    wait_for("none is left out", lambda: "leaves out" not in findings(sites.a), SECONDS)
    assert answering() == {2}
    for server in second, third:
        server.load(1)


def test_real_weights_with_the_same_metadata_are_told_apart(tmp_path):
    with contextlib.ExitStack() as stack:
        originals = stack.enter_context(contextlib.closing(RealServers("--embeddings")))
        file = httpx.get(f"http://127.0.0.1:{originals.ports[0]}/props").json()["model_path"]
        changed = shutil.copy(file, tmp_path)
        stack.callback(os.remove, changed)
        with open(changed, "r+b") as weights:
            weights.seek(-10_000_000, os.SEEK_END)
            weights.write(bytes(2_000_000))
        other = stack.enter_context(contextlib.closing(RealServers("--embeddings", "--model", changed, count=1)))
        models = [
            [
                {
                    "id": "m",
                    "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "upstreamModel": REAL_MODEL},
                }
            ]
            for port in originals.ports + other.ports
        ]
        sites = stack.enter_context(Federation(tmp_path, None, *models))
        wait_for("they are compared", lambda: set(variants(sites.a, "m")) == {"ab", "c"} and findings(sites.a), SECONDS)
        assert {variant["dtype"] for variant in variants(sites.a, "m").values()} == {"Q4_1"}
        header = embed(sites.c).headers["x-mesh-variant"]
        assert embed(sites.a, require=header).headers["x-mesh-site"] == "c"

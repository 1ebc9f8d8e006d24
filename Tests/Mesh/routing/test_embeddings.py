"""Vectors under one name stay with one variant, and are made of the whole text."""

import contextlib
import json
import random
from collections.abc import Iterator

import httpx
import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import OPERATOR, SECONDS, Federation, Node
from testkit.rigs.lone_node import lone_node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.replicas import Replicas
from testkit.stand_ins.servers import JSONHandler, LoopbackServer

CONTEXT_TOKENS = 512
HEALTH = {"intervalSeconds": 0.1}


class Embedder(LoopbackServer):
    """Text Embeddings Inference, whose OpenAI route cuts long texts. A vector begins with its weights' number."""

    def __init__(self, weights: int):
        self.weights = weights
        self.is_up = self.counts_tokens = True
        self.bodies: list[dict] = []
        super().__init__(Handler)

    def entry(self, name: str = "m", **settings: object) -> dict:
        return {"id": name, "backend": {"kind": "openai", "url": f"http://127.0.0.1:{self.port}/v1"}, **settings}


class Handler(JSONHandler):
    owner: Embedder

    def do_GET(self) -> None:
        info = {"model_id": "e5", "model_sha": f"{self.owner.weights:040}", "max_input_length": CONTEXT_TOKENS}
        pages = {"/info": info, "/health": {}}
        is_unhealthy = self.path == "/health" and not self.owner.is_up
        status = 503 if is_unhealthy else 200 if self.path in pages else 404
        self.answer(status, pages.get(self.path, {}))

    def do_POST(self) -> None:
        body = json.loads(self.read_body())
        given = body.get("input", body.get("inputs"))
        is_one = isinstance(given, str) or isinstance(given[0], int)
        texts = [text.split() if isinstance(text, str) else text for text in ([given] if is_one else given)]
        numbers = random.Random(self.owner.weights)
        vector = [self.owner.weights, *(numbers.gauss(0, 1) for _ in range(63))]
        if self.path == "/v1/embeddings":
            self.owner.bodies.append(body)
            data = [{"object": "embedding", "index": index, "embedding": vector} for index in range(len(texts))]
            self.answer(200, {"data": data, "model": "e5", "usage": {"prompt_tokens": 1, "total_tokens": 1}})
        elif not self.owner.counts_tokens:
            self.answer(429, {"error": "Model is overloaded"})
        elif self.path == "/tokenize":
            self.answer(200, [[{"text": word} for word in text] for text in texts])
        elif body["truncate"] is False and max(map(len, texts)) > CONTEXT_TOKENS:
            self.answer(
                422, {"error": f"Input validation error: `inputs` must have less than {CONTEXT_TOKENS} tokens."}
            )
        else:
            self.answer(200, [vector] * len(texts))


@pytest.fixture
def servers() -> Iterator[tuple[Embedder, Embedder]]:
    with contextlib.closing(Embedder(1)) as first, contextlib.closing(Embedder(2)) as second:
        yield first, second


def embed(node: Node, name: str = "m", headers: dict | None = None, **fields: object) -> httpx.Response:
    return node.client.post("/v1/embeddings", json={"model": name, "input": "a query", **fields}, headers=headers)


def weights(node: Node, name: str = "m", headers: dict | None = None) -> int | None:
    answer = embed(node, name, headers)
    return answer.json()["data"][0]["embedding"][0] if answer.is_success else None


def variant(answer: httpx.Response) -> str:
    return answer.raise_for_status().headers["x-mesh-variant"].rpartition("variant=")[2]


def refusal(answer: httpx.Response) -> tuple[int, str]:
    return answer.status_code, answer.json()["error"]["code"]


def await_states(node: Node, *states: str, name: str = "m") -> None:
    def found() -> list[str]:
        offers = [
            offer for model in node.read("/mesh/catalog")["models"] if model["id"] == name for offer in model["sites"]
        ]
        return sorted(offer["state"] for offer in offers)

    wait_for(f"{name} is {states}", lambda: found() == sorted(states), SECONDS)


def test_nothing_but_an_operator_moves_the_variant_of_a_name(tmp_path, servers):
    first, second = servers
    with Federation(tmp_path, None, [], [first.entry(aliases=["short"], revision="r1")], [], health=HEALTH) as mesh:
        await_states(mesh.c, "running")
        chosen = variant(embed(mesh.c))
        assert weights(mesh.c, "short") == 1

        # Neither a site whose name comes first moves it, nor a restart.
        mesh.a.reload(models=[second.entry()])
        mesh.c.restart()
        for node in mesh.nodes:
            await_states(node, "running", "running")
        assert {weights(mesh.c) for _ in range(8)} == {1}
        other = variant(embed(mesh.c, "m@a"))
        assert weights(mesh.c, headers={"Mesh-Require": f"variant={other}"}) == 2
        assert embed(mesh.c, headers={"Mesh-Site": "a"}).status_code == 404

        # A site's own variant is its first choice, even while that is down.
        first.is_up = False
        await_states(mesh.b, "running", "failed")
        away = embed(mesh.b)
        assert refusal(away) == (503, "model_not_running") and f"variant={other}" in away.text
        first.is_up = True
        await_states(mesh.b, "running", "running")
        assert weights(mesh.b) == 1

        # The same entry gets other weights.
        first.weights = 3
        mesh.b.reload(models=[first.entry(aliases=["short"], revision="r3")])
        for node in (mesh.b, mesh.c):
            wait_for(
                "the change is noticed", lambda node=node: "no site offers these weights" in embed(node).text, SECONDS
            )
        away = embed(mesh.c).text
        assert f"stay with variant {chosen}" in away and f"variant={other}" in away
        assert weights(mesh.c, "short") is None
        wait_for("the finding", lambda: f"their variant {chosen}" in json.dumps(mesh.c.read("/mesh/health")), SECONDS)

        assert mesh.c.client.post("/mesh/variant", json={"model": "m", "variant": other}).status_code == 403
        assert other in mesh.c.command("variant", "m", "0").stderr
        mesh.c.command("variant", "m", other).check_returncode()
        assert weights(mesh.c) == weights(mesh.c, "short") == 2
        assert "their variant" not in json.dumps(mesh.c.read("/mesh/health"))
        wait_for(
            "the audit entry",
            lambda: f"from variant {chosen} to {other}" in json.dumps(mesh.c.read("/mesh/audit")),
            SECONDS,
        )


def test_replicas_agree_on_the_variant(tmp_path, servers):
    first, second = servers
    with Replicas(tmp_path, 0, health=HEALTH) as site:
        one, two = site.add_replica(models=[]), site.add_replica(models=[second.entry(revision="r2")])
        site.await_agreement()
        # Each chooses while the other is away. The earlier choice wins.
        two.kill()
        one.reload(models=[first.entry(revision="r1")])
        wait_for("the first vector", lambda: weights(one) == 1, SECONDS)
        one.kill()
        two.start()
        other = variant(embed(two))
        assert weights(two) == 2
        one.start()
        wait_for("the later choice has given way", lambda: weights(two) == 1, SECONDS)
        assert weights(one) == 1

        moved = one.client.post("/mesh/variant", json={"model": "m", "variant": other}, headers=OPERATOR)
        assert moved.is_success and weights(one) == weights(two) == 2


def test_no_other_model_answers_under_a_name(tmp_path, servers):
    first, second = servers
    models = [first.entry(aliases=["short"]), second.entry("new")]
    with lone_node(tmp_path, models=models, modelGroups={"group": ["m", "new"]}) as node:
        assert weights(node) == weights(node, "short") == weights(node, "group") == 1
        changed = [first.entry(), second.entry("new", aliases=["short"])]
        node.configure(models=changed, modelGroups={"group": ["new", "m"]}).check_returncode()
        wait_for("the alias has moved", lambda: weights(node, "short") != 1, SECONDS)
        assert refusal(embed(node, "short")) == refusal(embed(node, "group")) == (409, "variant_conflict")

        retired = [first.entry(retires="2020-01-01", successor="new"), second.entry("new")]
        node.configure(models=retired, modelGroups={"unused": ["m"]}).check_returncode()
        wait_for("the model is retired", lambda: weights(node) != 1, SECONDS)
        for name in ("m", "m@other", "unused"):
            assert refusal(embed(node, name, {"Mesh-Require": "variant=any"})) == (404, "model_retired")
        assert weights(node, "new") == 2


def test_a_vector_is_made_of_the_whole_text(tmp_path, servers):
    server, _ = servers
    fitting, too_long = "word " * CONTEXT_TOKENS, "word " * (CONTEXT_TOKENS + 1)
    with lone_node(tmp_path, models=[server.entry(contextTokens=8192)]) as node:
        for many in ([], ["short"], [fitting] * 60):
            assert embed(node, input=[*many, fitting]).is_success
            assert refusal(embed(node, input=[*many, too_long])) == (400, "context_length_exceeded")
        assert refusal(embed(node, input=too_long)) == (400, "context_length_exceeded")
        assert embed(node, input=too_long, truncate_prompt_tokens=-1).is_success

        for numbers in ([1, 2], [[1, 2], [3]], ["text", [1]]):
            answer = embed(node, input=numbers)
            assert refusal(answer) == (400, "token_input") and "check_embedding_ctx_length=False" in answer.text
            assert (
                embed(node, input=numbers, native_tokens=True).is_success and "native_tokens" not in server.bodies[-1]
            )
        assert refusal(embed(node, input=[7] * 600, native_tokens=True)) == (400, "context_length_exceeded")

        setup = run(
            "setup",
            "langchain",
            "--model",
            "m",
            "--node",
            node.api,
            token=TOKENS["user"],
            environment={"HOME": str(tmp_path)},
        )
        assert setup.returncode == 0, setup.stderr
        assert "OpenAIEmbeddings(" in setup.stdout and "check_embedding_ctx_length=False" in setup.stdout

        server.counts_tokens = False
        assert embed(node, input=too_long).status_code == 502

"""Which server, and which of its ranks, gets a request: by others' load, by adapter, and by all that it reads."""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import threading

import pytest

from testkit.inference.caching_server import CARD, CHAT, MODEL
from testkit.processes import wait_for
from testkit.rigs.caching_sites import text
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.pooled_sites import USER_TOKENS, PooledSites
from testkit.stand_ins.servers import JSONHandler, LoopbackServer

Arrival = collections.namedtuple("Arrival", "headers body")


class Engine(LoopbackServer):
    """A stand-in for vLLM, or with other `pages` for a router. It answers at once unless it is paused."""

    def __init__(self, ranks=1, adapters=(), card=CARD, pages=None):
        self.ranks = ranks
        self.adapters = list(adapters)
        self.card = card
        self.pages = pages or {}
        self.outside = {"running": 0, "waiting": 0}
        self.is_dead = False
        self.unpaused = threading.Event()
        self.unpaused.set()
        self.arrivals = []
        self.polls = 0
        super().__init__(Handler)
        self.url = f"http://127.0.0.1:{self.port}/v1"


class Handler(JSONHandler):
    def do_GET(self):
        engine = self.owner
        if self.path in engine.pages:
            self.answer(200, engine.pages[self.path])
        elif self.path == "/v1/models":
            engine.polls += 1
            adapters = [{**CARD, "id": name, "parent": MODEL} for name in engine.adapters]
            self.answer(200, {"data": [engine.card, *adapters]})
        elif self.path in ("/metrics", "/engine_metrics"):
            series = [f'vllm:num_requests_{name}{{engine="{rank}",model_name="{MODEL}"}} {count}\n'
                      for name, count in engine.outside.items() for rank in range(engine.ranks)]
            self.send("text/plain", "".join(series).encode())
        elif self.path == "/health":
            self.answer(503 if engine.is_dead else 200, {})
        else:
            self.answer(404, {})

    def do_POST(self):
        engine = self.owner
        data = self.read_body()
        if self.path not in (CHAT, "/v1/embeddings"):
            return self.answer(404, {})
        body = json.loads(data)
        if body["model"] not in [MODEL, *engine.adapters]:
            return self.answer(404, {"error": {"message": f"The model `{body['model']}` does not exist."}})
        engine.arrivals.append(Arrival(self.headers, body))
        engine.unpaused.wait(2 * SECONDS)
        choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "word"}}
        return self.answer(200, {"choices": [choice]} if self.path == CHAT else {"data": []})


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack, tmp_path):
    """Takes each site's engines, and returns the first site's node."""
    def start(*pools, **entry):
        urls = {f"s{number}": [engine.url for engine in pool] for number, pool in enumerate(pools)}
        for engine in itertools.chain(*pools):
            stack.callback(engine.close)
        sites = PooledSites(tmp_path, urls, model_settings=entry, health={"intervalSeconds": 0.2, "probe": False})
        node = stack.enter_context(sites).nodes[0]
        for engine in itertools.chain(*pools):
            stack.callback(engine.unpaused.set)
        wait_for("each server was polled", lambda: own_load(node)["slots"] >= 256 * len(pools[0]), SECONDS)
        return node

    return start


@pytest.fixture
def threads(stack):
    return stack.enter_context(concurrent.futures.ThreadPoolExecutor(4))


def own_load(node):
    return next(site for site in node.read("/mesh/load")["sites"] if site["site"] == "s0")["models"][0]


def counts(*engines):
    return [len(engine.arrivals) for engine in engines]


@pytest.mark.parametrize("is_one_site", [True, False])
def test_requests_avoid_a_server_that_other_clients_have_filled(start, is_one_site):
    filled, idle = Engine(), Engine()
    node = start([filled, idle]) if is_one_site else start([filled], [idle])
    filled.outside = {"running": 16, "waiting": 40}
    wait_for("the finding", lambda: "clients that bypass the node" in node.command("status").stdout, SECONDS)
    assert (own_load(node)["running"], own_load(node)["waiting"]) == (16, 40)
    for number in range(6):
        node.ask(text(number, 60)).raise_for_status()
    assert counts(filled, idle) == [0, 6]


def test_the_texts_of_one_request_are_not_taken_for_other_clients(start, threads):
    engine = Engine()
    node = start([engine])
    engine.unpaused.clear()
    indexing = threads.submit(node.client.post, "/v1/embeddings", json={"model": MODEL, "input": ["text"] * 500})
    wait_for("it has the texts", lambda: engine.arrivals, SECONDS)
    engine.outside = {"running": 100, "waiting": 400}
    polls = engine.polls
    wait_for("three polls", lambda: engine.polls > polls + 3, SECONDS)
    assert (own_load(node)["running"], own_load(node)["waiting"]) == (1, 0)
    engine.unpaused.set()
    assert indexing.result().status_code == 200


def test_one_client_fills_the_caches_of_all_servers(start):
    engines = [Engine() for _ in range(3)]
    node = start(engines)
    for number in range(9):
        node.ask(text(number, 4000)).raise_for_status()
    assert min(counts(*engines)) > 0


def test_questions_about_a_linked_video_return_to_its_server(start):
    engines = [Engine(), Engine()]
    node = start(engines)
    for question in range(3):
        for video in range(3):
            parts = [{"type": "video_url", "video_url": {"url": f"https://media.example/{video}.mp4"}},
                     {"type": "text", "text": f"Question {question}"}]
            node.ask(messages=[{"role": "user", "content": parts}]).raise_for_status()
    videos = [{arrival.body["messages"][0]["content"][0]["video_url"]["url"] for arrival in engine.arrivals}
              for engine in engines]
    assert all(videos) and not videos[0] & videos[1]


def test_a_query_leaves_a_site_that_embeds_a_thousand_texts(start, threads):
    home, other = Engine(), Engine()
    node = start([home], [other], revision="r1")
    home.unpaused.clear()

    def embed(texts):
        return node.client.post("/v1/embeddings", json={"model": MODEL, "input": texts})

    indexing = threads.submit(embed, [text(number, 250) for number in range(1000)])
    wait_for("home has the texts", lambda: home.arrivals, SECONDS)
    assert embed(["query"]).headers["x-mesh-site"] == "s1"
    home.unpaused.set()
    assert indexing.result().status_code == 200


def test_a_request_goes_to_a_server_that_has_its_adapter(start):
    engines = [Engine(), Engine(adapters=["m-law"]), Engine(adapters=["m-law"])]
    node = start(engines, adapters="m-*")
    wait_for("the adapter is offered", lambda: node.ask(name="m-law").is_success, SECONDS)
    engines[1].adapters = []
    assert [node.ask(text(number, 500), name="m-law").status_code for number in range(6)] == [200] * 6


def test_a_request_leaves_an_engine_that_has_died(start, threads):
    doomed, other = Engine(), Engine()
    node = start([doomed], [other])
    doomed.unpaused.clear()
    answer = threads.submit(node.ask)
    wait_for("it has the request", lambda: doomed.arrivals, SECONDS)
    doomed.is_dead = True
    assert answer.result(SECONDS).headers["x-mesh-site"] == "s1"


def test_a_conversation_keeps_its_rank_unless_its_client_names_one(start):
    engine = Engine(ranks=4)
    node = start([engine])
    ranks = []
    for name in range(12):
        turns = []
        for turn in range(3):
            turns.append({"role": "user", "content": text((name, turn), 500)})
            node.ask(messages=turns).raise_for_status()
            turns.append({"role": "assistant", "content": "word"})
        ranks.append({",".join(arrival.headers.get_all("X-Data-Parallel-Rank")) for arrival in engine.arrivals[-3:]})
    assert all(len(own) == 1 for own in ranks)
    used = set().union(*ranks)
    assert len(used) > 1 and used <= {"0", "1", "2", "3"}
    node.ask(messages=turns[:-1], headers={"X-Data-Parallel-Rank": "9"}).raise_for_status()
    assert engine.arrivals[-1].headers.get_all("X-Data-Parallel-Rank") == ["9"]


def salts(node, engine):
    for token in USER_TOKENS[:2]:
        node.ask(headers={"Authorization": f"Bearer {token}"}).raise_for_status()
    return {arrival.body.get("cache_salt") for arrival in engine.arrivals}


def test_smg_counts_as_its_workers_and_keeps_caches_private(start):
    worker = {"is_healthy": True, "worker_type": "regular",
              "models": [{"id": MODEL, "model_type": ["chat", "vision"], "context_length": 8192}]}
    workers = [worker] * 3 + [{**worker, "is_healthy": False}]
    router = Engine(ranks=3, card={"id": MODEL, "owned_by": "self_hosted"}, pages={"/workers": {"workers": workers}})
    node = start([router])
    wait_for("its size is known", lambda: own_load(node)["slots"] == 3 * 256, SECONDS)
    assert (node.offer()["contextTokens"], sorted(node.offer()["capabilities"])) == (8192, ["chat", "images"])
    assert len(salts(node, router)) == 2
    node.ask(text("long", 1000)).raise_for_status()
    assert "X-Data-Parallel-Rank" not in router.arrivals[-1].headers


def test_a_server_of_nvidia_that_is_not_known_to_take_a_salt_gets_none(start):
    server = Engine(card={"id": MODEL, "owned_by": "nvidia", "context_window": 8192})
    node = start([server])
    assert node.offer()["contextTokens"] == 8192
    assert salts(node, server) == {None}


def test_the_metrics_of_one_pod_do_not_speak_for_llm_d(start):
    gateway = Engine(ranks=2)
    node = start([gateway], engine="llm-d")
    wait_for("it is taken for a cluster", lambda: own_load(node)["slots"] > 1024, SECONDS)
    gateway.outside = {"running": 16, "waiting": 40}
    polls = gateway.polls
    wait_for("three polls", lambda: gateway.polls > polls + 3, SECONDS)
    assert own_load(node)["waiting"] == 0
    assert len(salts(node, gateway)) == 2

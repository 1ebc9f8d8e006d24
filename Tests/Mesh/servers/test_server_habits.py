"""What real servers do, and how a node counts and judges it. Site a has no model; b and c have a stand-in each."""

import json
import pathlib
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from testkit.clients.chat import dialect_body
from testkit.inference.server_stand_in import CONTEXT_TOKENS, CRASH, MISTAKE, NAME, Handler, StandIn, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh

SECONDS = 30
CHAT, MESSAGES, RESPONSES = "/v1/chat/completions", "/v1/messages", "/v1/responses"
TOOLS = [{"type": "function", "function": {"name": "f"}}]
AT_B = {"Mesh-Site": "b"}
FIRST_BYTE_SECONDS = 1


class Sites(Mesh):
    def __init__(self, folder: pathlib.Path, b: StandIn, c: StandIn, interval: float = 0.1):
        self.b, self.c = b, c
        sites = [{"site": site, "models": [
            {"id": "m", "backend": {"kind": "openai", "url": server.url, "upstreamModel": NAME}}]}
            for site, server in (("b", b), ("c", c))]
        timing = {"health": {"intervalSeconds": interval, "timeoutSeconds": 3},
                  "timeouts": {"firstByteSeconds": FIRST_BYTE_SECONDS}}
        topology = folder / "sites.json5"
        topology.write_text(json.dumps({"federation": "tests", "timing": timing, "sites": [{"site": "a"}, *sites]}))
        super().__init__(topology, folder)

    def generate(self, path: str = CHAT, headers: dict | None = None, at: str = "a", text: str = "Hello.",
                 **fields: object) -> httpx.Response:
        return self.post(self.node(at), path, headers=headers, json=dialect_body(path, "m", text, 8, **fields))

    def logged(self, answer: httpx.Response, site: str) -> dict[str, str]:
        marker = f" request requestId={answer.headers['x-request-id']} "
        [line] = wait_for("the request's line", lambda: [
            line for line in self.node_log(self.node(site)).splitlines() if marker in line], SECONDS)
        return dict(word.split("=", 1) for word in line.split() if "=" in word)

    def counted(self, answer: httpx.Response) -> set[tuple[int, int]]:
        return {(int(line["inputTokens"]), int(line["outputTokens"])) for line in
                (self.logged(answer, site) for site in ("a", "b"))}

    def blamed(self) -> list[str]:
        candidates = self.get("/mesh/route?model=m").json()["candidates"]
        return [one["site"] for one in candidates if one.get("failedSecondsAgo") is not None]

    def wait_for_state(self, site: str, state: str) -> None:
        wait_for(f"{site} is {state}", lambda: self.states(self.node("a"), "m")[site] == state, SECONDS)

    def wait_for_polls(self, count: int) -> None:
        enough = self.b.polls + count
        wait_for("the server is polled", lambda: self.b.polls > enough, SECONDS)


@pytest.fixture
def start(tmp_path: pathlib.Path) -> Iterator[Callable[..., Sites]]:
    running: list[Sites] = []

    def start(make: str = "vllm", **options: object) -> Sites:
        running.append(Sites(tmp_path, StandIn(make), StandIn(make), **options))
        return running[-1]

    yield start
    for sites in running:
        sites.b.close()
        sites.c.close()
        sites.__exit__()


@pytest.fixture
def sites(start: Callable[..., Sites]) -> Sites:
    return start()


def last_event(answer: httpx.Response) -> dict:
    return json.loads(answer.text.strip().splitlines()[-1].removeprefix("data: "))


def test_counts_are_the_servers_at_both_sites(sites: Sites):
    forged = {"usage": {"input_tokens": 0, "output_tokens": 0}, "note": "n" * 4000}
    for stream in (False, True):
        assert sites.counted(sites.generate(RESPONSES, AT_B, metadata=forged, stream=stream)) == {(36, 8)}
    sites.b.script = lambda handler, _: handler.answer(200, completion(prompt_token_ids=[104321] * 40_000))
    answer = sites.generate(CHAT, AT_B)
    assert sites.counted(answer) == {(36, 8)} and answer.json()["model"] == "m"


def test_an_estimate_stays_within_what_the_request_allowed(sites: Sites):
    sites.b.script = lambda handler, _: handler.answer(200, completion(usage=None, prompt_logprobs=[-0.5] * 2000))
    assert {output for _, output in sites.counted(sites.generate(CHAT, AT_B, n=3))} == {24}


def test_a_users_mistake_in_a_stream_is_a_400_and_blames_nobody(sites: Sites):
    sites.b.script = sites.c.script = lambda handler, _: handler.events([MISTAKE, "[DONE]"])
    asked = [(CHAT, {}), (CHAT, {"Mesh-Resume": "continue"}), (MESSAGES, {}), (RESPONSES, {})]
    for path, headers in asked:
        answer = sites.generate(path, headers, stream=True)
        assert answer.status_code == 400 and "logit_bias" in answer.json()["error"]["message"]
    sites.b.script = sites.c.script = lambda handler, _: handler.events([chunk("One"), MISTAKE, "[DONE]"])
    for path, headers in asked:
        answer = sites.generate(path, headers, stream=True)
        assert "upstream_refused" in json.dumps(last_event(answer)) and sites.receipt(answer)["tries"] == 1
    assert len(sites.b.generated + sites.c.generated) == 2 * len(asked) and sites.blamed() == []


@pytest.mark.parametrize("end", [CRASH, chunk("", "abort")], ids=["error", "abort"])
def test_a_crash_in_a_stream_is_an_interruption_everywhere(sites: Sites, end: dict):
    sites.b.script = lambda handler, _: handler.events([chunk("One"), end, "[DONE]"])
    for path in (CHAT, MESSAGES, RESPONSES):
        answer = sites.generate(path, AT_B, stream=True)
        assert "upstream_error" in json.dumps(last_event(answer)), answer.text
        assert not any(word in answer.text for word in ("[DONE]", "message_stop", "response.completed"))
        assert [sites.logged(answer, site)["outcome"] for site in "ab"] == ["interrupted"] * 2
        assert sites.receipt(answer)["outcome"].startswith("interrupted")
    assert sites.blamed() == ["b"]


def test_a_crash_before_the_first_text_goes_to_another_site(sites: Sites):
    sites.b.script = lambda handler, _: handler.events([CRASH, "[DONE]"])
    answer = sites.generate(at="b", stream=True)
    assert answer.headers["x-mesh-site"] == "c" and answer.text.endswith("data: [DONE]\n\n")


def test_a_full_site_that_cannot_continue_a_stream_has_not_failed(sites: Sites):
    def crash_once(handler: Handler, _: dict) -> None:
        if len(sites.b.generated + sites.c.generated) > 1:
            return handler.refuse(503, "The request queue is full.")
        handler.events([chunk("One"), CRASH, "[DONE]"])

    sites.b.script = sites.c.script = crash_once
    answer = sites.generate(CHAT, {"Mesh-Resume": "continue"}, stream=True)
    assert last_event(answer)["error"]["message"].count("The response was interrupted") == 1
    assert sites.receipt(answer)["tries"] == 2 and sites.blamed() == [answer.headers["x-mesh-site"]]


def test_what_a_server_lacks_is_served_elsewhere_and_learned(start: Callable[..., Sites]):
    sites = start(interval=300)
    sites.b.has_parser = False
    first = sites.generate(at="b", tools=TOOLS).headers
    assert first["x-mesh-site"] == "c" and "tries=2" in first["x-mesh-route"]
    wait_for("it is learned", lambda: "tries=1" in sites.generate(at="b", tools=TOOLS).headers["x-mesh-route"], SECONDS)
    # New prompts, because a known one may follow its cache to site c.
    assert sites.generate(at="b", text="No tools.").headers["x-mesh-site"] == "b"
    sites.b.cards[0]["id"] = "another"
    assert sites.generate(at="b", text="The model is gone.").headers["x-mesh-site"] == "c"
    sites.wait_for_state("b", "stopped")


def test_the_limit_follows_the_servers_queue(sites: Sites):
    def slots() -> float:
        lines = sites.get("/metrics", node=sites.node("b")).text.splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith("meshnode_admission_slots{"))

    assert slots() == 256
    sites.b.running, sites.b.waiting = 8, 40
    wait_for("the limit has fallen", lambda: slots() == 10, SECONDS)
    sites.b.running, sites.b.waiting = 0, 0
    sites.b.script = lambda handler, _: (sites.b.released.wait(), handler.answer(200, completion()))
    with ThreadPoolExecutor(24) as pool:
        answers = [pool.submit(sites.generate, CHAT, AT_B) for _ in range(24)]
        try:
            wait_for("all run at once", lambda: len(sites.b.generated) == 24, SECONDS)
        finally:
            sites.b.released.set()
        assert {answer.result().status_code for answer in answers} == {200}


@pytest.mark.parametrize("make", ["vllm", "sglang", "litellm", "ollama"])
def test_no_poll_makes_a_server_generate(start: Callable[..., Sites], make: str):
    sites = start(make)
    sites.wait_for_polls(3)
    assert sites.b.generated == []
    assert sites.generate(CHAT, AT_B).headers["x-mesh-site"] == "b"


@pytest.mark.parametrize(("make", "flag", "state"), [
    ("vllm", "is_awake", "stopped"), ("vllm", "is_ready", "failed"), ("sglang", "is_ready", "starting")])
def test_a_server_that_lists_its_model_and_cannot_run_it_gets_no_requests(
        start: Callable[..., Sites], make: str, flag: str, state: str):
    sites = start(make)
    setattr(sites.b, flag, False)
    sites.wait_for_state("b", state)
    assert sites.generate(at="b").headers["x-mesh-site"] == "c"
    setattr(sites.b, flag, True)
    sites.wait_for_state("b", "running")


def test_only_three_late_polls_take_a_server_out(sites: Sites):
    sites.b.late_polls = 2
    wait_for("the late polls have begun", lambda: sites.b.late_polls == 0, SECONDS)
    sites.wait_for_polls(2)
    assert "offline" not in sites.get("/mesh/history", node=sites.node("b")).text
    sites.b.late_polls = 1000
    sites.wait_for_state("b", "offline")


@pytest.mark.parametrize("stream", [False, True])
def test_silent_requests_move_when_their_server_stops_listening(sites: Sites, stream: bool):
    def falls_silent() -> Iterator[dict]:
        yield chunk("Zero")
        sites.b.released.wait()

    sites.b.script = lambda handler, _: handler.events(falls_silent()) if stream else sites.b.released.wait()
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(sites.generate, CHAT, {"Mesh-Resume": "continue"}, "b", stream=stream, max_tokens=None)
        wait_for("the request has arrived", lambda: sites.b.generated, SECONDS)
        sites.b.stop_listening()
        assert answer.result().status_code == 200 and " two" in answer.result().text


@pytest.mark.parametrize("headers", [{}, AT_B], ids=["another-site-is-free", "only-this-site"])
def test_a_live_server_may_take_longer_than_the_first_byte_timeout(sites: Sites, headers: dict):
    sites.b.script = sites.c.script = lambda handler, _: (
        time.sleep(3 * FIRST_BYTE_SECONDS), handler.answer(200, completion()))
    assert sites.generate(CHAT, headers, max_tokens=1000).status_code == 200
    assert len(sites.b.generated + sites.c.generated) == 1


def test_a_site_that_is_down_changes_no_answer_about_those_that_are_up(sites: Sites):
    sites.c.stop_listening()
    sites.wait_for_state("c", "offline")
    answer = sites.generate(text="word " * 30_000)
    assert answer.status_code == 400 and "maximum context length" in answer.json()["error"]["message"]
    assert sites.generate(MESSAGES, max_tokens=5000).status_code == 200


def test_abilities_and_an_adapters_context_are_listed(sites: Sites):
    for server in (sites.b, sites.c):
        server.cards = [{"id": "base", "max_model_len": 512}, {"id": NAME, "parent": "base", "max_model_len": None}]
    card = wait_for("the base model's context", lambda: (
        found := sites.get("/v1/models/m", "user").json())["max_model_len"] == 512 and found, SECONDS)
    assert {"tools", "structuredOutput", "logprobs"} <= set(card["capabilities"])
    assert sites.get("/health", None).status_code == 200


def test_a_model_that_its_server_does_not_list_says_what_is_listed(sites: Sites):
    sites.b.cards = sites.c.cards = [{"id": "one"}, {"id": "two"}]
    for site in "bc":
        sites.wait_for_state(site, "stopped")
    assert "lists only one, two" in sites.generate().json()["error"]["message"]


def test_a_prompt_that_ollama_would_cut_is_refused(start: Callable[..., Sites]):
    sites = start("ollama")
    for path in (CHAT, MESSAGES, RESPONSES):
        answer = sites.generate(path, text="a " * (CONTEXT_TOKENS + 100))
        assert answer.status_code == 400 and answer.json()["error"]["code"] == "context_length_exceeded"
    assert sites.b.generated + sites.c.generated == []
    assert sites.generate(text="a " * (CONTEXT_TOKENS - 100)).status_code == 200

"""Sites that are 100 ms apart: what crosses the link, and what happens when it breaks without a reset."""

import concurrent.futures
import json
import os
import signal
import time

import pytest

from testkit.processes import wait_for
from testkit.rigs.distant_sites import DistantSites, chat, text
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.nodes import TOKENS

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(os.geteuid() != 0, reason="only root can make networks")]

FIRST_FLIGHT_BYTES = 14_000
MISSES, CACHED = "meshnode_difference_misses_total", "meshnode_cached_bodies_bytes"
HELD_BYTES = 16 << 20


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with DistantSites(tmp_path_factory.mktemp("distance"), limits={"heldBodiesBytes": HELD_BYTES,
                                                                   "bodyBytes": HELD_BYTES}) as sites:
        yield sites


@pytest.fixture
def sites(running):
    running.await_health()
    for site in running.sites:
        site.server.release.clear()
    return running


@pytest.fixture
def threads(sites):
    with concurrent.futures.ThreadPoolExecutor(100) as executor:
        yield executor
        for site in sites.sites:
            site.server.release.set()


def assert_left_in_time(sites, answer):
    """The receipt must say that the first site was left because its link was silent, and for no slower reason."""
    [found] = [receipt["id"] for receipt in sites.entry.operate("GET", "/mesh/receipts").json()["receipts"]
               if receipt["requestId"] == answer.headers["X-Request-Id"]]
    ended = sites.entry.operate("GET", f"/mesh/receipts/{found}").json()["decision"]["steps"][0]["ended"]
    assert "has not acknowledged" in ended or "timed out" in ended


def sent(sites, body, headers=None):
    """What the request's connection has carried. The server must have got the request as the client wrote it."""
    site = sites.far if body["model"] == "m" else sites.secluded
    link = sites.entry.host, sites.far.host if site is sites.far else sites.other.host
    sites.network.take_counts(*link)
    answer = sites.ask(body, headers)
    assert answer.is_success, answer.text
    assert json.loads(site.server.bodies[-1])["messages"] == body["messages"]
    return sites.network.take_counts(*link)[0]


def held_request(sites, threads, model, stream):
    before = len(sites.far.server.held)
    answer = threads.submit(sites.ask, chat(model, stream=stream, user="hold"))
    wait_for("the request runs", lambda: len(sites.far.server.held) > before, SECONDS)
    return answer


def begun_stream(sites, threads, model):
    """Reads a held stream's first event, and returns a future of the rest.

    Until the client has that event, a node retries the request after a failure instead of ending the stream.
    """
    client = sites.entry.client
    request = client.build_request("POST", "/v1/chat/completions", json=chat(model, user="hold"))
    lines = client.send(request, stream=True).raise_for_status().iter_lines()
    first_event = next(line for line in lines if line.startswith("data:"))
    assert "Hello" in first_event
    return threads.submit("\n".join, lines)


@pytest.mark.parametrize("model", ["m", "carried"])
def test_interleaved_turns_fit_into_one_round_trip(sites, model):
    conversations = [[text(size)] for size in (50_000, 400_000, 200_000)]
    for turns in conversations:
        assert sent(sites, chat(model, "Turn 1.", *turns)).total > len(turns[0])
    misses = sites.entry.metric(MISSES)
    for _ in range(6):
        for turns in conversations:
            turns.append(text(3000))
            assert sent(sites, chat(model, f"Turn {len(turns)}.", *turns)).total < FIRST_FLIGHT_BYTES
    assert sites.entry.metric(MISSES) == misses


def test_nobody_can_use_the_text_of_another_user_or_key(sites):
    body = chat("m", text(100_000))
    key = sites.entry.client.post("/v1/keys", json={"name": "another"}).raise_for_status().json()["key"]
    for token in (TOKENS["user"], TOKENS["operator"], key):
        headers = {"Authorization": f"Bearer {token}"}
        assert sent(sites, body, headers).total > 100_000
        assert sent(sites, body, headers).total < FIRST_FLIGHT_BYTES


@pytest.mark.parametrize(("label", "is_cacheable"), [("public", True), ("phi", False), ("public, phi", False)])
def test_labelled_data_is_kept_and_sent_unasked_only_if_its_class_allows(sites, label, is_cacheable):
    body, headers = chat("m", text(100_000)), {"Mesh-Data-Class": label}
    assert (sent(sites, body, headers).first_flight > 10_000) == is_cacheable
    assert (sent(sites, body, headers).total < FIRST_FLIGHT_BYTES) == is_cacheable


@pytest.mark.parametrize(("path", "order"), [("/mesh/purge", {"user": "user@entry"}),
                                             ("/mesh/blocks", {"kind": "user", "subject": "viewer", "reason": "test"})])
def test_a_purge_or_a_block_drops_the_text_and_the_next_turn_is_sent_in_full(sites, path, order):
    sites.far.operate("POST", "/mesh/purge", json={"user": "operator@entry"})
    body = chat("m", text(100_000))
    sent(sites, body)
    misses, runs = sites.entry.metric(MISSES), len(sites.far.server.bodies)
    assert sites.far.metric(CACHED) > 100_000
    sites.far.operate("POST", path, json=order)
    assert sites.far.metric(CACHED) == 0
    assert sent(sites, body).total > 100_000
    assert (sites.entry.metric(MISSES), len(sites.far.server.bodies)) == (misses + 1, runs + 1)


def test_kept_text_has_a_limit_and_gives_way_to_requests(sites):
    for _ in range(6):
        sent(sites, chat("m", text(900_000)))
    assert HELD_BYTES / 8 < sites.far.metric(CACHED) <= HELD_BYTES / 4
    sent(sites, chat("m", "x" * (HELD_BYTES - 1_000_000)))
    assert sites.far.metric(CACHED) <= 1_000_000
    assert not any(b'"content"' in file.read_bytes() for file in sites.folder.glob("*-state/**/*") if file.is_file())


def test_a_large_body_that_is_refused_gets_its_refusal(sites):
    sites.far.operate("POST", "/mesh/blocks", json={"kind": "user", "subject": "operator@entry", "reason": "test"})
    answer = sites.ask(chat("m", text(5_000_000)), {"Authorization": f"Bearer {TOKENS['operator']}"})
    assert answer.json()["error"]["code"] == "user_blocked"


def test_a_burst_waits_for_no_handshake(sites, threads):
    on_request, in_background = (f'meshnode_mesh_handshakes_total{{on="{one}"}}' for one in ("request", "background"))
    with sites.far.host.entered():
        wait_for("spare connections", lambda: open("/proc/thread-self/net/tcp").read().count(
            "02004E0A:2009 01004E0A") >= 150, SECONDS)
    before = sites.entry.metric(on_request)
    answers = [threads.submit(sites.ask, chat("m", user="hold")) for _ in range(100)]
    wait_for("all run", lambda: len(sites.far.server.held) == 100, SECONDS)
    sites.far.server.release.set()
    assert all(answer.result().text.endswith("[DONE]\n\n") for answer in answers)
    assert sites.entry.metric(on_request) == before and sites.entry.metric(in_background) > 100


@pytest.mark.parametrize("still_hears", [False, True])
def test_a_site_vanishes(sites, threads, still_hears):
    whole = held_request(sites, threads, "twin", stream=False)
    stream = begun_stream(sites, threads, "m")
    runs = len(sites.far.server.bodies)
    with sites.network.without(sites.far.host, still_hears):
        answer = sites.ask(chat("twin", stream=False, user=""))
        assert answer.headers["X-Mesh-Site"] == "other"
        assert_left_in_time(sites, answer)
        sites.other.server.release.set()
        rest = stream.result(SECONDS)
        assert "upstream_lost" in rest and "[DONE]" not in rest
        assert whole.result().headers["X-Mesh-Site"] == "other"
        wait_for("the site gives its slots up", lambda: not sites.far.server.held, SECONDS)
    sites.await_health()
    # The request that went elsewhere is not delivered once the link is back.
    assert sum(b'"user":""' in body for body in sites.far.server.bodies[runs:]) <= still_hears


def test_a_site_behind_a_carrier_vanishes(sites, threads):
    stream = begun_stream(sites, threads, "carried")
    with sites.network.without(sites.secluded.host):
        assert "it is unreachable, and sends nothing" in stream.result(SECONDS)


def test_a_node_that_hangs_is_left_although_its_host_acknowledges(sites):
    sites.far.process.send_signal(signal.SIGSTOP)
    try:
        answer = sites.ask(chat("twin", stream=False))
    finally:
        sites.far.process.send_signal(signal.SIGCONT)
    assert answer.headers["X-Mesh-Site"] == "other"
    assert_left_in_time(sites, answer)


def test_a_slow_server_and_short_breaks_cost_nothing(sites, threads):
    answers = [held_request(sites, threads, "twin", stream) for stream in (True, False)]
    # Together this is longer than every limit on silence.
    for _ in range(2):
        time.sleep(3.5)
        with sites.network.without(sites.far.host):
            time.sleep(2)
    sites.far.server.release.set()
    assert [answer.result().headers["X-Mesh-Site"] for answer in answers] == ["far", "far"]
    assert answers[0].result().text.endswith("[DONE]\n\n")


def test_a_firewall_forgets_all_connections(sites, threads):
    stream = begun_stream(sites, threads, "m")
    sites.network.forget_connections()
    assert sites.ask(chat("m")).headers["X-Mesh-Site"] == "far"
    assert "upstream_lost" in stream.result(SECONDS)
    wait_for("the site gives its slot up", lambda: not sites.far.server.held, SECONDS)

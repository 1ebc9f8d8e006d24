"""`meshnode connect` and the way to the nodes: TLS, proxies, distance, old addresses and networks that change."""

import concurrent.futures
import ipaddress
import itertools
import os
import pathlib
import signal
import time
from collections.abc import Callable, Iterator

import pytest
from batches.test_batches import line

from testkit.certificates import Authority
from testkit.clients.local_proxy import MESSAGES, SECONDS, Local, connected
from testkit.inference.scripted import TEXT
from testkit.processes import private_bytes, wait_for
from testkit.rigs import namespace
from testkit.rigs.laptop import MODEL, WEAK_TOKEN, Remote
from testkit.rigs.sites import DAY
from testkit.stand_ins.connect_proxy import ConnectProxy

pytestmark = pytest.mark.timeout(400)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can make networks")

FAR_SECONDS = 0.2


@pytest.fixture
def remote(tmp_path: pathlib.Path) -> Iterator[Remote]:
    with Remote(tmp_path) as running:
        yield running


def await_entry(local: Local, site: str) -> None:
    wait_for(f"requests enter at {site}", lambda: local.entry(MODEL) == site, SECONDS)


def await_state(local: Local, site: str, words: str) -> None:
    def has_state() -> bool:
        assert words in local.states()[site]
        return True

    wait_for(f"the state of {site}", has_state, SECONDS)


def test_another_site_is_not_asked_about_a_weak_token(remote: Remote):
    """Both sites know the token. The question would let beta guess it offline."""
    home = remote.start("alpha")
    remote.start("beta")
    remote.laptop.environment["MESHNODE_TOKEN"] = WEAK_TOKEN
    with connected(remote.laptop, "--node", home) as local:
        await_entry(local, "alpha")
        remote.kill("alpha")
        assert local.chat().json()["error"]["code"] == "no_node"
        await_state(local, "beta", "not random enough")


def assert_stream_survives(remote: Remote, local: Local, fault: Callable[[], None]) -> None:
    """The server stalls after two tokens, so the fault always comes in the middle of the stream."""
    remote.script.play(("stall", 2))
    stream = local.openai.chat.completions.create(
        model=MODEL, messages=MESSAGES, stream=True, extra_headers={"Mesh-Resume": "continue"})
    chunks = [next(stream) for _ in range(3)]
    fault()
    chunks += stream
    assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks) == TEXT
    assert local.status()["requests"][0]["tries"] > 1


def test_only_nodes_with_a_valid_certificate_are_used(remote: Remote):
    first = remote.start("alpha")
    other = Authority("other", remote.folder / "other")
    remote.start("beta", issuer=other)
    remote.start("gamma", certified="127.0.0.2")
    assert "certificate" in remote.laptop.fail("connect", "--node", first, MESHNODE_CA=str(other.file))
    with connected(remote.laptop, "--node", first) as local:
        await_entry(local, "alpha")
        for site in ("beta", "gamma"):
            await_state(local, site, "certificate")
        remote.kill("alpha")
        assert local.chat(MODEL).json()["error"]["code"] == "no_node"


def test_a_clock_outside_the_life_of_certificates(remote: Remote):
    with connected(remote.laptop, "--node", remote.start("alpha")) as local:
        for days in (-10, 10):
            remote.laptop.clock.set(days * DAY)
            remote.relays["alpha"].cut()
            wait_for("the reason", lambda: "certificate" in local.chat(MODEL).json()["error"]["message"], SECONDS)
            remote.laptop.clock.set(0)
            await_entry(local, "alpha")


@needs_root
def test_https_proxy_and_no_proxy(tmp_path: pathlib.Path):
    # Loopback addresses never go through a proxy.
    with (namespace.hosts(0) as (address, _), Remote(tmp_path, address) as remote,
          ConnectProxy(credentials="ada:se@cret") as proxy):
        first = remote.start("alpha")
        remote.start("beta")
        remote.laptop.environment["HTTPS_PROXY"] = f"http://ada:se%40cret@127.0.0.1:{proxy.port}/"
        with connected(remote.laptop, "--node", first) as local:
            remote.kill("alpha")
            await_entry(local, "beta")
            assert all(0 < relay.accepted <= proxy.asked_for(relay.port) for relay in remote.relays.values())
        proxy.credentials = "ada:changed"
        with connected(remote.laptop) as local:
            await_state(local, "beta", "407")
            answer = local.chat(MODEL)
            assert answer.status_code == 503 and "cret" not in answer.text
        remote.laptop.environment["no_proxy"] = f"example.org, {address}"
        with connected(remote.laptop) as local:
            await_entry(local, "beta")


def test_it_follows_the_nearest_node(remote: Remote):
    half_minutes = itertools.count(31, 31)

    def entry_later() -> str:
        remote.laptop.clock.set(next(half_minutes))
        return local.entry(MODEL)

    for site in ("alpha", "beta", "gamma"):
        remote.start(site)
    with connected(remote.laptop, "--node", remote.url("alpha")) as local:
        for nearest in ("beta", "gamma", "alpha"):
            for site, relay in remote.relays.items():
                relay.delay_seconds = 0 if site == nearest else FAR_SECONDS
            # Requests alone must bring the change about: `connect status` would measure anew.
            wait_for(f"requests enter at {nearest}", lambda: entry_later() == nearest, SECONDS)
        wait_for("the distances are shown", lambda: {"beta/n1", "gamma/n1"} == {
            node["node"] for node in local.status()["nodes"]
            if node["roundTripMilliseconds"] >= FAR_SECONDS * 1000}, SECONDS)


def test_an_old_list_follows_a_node_to_its_new_address(remote: Remote):
    def has_current_list() -> bool:
        local.chat(MODEL)
        listed = (remote.laptop.file.parent / "connect-nodes.json").read_text()
        return f':{remote.relays["beta"].port}"' in listed and f':{old.port}"' not in listed

    remote.start("beta")
    old = remote.relays["beta"]
    with connected(remote.laptop, "--node", remote.start("alpha")):
        remote.kill("beta")
    remote.start("beta")
    remote.relays["beta"].delay_seconds = FAR_SECONDS
    with connected(remote.laptop) as local:
        wait_for("the list is replaced", has_current_list, SECONDS)
    remote.kill("alpha")
    with connected(remote.laptop) as local:
        await_entry(local, "beta")


def test_one_live_node_in_an_old_list_leads_to_new_sites(remote: Remote):
    remote.start("beta")
    with connected(remote.laptop, "--node", remote.start("alpha")):
        remote.kill("alpha")
    remote.start("gamma")
    with connected(remote.laptop) as local:
        await_state(local, "gamma", "ready")
        remote.kill("beta")
        await_entry(local, "gamma")


def test_an_address_that_passed_to_another_site_is_not_used(remote: Remote):
    remote.start("beta")
    with connected(remote.laptop, "--node", remote.start("alpha")):
        remote.kill("beta")
    remote.start("gamma", remote.relays["beta"])
    with connected(remote.laptop) as local:
        await_state(local, "beta", "another site's node answers there")
        remote.kill("alpha")
        assert local.chat(MODEL).status_code == 503


@needs_root
def test_a_stream_survives_a_new_address_of_the_laptop(tmp_path: pathlib.Path):
    def move() -> None:
        for verb, own in (("delete", host.address), ("add", ipaddress.ip_address(host.address) + 1)):
            namespace.run(*host.command("ip", "address", verb, f"{own}/28", "dev", "eth0"))

    with namespace.hosts(1) as (address, [host]), Remote(tmp_path, address) as remote:
        first = remote.start("alpha")
        with host.entered(), connected(remote.laptop, "--node", first) as local:
            assert_stream_survives(remote, local, move)


def test_a_stream_survives_a_suspend(remote: Remote):
    def suspend() -> None:
        os.kill(pid, signal.SIGSTOP)
        remote.relays["alpha"].cut()
        remote.laptop.clock.set(DAY // 2)
        os.kill(pid, signal.SIGCONT)

    with connected(remote.laptop, "--node", remote.start("alpha")) as local:
        pid = local.status()["pid"]
        assert_stream_survives(remote, local, suspend)


def test_a_retry_runs_and_counts_once(remote: Remote):
    with (connected(remote.laptop, "--node", remote.start("alpha")) as local,
          concurrent.futures.ThreadPoolExecutor(1) as pool):
        remote.script.play(("slow", SECONDS))
        answer = pool.submit(local.chat, MODEL)
        wait_for("the server has the request", lambda: remote.script.bodies, SECONDS)
        remote.relays["alpha"].cut()
        remote.script.ended.set()
        assert answer.result().is_success and len(remote.script.bodies) == 1
        assert local.status()["requests"][0]["tries"] == 2
        [row] = wait_for("the accounts", lambda: remote.get("alpha", "/mesh/usage")["rows"], SECONDS)
        assert (row["requests"], row["failures"]) == (1, 0)


def test_an_upload_that_breaks_is_not_repeated(remote: Remote):
    with connected(remote.laptop, "--node", remote.start("alpha")) as local:
        remote.relays["alpha"].limit_bytes = 100_000
        content = line(0, user="x" * 500_000).encode()
        answer = local.http.post("/v1/files", data={"purpose": "batch"}, files={"file": content})
        assert (answer.status_code, answer.json()["error"]["code"]) == (502, "node_lost")
        assert local.status()["requests"][0]["tries"] == 1


def test_a_transcription_that_breaks_is_repeated(remote: Remote):
    with connected(remote.laptop, "--node", remote.start("alpha")) as local:
        remote.relays["alpha"].limit_bytes = 100_000
        local.http.post("/v1/audio/transcriptions", data={"model": MODEL}, files={"file": bytes(500_000)})
        assert local.status()["requests"][0]["tries"] > 1


def test_it_stays_small_and_falls_silent(remote: Remote):
    with connected(remote.laptop, "--node", remote.start("alpha")) as local:
        assert all(local.chat(MODEL, stream=bool(number % 2)).is_success for number in range(50))
        assert private_bytes(local.status()["pid"]) < 15_000_000
        wait_for("two checks are left out", lambda: time.monotonic() - remote.relays["alpha"].last_used > 4.5, SECONDS)

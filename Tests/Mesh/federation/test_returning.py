"""Nodes that were off for long, whose clock is wrong, or that nobody can call."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time

import httpx
import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.joining import Wire, inference
from testkit.rigs.sites import DAY, SECONDS, Site

# For so long after its start a node waits for other nodes.
FIRST_VIEW_SECONDS = 5


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory):
    with inference(tmp_path_factory.mktemp("server"), "m") as url:
        yield url


@pytest.fixture
def home(tmp_path: pathlib.Path, server: str):
    with Site(tmp_path, "home", server) as site:
        yield site.start()


@pytest.fixture
def member(tmp_path: pathlib.Path, server: str, home: Site):
    with Site(tmp_path, "member", server, home) as site:
        yield site


def holiday(days: int, home: Site, member: Site) -> None:
    home.stop()
    for site in (home, member):
        site.clock.set(days * DAY)


def patient_status(site: Site, model: str) -> int:
    """What a client gets that repeats a request on 503 with Retry-After, which a node may answer while it starts."""
    def final() -> httpx.Response | None:
        answer = site.chat(model)
        return None if answer.status_code == 503 and "retry-after" in answer.headers else answer

    return wait_for(f"a final answer for {model}", final, SECONDS).status_code


def test_members_outlast_their_only_authority(tmp_path: pathlib.Path, server: str, home: Site, member: Site):
    assert "registration authority" not in home.ask("status"), "no other node depends on it yet"
    with Site(tmp_path, "third", server, home) as third:
        member.start().await_model("m@home")
        third.start().await_model("m@member")
        notice = "home/n1 is the only registration authority: the federation lasts 26 days without it"
        for site in (home, member):
            status = " ".join(site.ask("status").split())
            assert notice in status and "add a second one" in status
            doctor = run("doctor", "--config", site.configuration, environment=site.clock.environment, seconds=SECONDS)
            assert f"ok renewal {notice}" in " ".join(doctor.stdout.split())

        # The worst moment for the authority to go away is four days after a renewal, just before the next.
        for site in (home, member, third):
            site.clock.set(4 * DAY)
        for site in (member, third):
            site.await_log("certificate renewed")
        home.stop()
        member.stop()
        for site in (member, third):
            site.clock.set((4 + 4 + 25) * DAY)
        member.start().await_model("m@third")
        third.await_model("m@member")


def test_a_federation_that_was_off_for_a_month_comes_back(home: Site, member: Site):
    holiday(33, home, member)
    doctor = run("doctor", "--config", member.configuration, environment=member.clock.environment, seconds=SECONDS)
    assert "run meshnode serve" in doctor.stdout
    assert patient_status(member.start(), "m") == 200
    member.await_log("CERTIFICATE EXPIRED")
    home.start().await_model("m@member")
    member.await_model("m@home")


def test_a_node_that_was_revoked_while_off_is_refused(home: Site, member: Site):
    home.ask("federation", "revoke", "member/n1", "--reason", "stolen")
    before = (member.folder / "node.pem").read_text()
    holiday(53, home, member)
    assert "stolen" in home.start().ask("federation", "members")
    member.start().await_log("stolen")
    # As if release 0.1.0 had made the revocation, which would have expired by now.
    home.stop()
    (home.folder / "state/statements.jws").unlink()
    home.start()
    member.await_log("member/n1 was revoked")
    assert (member.folder / "node.pem").read_text() == before


def test_an_authority_renews_nobody_before_it_has_heard_a_peer(tmp_path: pathlib.Path, server: str, home: Site,
                                                               member: Site):
    with Site(tmp_path, "second", server, home) as second:
        for name in ("issuer.pem", "issuer.key"):
            shutil.copy(home.folder / name, second.folder)
        issuer = 'trust: { issuer: { certificateFile: "issuer.pem", keyFile: "issuer.key" },'
        second.configuration.write_text(second.configuration.read_text().replace("trust: {", issuer))
        second.start()
        wait_for("home knows it", lambda: "second/n1" in (home.folder / "state/authorities").read_text(), SECONDS)
        holiday(33, home, member)
        second.ask("federation", "revoke", "member/n1", "--reason", "stolen")
        second.kill()
        second.clock.set(33 * DAY)
        home.start()
        member.start().await_log("has not learned what second/n1 may have revoked")
        second.start()
        member.await_log("stolen")
        assert "certificate renewed" not in member.log.read_text()


def test_past_the_limit_the_command_in_the_log_helps(home: Site, member: Site):
    holiday(63, home, member)
    home.start()
    member.start().await_log("expired more than 30 days ago")
    assert f"meshnode federation join - --directory {member.folder}" in member.log.read_text()
    member.stop()
    member.configure(loops=1)
    member.join(home, "--add-nodes")
    assert '"loops"' in member.configuration.read_text()
    member.start().await_model("m@home")


@pytest.mark.parametrize("ahead", [600, 400 * DAY])
def test_a_wrong_clock_is_named_at_every_node(tmp_path: pathlib.Path, server: str, home: Site, member: Site,
                                              ahead: int):
    with Site(tmp_path, "third", server, home) as third:
        third.start().await_model("m@home")
        member.clock.set(ahead)
        member.start()
        for site in (home, third):
            wait_for(f"{site.name} names it", lambda: "clock of member/n1 is" in site.ask("status"), SECONDS)
        wait_for("it knows itself", lambda: "clock" in member.ask("status"), SECONDS)


def test_a_new_node_whose_clock_is_behind_says_how_far(member: Site):
    member.clock.set(-630)
    refused = run("serve", "--config", member.configuration, environment=member.clock.environment, seconds=SECONDS)
    assert refused.returncode == 1 and re.search(r"clock says .*, at least \d+ min behind", refused.stderr)


def test_a_site_that_nobody_reaches_says_so_and_offers_nothing(tmp_path: pathlib.Path, server: str, home: Site):
    with contextlib.closing(Wire("127.0.0.1:9")) as firewall:
        firewall.cuts = lambda *_: True
        with Site(tmp_path, "walled", server, home, "--advertise-mesh", firewall.address) as walled:
            walled.start().await_log("doctor --firewall")
            status = walled.ask("status")
            assert "cannot reach walled/n1" in status and "carriers" in status
            assert walled.chat("m@walled").status_code == 200
            assert home.chat("m@walled").status_code == 503
            firewall.target = ("127.0.0.1", int(walled.options[5].rpartition(":")[2]))
            firewall.cuts = lambda *_: False
            home.await_model("m@walled")
            assert "cannot reach" not in walled.ask("status")


def test_join_takes_a_server_url_with_a_route(tmp_path: pathlib.Path, server: str, home: Site):
    with Site(tmp_path, "pasted", f"{server.removesuffix('/v1')}/v1/chat/completions", home) as site:
        site.start().await_model("m@pasted")


def test_the_first_requests_after_a_start_are_answered(home: Site, member: Site):
    assert [patient_status(member.start(), "m"), patient_status(member, "m@home")] == [200, 200]
    member.stop()
    assert patient_status(member.start(), "m@home") == 200


def test_a_site_that_has_not_answered_yet_is_no_404(home: Site, member: Site):
    home.stop()
    assert patient_status(member.start(), "m@member") == 200
    answers = [member.client.get("/v1/models/m@home"), member.chat("m@home")]
    member.client.headers["Mesh-Site"] = "home"
    for answer in [*answers, member.chat("m")]:
        assert answer.status_code == 503 and "retry-after" in answer.headers


def test_requests_wait_for_the_first_view(home: Site, member: Site):
    def send(method: str, path: str, body: str | None = None) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(member.api.removeprefix("http://"), timeout=SECONDS)
        connection.request(method, path, body, {"Authorization": f"Bearer {member.token}", "Mesh-Site": "home"})
        return connection

    home.process.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    member.start().await_model("m")
    listing = send("GET", "/v1/models")
    chat = send("POST", "/v1/completions", json.dumps({"model": "m", "prompt": "Hello.", "max_tokens": 2}))
    ready = member.client.get("/readyz")
    home.process.send_signal(signal.SIGCONT)
    sites = {site["site"] for site in json.load(listing.getresponse())["data"][0]["sites"]}
    seen = ready.status_code, sites, chat.getresponse().status
    # On a busy machine the node may have stopped waiting, as it should.
    assert seen == (503, {"home", "member"}, 200) or time.monotonic() - began > FIRST_VIEW_SECONDS


def test_invite_finds_the_founders_token_and_warns_of_loopback(tmp_path: pathlib.Path, home: Site):
    def invite(*options: str) -> subprocess.CompletedProcess:
        return subprocess.run([PROGRAM, "federation", "invite", "new", *options], cwd=tmp_path, text=True,
                              capture_output=True, env={"HOME": str(tmp_path), "PATH": os.defpath}, timeout=SECONDS)

    made = invite()
    assert made.stdout.startswith("mnj1_") and "loopback" in made.stderr, made
    assert "no token" in invite("--node", "http://127.0.0.1:9").stderr

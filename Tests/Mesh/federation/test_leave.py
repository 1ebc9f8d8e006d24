"""`federation leave`. Tests/Compatibility/test_life.py takes it in any order with the other steps of a site's life."""

import concurrent.futures
import itertools
import json
import shutil
import socket
import threading

import pytest

from testkit.inference.server_stand_in import completion
from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import MESH_PORT, Labs

TOLD = "the other sites know"


@pytest.fixture
def labs(tmp_path):
    with Labs(tmp_path) as labs:
        for lab in labs.all[:2]:
            lab.share()
        yield labs.all


def revoked(lab) -> list[tuple]:
    return [(entry["site"], entry["node"]) for entry in lab.read("/mesh/federation")["revocations"]]


def renew_certificate(lab, host) -> None:
    """Returns once the host has heard of the new one."""

    def expiries() -> list[str]:
        return [node["certificateExpires"] for site in host.read("/mesh/topology")["sites"] for node in site["nodes"]]

    def has_later_end() -> bool:
        lab.request("/mesh/federation/renew", operator_key, json={}).raise_for_status()
        return expiries() != before

    operator_key = (lab.shared / "operator.token").read_text().strip()
    before = expiries()
    wait_for("the host knows a later certificate", has_later_end, SECONDS)


def await_no_findings(*labs) -> None:
    def check():
        assert [finding for lab in labs for finding in lab.findings()] == []
        return True

    wait_for("nothing is wrong", check, SECONDS)


def test_leave_reverses_join_and_keeps_what_came_since(labs):
    host, guest, third = labs
    guest.add_setting("responses: { store: true }")
    own = guest.federation
    before = guest.settings.read_text()
    assert "nothing to leave" in guest.attempt("federation", "leave").stderr
    guest.join(host, site="physics")
    guest.use_model_of(host)
    guest.add_setting("/* Since. */ limits: { queueSeconds: 77 }")
    guest.run("hostname", "llm.example.org")
    bob = guest.run("users", "add", "bob", "--key")
    file = guest.request("/v1/files", bob, files={"file": ("a.txt", "text")}, data={"purpose": "user_data"}).json()
    stored = guest.request("/v1/responses", bob, json={"model": guest.model, "input": "Hi.", "store": True}).json()
    usage = guest.read("/v1/usage?by=user")["rows"]

    assert TOLD in guest.run("federation", "leave")

    assert guest.federation == own
    assert guest.read("/v1/usage?by=user")["rows"] == usage
    given, taken = (lab.read("/mesh/usage/sites")["rows"] for lab in (host, guest))
    assert given and given == [row | {"site": "physics", "direction": "served"} for row in taken]
    assert guest.request(f"/v1/files/{file['id']}/content", bob).text == "text"
    assert guest.request(f"/v1/responses/{stored['id']}", bob).status_code == 200
    assert guest.ask(f"{guest.model}@physics", bob).headers["x-mesh-site"] == "bohr"
    assert "/* Since. */" in guest.settings.read_text()
    assert "intact: entries 1 to" in guest.run("audit", "verify")
    assert [entry["site"] for entry in guest.read("/mesh/federation")["admissions"]] == ["bohr"]
    assert revoked(host) == [("physics", None)]
    with host.host.entered(), pytest.raises(ConnectionRefusedError):
        socket.create_connection((guest.host.address, MESH_PORT))
    await_no_findings(host, guest)
    for lab in (host, guest):
        assert "unreachable" not in lab.attempt("doctor").stdout

    third.share()
    third.join(guest)
    third.use_model_of(guest)
    assert (guest.shared / "node.json5.before-join").read_text() == before


def test_a_model_that_was_made_private_since_stays_so(labs):
    host, guest, _ = labs
    guest.join(host, "--offer-models")
    guest.settings.write_text(guest.settings.read_text().replace("offerModels: true", "offerModels: false"))
    guest.run("federation", "leave")
    assert "able to use no model" in guest.attempt("federation", "invite", "curie").stderr


@pytest.mark.parametrize("is_guests_request", [True, False])
def test_running_requests_are_finished_and_new_ones_answered_meanwhile(labs, is_guests_request):
    host, guest, _ = labs
    guest.add_setting("timeouts: { drainSeconds: 1 }")
    guest.join(host, "--offer-models")
    asking, serving = (guest, host) if is_guests_request else (host, guest)
    asking.use_model_of(serving)
    has_arrived = threading.Event()

    def hold(handler, _):
        serving.ollama.script = None
        has_arrived.set()
        serving.ollama.released.wait(SECONDS)
        handler.answer(200, completion())

    serving.ollama.script = hold
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answer = pool.submit(asking.ask, serving.model)
        assert has_arrived.wait(SECONDS)
        leaving = pool.submit(guest.run, "federation", "leave")
        wait_for("the node knows", lambda: guest.log.read_text().count("restarting once") == 2, SECONDS)
        for _ in range(10):
            assert guest.ask().status_code == 200
        assert guest.federation == host.federation
        renew_certificate(guest, host)
        serving.ollama.released.set()
        assert answer.result().status_code == 200
        assert TOLD in leaving.result()
    assert revoked(host) == [("bohr", None)]


@pytest.mark.long
def test_nobody_dials_a_site_that_has_left(labs):
    host, guest, third = labs
    guest.join(host, "--offer-models")
    host.await_offer(guest)
    third.share()
    third.join(host)
    third.await_offer(guest)
    assert guest.host.address in third.settings.read_text()
    third.stop()
    guest.run("federation", "leave")
    third.share()
    wait_for("it learns of it", lambda: revoked(third), SECONDS)
    await_no_findings(host, third)
    assert "is no longer a member" in third.attempt("doctor").stdout
    host.stop()
    third.stop()

    # A node that is alone dials all its seeds in each round, so the calls at the host's address count the rounds.
    with host.host.entered():
        members_port = socket.create_server((host.host.address, MESH_PORT))
    with members_port, guest.host.entered(), socket.create_server((guest.host.address, MESH_PORT)) as former_port:
        third.start("share")
        members_port.settimeout(SECONDS)
        for _ in range(3):
            members_port.accept()[0].close()
        former_port.setblocking(False)
        with pytest.raises(BlockingIOError):
            former_port.accept()


@pytest.mark.long
def test_the_others_are_told_later_and_an_old_notice_harms_no_new_membership(labs):
    host, guest, _ = labs
    guest.join(host)
    host.stop()
    assert "meshnode federation revoke bohr --reason" in guest.run("federation", "leave")
    assert guest.ask().status_code == 200 and guest.findings() == []
    notice = json.loads((guest.shared / "state/departure.next").read_text())
    host.share()

    # Any node without a federation delivers the notice that it finds.
    third = labs[2]
    third.share()
    third.join(host)
    third.run("federation", "leave")

    def deliver(token: str) -> str:
        (third.shared / "state/departure.next").write_text(json.dumps(notice | {"token": token}))
        return third.run("federation", "leave")

    assert "not signed by" in deliver(notice["token"][:-12] + "A" * 12)
    assert revoked(host) == [("curie", None)]
    assert TOLD in guest.run("federation", "leave")
    guest.join(host)
    assert TOLD in deliver(notice["token"])
    guest.use_model_of(host)


@pytest.mark.long
def test_a_node_that_was_revoked_while_down_says_so_and_is_missed_nowhere(labs):
    host, guest, _ = labs
    guest.join(host, "--offer-models")
    host.await_offer(guest)
    guest.stop()
    host.run("federation", "revoke", "bohr", "--reason", "the project has ended")
    guest.share()
    wait_for("the finding", lambda: any("the project has ended" in text for text in guest.findings()), SECONDS)
    guest.run("federation", "leave")
    await_no_findings(host, guest)

    guest.join(host)
    guest.await_offer(host)
    guest.kill()
    wait_for("it is missed", lambda: "bohr/bohr is unreachable" in host.findings(), SECONDS)
    assert "start it" in guest.run("federation", "leave")
    await_no_findings(host)


@pytest.mark.long
def test_the_last_authority_is_warned_first(labs):
    host, guest, _ = labs
    guest.join(host)
    host.await_offer(guest)
    before = host.settings.read_text()
    warned = host.attempt("federation", "leave")
    assert warned.returncode == 1 and "last authority" in warned.stderr and "bohr" in warned.stderr
    assert host.settings.read_text() == before

    assert TOLD in host.run("federation", "leave", "--force")
    assert host.federation != guest.federation and revoked(guest) == [("ada", None)]
    assert host.ask().status_code == 200
    host.run("federation", "rollover", "start")
    guest.run("federation", "leave")
    guest.join(host)
    guest.use_model_of(host)


@pytest.mark.long
def test_a_site_stays_until_its_last_node_has_left(labs):
    """These nodes were set up by `join`, and have no federation to return to."""
    host, _, facility = labs
    invitation = host.run("federation", "invite", "hpc", "--nodes", 2)
    for node in ("n1", "n2"):
        facility.run("federation", "join", "-", "--node", node, "--directory", node, stdin=invitation)
    facility.start("serve", "--config", "n2/node.json5")
    (facility.home / "n2/operator.token").unlink()

    facility.run("federation", "leave", "--directory", "n1")
    assert revoked(host) == [("hpc", "n1")]
    assert "has restarted" in facility.run("federation", "leave", "--config", "n2/node.json5")
    assert ("hpc", None) in revoked(host)
    facility.stop()
    facility.start("serve", "--config", "n1/node.json5")
    assert "nothing is wrong" in facility.run("status")


# It starts a node for each write. Each of these steps has its own time limit.
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("has_own_federation", [True, False])
def test_a_kill_at_any_write_leaves_a_node_that_starts(labs, tmp_path, has_own_federation):
    host, guest, _ = labs
    guest.join(host)
    guest.stop()
    if not has_own_federation:
        (guest.shared / "issuer.key").unlink()
    member = shutil.copytree(guest.shared, tmp_path / "member")
    for count in itertools.count(1):
        if not guest.interrupt("rename", count, "federation", "leave"):
            break
        guest.run("check")
        assert TOLD in guest.run("federation", "leave")
        guest.start("share")
        guest.kill()
        shutil.rmtree(guest.shared)
        shutil.copytree(member, guest.shared)
    assert count > 3
    guest.share()
    assert guest.ask().status_code == 200 and guest.federation != host.federation

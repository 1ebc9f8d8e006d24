"""Three replicas behind real nginx, under load, while their machines go down in turn."""

import contextlib
import subprocess
import threading

import pytest

from testkit.clients.chat import bearer
from testkit.clients.tables import create, csv_of, rows_of
from testkit.processes import wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, Traffic, model
from testkit.rigs.replicas import Replicas, await_own_answer, nginx, stop

CLIENTS = 6
#: Each takes a second, so that the table outlasts the restarts.
ROWS = 120


@pytest.fixture
def site(slurm, tmp_path):
    entry = model(servers={"min": 1, "max": 2}, slots=48)
    with Replicas(tmp_path, 3, slurm.environment, models=[entry]) as replicas:
        for node in replicas.nodes:
            node.await_jobs("serving")
            await_own_answer(node)
        yield replicas


@pytest.fixture
def balancer(site, tmp_path):
    """Its client has the key of a person."""
    with nginx(tmp_path, site.nodes) as running:
        added = running.client.post("/mesh/users", json={"name": "alice", "key": True}, headers=OPERATOR)
        running.client.headers.update(bearer(added.json()["key"]))
        yield running


@contextlib.contextmanager
def visits_of_the_page(client):
    """Logs in, makes a key, uses and revokes it, again and again. Yields the statuses of each round."""
    rounds = []
    ends = threading.Event()
    link = client.post("/mesh/users/alice/link", json={}, headers=OPERATOR).json()["link"]
    login = bearer(client.post("/page/link", json={"secret": link.partition("#link=")[2]}).json()["token"])

    def visit():
        while not ends.wait(0.2):
            made = client.post("/v1/keys", json={"name": "k"}, headers=login)
            key = bearer(made.json().get("key", "none"))
            answers = [
                made,
                client.get("/page"),
                client.get("/v1/batches", headers=key),
                client.delete(f"/v1/keys/{made.json().get('id')}", headers=login),
                client.get("/v1/models", headers=key),
            ]
            rounds.append(tuple(answer.status_code for answer in answers))

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield rounds
    finally:
        ends.set()
        thread.join()


def test_each_replica_is_restarted_in_turn(slurm, site, balancer, record_property):
    [job] = slurm.queue()
    table = create(balancer.client, csv_of([["n"], *([number] for number in range(ROWS))]), prompt="sleep 1 {n}").json()
    with Traffic(balancer).clients(CLIENTS) as traffic, visits_of_the_page(balancer.client) as rounds:
        for node in site.nodes:
            stop(node)
            node.start()
            site.await_agreement()
    assert traffic.failures == []
    assert set(rounds) == {(201, 200, 200, 200, 401)}
    path = f"/v1/batches/{table['id']}"
    wait_for("the table ends", lambda: balancer.client.get(path).json()["status"] == "completed", SECONDS)
    rows = rows_of(balancer.client.get(f"{path}/table").content)[1:]
    assert [(answer.split()[-1], error) for _, answer, error in rows] == [(str(number), "") for number in range(ROWS)]
    assert list(slurm.queue()) == [job]
    record_property("streams while three replicas restart", f"{traffic.served.total()}, none failed")


def test_only_the_requests_of_a_killed_replica_fail(slurm, site, balancer):
    [job] = slurm.queue()
    owner = site.owner()
    others = [Traffic(node) for node in site.nodes if node is not owner]
    with Traffic(balancer).clients(CLIENTS) as traffic, others[0].clients(1), others[1].clients(1):
        wait_for("streams are served", lambda: traffic.served.total() >= CLIENTS, SECONDS)
        owner.kill()
        site.owner().await_jobs("serving")
        served = traffic.served.total()
        wait_for("streams go on", lambda: traffic.served.total() >= served + CLIENTS, SECONDS)
    assert len(traffic.failures) <= CLIENTS
    assert others[0].failures == others[1].failures == []
    assert list(slurm.queue()) == [job]


def test_the_script_of_an_attached_job_attaches_at_no_replica(slurm, site, tmp_path):
    [job] = slurm.queue()
    for node in site.nodes:
        node.restart()
    (tmp_path / "stolen.sh").write_text(slurm.script(job))
    stolen = subprocess.run(["bash", "stolen.sh"], cwd=tmp_path, capture_output=True, text=True, timeout=SECONDS)
    assert "already in use by another process" in stolen.stdout


def test_a_queued_job_starts_while_its_owner_is_away(slurm, tmp_path):
    with Replicas(tmp_path, 2, slurm.environment, models=[model(options=["--hold"])]) as site:
        owner = site.owner()
        [other] = [node for node in site.nodes if node is not owner]
        assert owner.command("pin", "m").returncode == 0
        [job] = other.await_jobs("held")
        owner.kill()
        slurm.run("scontrol", "release", job["id"])
        other.await_jobs("serving")
        assert other.ask().status_code == 200
        assert list(slurm.queue()) == [job["id"]]

"""What users and operators see of a site's replicas. test_replica_jobs.py has the jobs."""

import collections
import concurrent.futures
import contextlib
import datetime
import json
import pathlib
import re
import resource
import secrets
import shutil
import signal
import sqlite3
import time

import httpx
import pytest

from testkit.clients.chat import bearer
from testkit.clients.local_proxy import connected
from testkit.clients.tables import await_end, create, repeat
from testkit.clients.user import User
from testkit.inference.server_stand_in import USAGE, StandIn
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import metric
from testkit.rigs.harness import contents, run
from testkit.rigs.job_sites import OPERATOR, SECONDS, Node
from testkit.rigs.lab import question
from testkit.rigs.lone_node import entry
from testkit.rigs.nodes import TOKENS
from testkit.rigs.replicas import Replicas, stop, write_secret
from testkit.rigs.sites import Clock

#: Less than the life of the tests' root.
YEAR = 360 * 86_400


@pytest.fixture
def server():
    with contextlib.closing(StandIn()) as running:
        yield running


@pytest.fixture
def site(tmp_path, server):
    with Replicas(tmp_path, 2, models=[entry(server)]) as running:
        yield running


def succeeded(answer):
    assert answer.is_success, answer.text
    return answer.json()


def operate(node, method, path, body=None):
    return succeeded(node.client.request(method, path, json=body, headers=OPERATOR))


def new_key(node, name="notebook", **limits):
    return succeeded(node.client.post("/v1/keys", json={"name": name, **limits}))


def new_person(node, name):
    return operate(node, "POST", "/mesh/users", {"name": name, "key": True})["key"]


def status(node, token):
    return node.client.get("/v1/models", headers=bearer(token)).status_code


def await_finding(node, words):
    wait_for(
        f"status says: {words}", lambda: words in " ".join(node.command("status", "--wide").stdout.split()), SECONDS
    )


def state_of(node):
    return pathlib.Path(node.settings["stateDirectory"])


def test_a_key_works_and_ends_everywhere_at_once(site):
    first, second = site.nodes
    made = new_key(first)
    assert "replicasAway" not in made
    first.process.send_signal(signal.SIGSTOP)
    assert status(second, made["key"]) == 200
    first.process.send_signal(signal.SIGCONT)
    assert [key["id"] for key in succeeded(second.client.get("/v1/keys"))["data"]] == [made["id"]]
    succeeded(second.client.delete(f"/v1/keys/{made['id']}"))
    assert status(first, made["key"]) == 401


def test_a_link_is_used_once_and_its_login_works_everywhere(site):
    first, second = site.nodes
    link = {"secret": operate(first, "POST", "/mesh/users", {"name": "alice"})["link"].partition("#link=")[2]}
    login = succeeded(second.client.post("/page/link", json=link))["token"]
    assert not first.client.post("/page/link", json=link).is_success
    assert status(first, login) == 200
    key = succeeded(first.client.post("/v1/keys", json={"name": "k"}, headers=bearer(login)))["key"]
    operate(second, "DELETE", "/mesh/users/alice")
    assert [status(first, token) for token in (login, key)] == [401, 401]


def test_a_login_at_the_page_ends_everywhere(site):
    first, second = site.nodes
    session = succeeded(first.client.post("/page/session"))["token"]
    assert status(second, session) == 200
    assert second.client.delete("/page/session", headers=bearer(session)).is_success
    assert status(first, session) == 401


def test_a_block_holds_everywhere_until_it_is_lifted_anywhere(site):
    first, second = site.nodes
    key = new_person(first, "alice")
    block = operate(first, "POST", "/mesh/blocks", {"kind": "user", "subject": "alice", "reason": "a test"})
    assert second.ask(headers=bearer(key)).json()["error"]["code"] == "user_blocked"
    operate(second, "DELETE", f"/mesh/blocks/{block['id']}")
    assert first.ask(headers=bearer(key)).status_code == 200


@contextlib.contextmanager
def full_disk(node):
    """No file of the node can be written. It must have been started with SIGXFSZ ignored."""
    before = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    yield
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, before)


@pytest.mark.parametrize("side", ["sender", "receiver"])
@pytest.mark.parametrize("withdrawal", ["revocation", "removal", "block", "logout"])
def test_a_withdrawal_holds_everywhere_while_a_disk_is_full(site, withdrawal, side):
    first, second = site.nodes
    full = first if side == "sender" else second
    stop(full)
    full.start(prefix=["env", "--ignore-signal=XFSZ"])
    site.await_agreement()
    person = operate(first, "POST", "/mesh/users", {"name": "alice"})
    login = succeeded(first.client.post("/page/link", json={"secret": person["link"].partition("#link=")[2]}))["token"]
    key = succeeded(first.client.post("/v1/keys", json={"name": "k"}, headers=bearer(login)))
    token, method, path, body, headers = {
        "revocation": (key["key"], "DELETE", f"/v1/keys/{key['id']}", None, OPERATOR),
        "removal": (key["key"], "DELETE", "/mesh/users/alice", None, OPERATOR),
        "block": (key["key"], "POST", "/mesh/blocks", {"kind": "user", "subject": "alice", "reason": "-"}, OPERATOR),
        "logout": (login, "DELETE", "/page/session", None, bearer(login)),
    }[withdrawal]
    assert status(second, token) == 200
    with full_disk(full):
        assert first.client.request(method, path, json=body, headers=headers).is_success == (side == "receiver")
        wait_for("it holds", lambda: all(status(node, token) in (401, 403) for node in site.nodes), SECONDS)


@pytest.mark.parametrize(("withdrawal", "database"), [
    ("revocation", "replicas.db"), ("removal", "users.db"), ("removal", "replicas.db"), ("block", "blocks.db")])
def test_access_that_was_withdrawn_on_a_failing_disk_ends_everywhere_once_that_is_fixed(site, withdrawal, database):
    first, second = site.nodes
    key = new_person(first, "alice")
    [listed] = operate(first, "GET", "/v1/keys?all=true")["data"]
    method, path, body = {
        "revocation": ("DELETE", f"/v1/keys/{listed['id']}", None),
        "removal": ("DELETE", "/mesh/users/alice", None),
        "block": ("POST", "/mesh/blocks", {"kind": "user", "subject": "alice", "reason": "a test"}),
    }[withdrawal]

    def is_refused(node):
        return node.ask(headers=bearer(key)).status_code in (401, 403)

    with first.unwritable(database):
        assert first.client.request(method, path, json=body, headers=OPERATOR).status_code == 503
        assert is_refused(first)
    wait_for("the other replica refuses the key", lambda: is_refused(second), SECONDS)
    second.kill()
    first.restart()
    assert is_refused(first)


def test_a_user_has_one_private_cache(site, server):
    key = new_person(site.nodes[0], "alice")
    for headers in (bearer(key), None):
        for node in site.nodes:
            succeeded(node.ask(headers=headers))
    salts = [body["cache_salt"] for body in server.generated[-4:]]
    assert salts[0] == salts[1] != salts[2] == salts[3]


def test_a_key_ends_with_its_static_token(site):
    first, second = site.nodes
    key = new_key(first)["key"]
    second.reload(
        tokens=[
            token | {"sha256": "0" * 64} if token["name"] == "user" else token for token in second.settings["tokens"]
        ]
    )
    assert status(second, key) == 401


def test_a_user_sees_one_site(site, server):
    first, second = site.nodes
    server.script = repeat
    tables = [await_end(node.client, create(node.client, "text\nHello\n", prompt="{text}")) for node in site.nodes]
    for path in ("/v1/files", "/v1/batches", "/v1/batches?limit=1", f"/v1/batches?after={tables[1]['id']}"):
        assert succeeded(first.client.get(path)) == succeeded(second.client.get(path))
    assert {batch["id"] for batch in first.client.get("/v1/batches").json()["data"]} == {one["id"] for one in tables}
    for node in site.nodes:
        wait_for(
            "it is added", lambda node=node: node.client.get("/v1/usage").json()["rows"][0]["requests"] == 2, SECONDS
        )

    second.kill()
    for path in ("/v1/files", "/v1/batches", "/v1/keys", "/v1/usage"):
        assert succeeded(first.client.get(path))["replicasAway"] == ["gpu/n2"]
    paths = [f"/v1/batches/{tables[1]['id']}", f"/v1/files/{tables[1]['input_file_id']}/content"]
    assert [first.client.get(path).status_code for path in paths] == [503, 503]
    second.start()
    for path in paths:
        wait_for("it is back", lambda path=path: first.client.get(path).is_success, SECONDS)


def test_a_purge_covers_all_replicas(site):
    first, second = site.nodes
    key = new_person(first, "alice")
    upload = {"files": {"file": ("t.csv", "text\nher own words\n")}, "data": {"purpose": "user_data"}}
    succeeded(second.client.post("/v1/files", headers=bearer(key), **upload))
    assert any(b"her own words" in content for content in contents(state_of(second)).values())
    assert "replicasAway" not in operate(first, "POST", "/mesh/purge", {"user": "alice"})
    assert status(second, key) == 401
    assert not any(b"her own words" in content for content in contents(state_of(second)).values())


def test_quotas_count_once(tmp_path, server):
    began = time.monotonic()
    with Replicas(tmp_path, 2, models=[entry(server)], quotas=[{"name": "few", "requestsPerMinute": 6}]) as site:
        answers = [node.ask().status_code for _ in range(6) for node in site.nodes]
        refilled = (time.monotonic() - began) * 6 / 60
        assert 0 < answers.count(200) <= 6 + refilled and set(answers) == {200, 429}


@pytest.mark.parametrize("end", [stop, Node.kill], ids=["stop", "kill"])
def test_a_generous_quota_refuses_nobody_while_replicas_restart(tmp_path, server, end):
    quota = {"name": "ample", "each": "user", "requestsPerMinute": 600, "tokensPerDay": 10**7, "tokensPerMonth": 10**8}
    with Replicas(tmp_path, 2, models=[entry(server)], quotas=[quota]) as site:
        for down, up in (site.nodes, site.nodes[::-1], site.nodes):
            end(down)
            succeeded(up.ask())
            down.start()
            succeeded(down.ask())
            site.await_agreement()


def test_a_new_replica_serves_under_a_daily_quota_while_the_first_is_away(tmp_path, server):
    with Replicas(tmp_path, 1, models=[entry(server)], quotas=[{"name": "ample", "tokensPerDay": 10**7}]) as site:
        [first] = site.nodes
        succeeded(first.ask())
        second = site.add_replica()
        site.await_agreement()
        first.kill()
        succeeded(second.ask())


def test_concurrent_requests_count_once(tmp_path, server):
    def hold(handler, body):
        server.released.wait()
        repeat(handler, body)

    quota = {"name": "few", "each": "user", "concurrentRequests": 1}
    with (
        Replicas(tmp_path, 2, models=[entry(server)], quotas=[quota]) as site,
        concurrent.futures.ThreadPoolExecutor() as users,
    ):
        first, second = site.nodes
        server.script = hold
        held = users.submit(first.ask, "Held.")
        try:
            wait_for("the server has it", lambda: "Held." in str(server.generated), SECONDS)
            assert second.ask(headers={"Mesh-Deadline": "0.1"}).status_code == 429
            waiting = users.submit(second.ask)
            wait_for("it waits", lambda: metric(second, "meshnode_requests_waiting") == 1, SECONDS)
        finally:
            server.released.set()
        succeeded(held.result())
        succeeded(waiting.result())


@pytest.mark.parametrize("window", ["tokensPerDay", "tokensPerMonth"])
def test_a_budget_is_spent_only_when_its_tokens_are_used(tmp_path, server, window):
    """Each request reserves more than half of the budget."""
    quota = {"name": "budget", "each": "user", window: 2000}
    with Replicas(tmp_path, 3, models=[entry(server)], quotas=[quota]) as site:
        def ask(turn):
            return site.nodes[turn % 3].ask(max_tokens=1200)

        with concurrent.futures.ThreadPoolExecutor() as users:
            assert {answer.status_code for answer in users.map(ask, range(3))} == {200}
        refused = next(answer for answer in map(ask, range(100)) if not answer.is_success)
        assert refused.json()["error"]["code"] == "insufficient_quota", refused.text
        used = len(server.generated) * sum(USAGE.values())
        assert 2000 - 1200 - 10 < used < 2000 - 1200 + sum(USAGE.values())


def remaining(node):
    return succeeded(node.client.get("/v1/quotas"))["quotas"][0]["remaining"]


def test_a_burst_at_all_replicas_gets_exactly_the_budget(tmp_path, server):
    tokens = sum(USAGE.values())
    quota = {"name": "budget", "tokensPerMonth": 20 * tokens}
    with (
        Replicas(tmp_path, 3, models=[entry(server)], quotas=[quota]) as site,
        concurrent.futures.ThreadPoolExecutor(60) as users,
    ):
        # It reserves more than it uses, but less than two requests use.
        answers = users.map(lambda turn: site.nodes[turn % 3].ask(max_tokens=tokens).status_code, range(60))
        assert collections.Counter(answers) == {200: 19, 429: 41}
        assert [remaining(node) for node in site.nodes] == [tokens] * 3


@pytest.mark.parametrize("window", ["tokensPerDay", "tokensPerMonth"])
def test_the_count_outlasts_every_change_of_the_replicas(tmp_path, server, window):
    def expect_count(node):
        succeeded(node.ask())
        assert remaining(node) == 1000 - len(server.generated) * sum(USAGE.values())

    with Replicas(tmp_path, 0, models=[entry(server)], quotas=[{"name": "budget", window: 1000}]) as site:
        first = site.add_replica(siteSecretFile=None)
        expect_count(first)
        stop(first)
        first.restart(siteSecretFile=site.settings["siteSecretFile"])
        second = site.add_replica()
        expect_count(second)
        stop(second)
        expect_count(first)
        # It has never met the second, and the first has lost its file.
        third = site.add_replica()
        first.kill()
        (state_of(first) / "quotas.json").unlink()
        first.start()
        expect_count(first)
        expect_count(third)


def test_the_reservations_of_a_dead_replica_are_free_again(tmp_path, server):
    def hold(handler, body):
        if "Held." in str(body):
            server.released.wait()
        repeat(handler, body)

    server.script = hold
    with (
        Replicas(tmp_path, 2, models=[entry(server)], quotas=[{"name": "budget", "tokensPerDay": 2000}]) as site,
        concurrent.futures.ThreadPoolExecutor() as users,
    ):
        first, second = site.nodes
        users.submit(first.ask, "Held.", max_tokens=1200)
        wait_for("the second knows of it", lambda: remaining(second) < 1200, SECONDS)
        first.kill()
        succeeded(second.ask(max_tokens=1200))


@pytest.mark.parametrize("stream", [False, True])
def test_a_retry_joins_the_request_that_runs_at_another_replica(site, server, stream):
    def hold(handler, body):
        server.released.wait()
        repeat(handler, body)

    def ask(node, text="Once."):
        return node.ask(text, headers={"Idempotency-Key": "k"}, stream=stream)

    server.script = hold
    first, second = site.nodes
    with concurrent.futures.ThreadPoolExecutor() as users:
        try:
            original = users.submit(ask, first)
            wait_for("the server has it", lambda: server.generated, SECONDS)
            retry = users.submit(ask, second)
            wait_for("the retry waits", lambda: metric(first, "meshnode_replayed_total") == 1, SECONDS)
            assert ask(second, "Another.").json()["error"]["code"] == "idempotency_key_reused"
        finally:
            server.released.set()
    assert retry.result().text == original.result().text and "Once." in retry.result().text
    assert retry.result().headers["Idempotent-Replayed"] == "true" and len(server.generated) == 1


def test_a_retry_runs_when_the_replica_of_its_request_dies(site, server):
    def hold_the_first(handler, body):
        if len(server.generated) == 1:
            server.released.wait()
        repeat(handler, body)

    server.script = hold_the_first
    first, second = site.nodes
    headers = {"Idempotency-Key": "k"}
    with concurrent.futures.ThreadPoolExecutor() as users:
        users.submit(first.ask, headers=headers)
        wait_for("the server has it", lambda: server.generated, SECONDS)
        retry = users.submit(second.ask, headers=headers)
        wait_for("the retry waits", lambda: metric(first, "meshnode_replayed_total") == 1, SECONDS)
        first.kill()
        succeeded(retry.result())


def test_a_report_fails_while_a_replica_is_away(site):
    first, second = site.nodes
    request = [node.ask() for node in site.nodes][1].headers["X-Request-Id"]
    month = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m")
    wait_for("both are counted", lambda: first.read("/mesh/usage")["rows"][0]["requests"] == 2, SECONDS)
    second.kill()
    for command in (["usage"], ["usage", "report", "--month", month]):
        refused, partial = first.command(*command, "--csv"), first.command(*command, "--csv", "--partial")
        assert (refused.returncode, refused.stdout) == (1, "") and "gpu/n2" in refused.stderr
        assert partial.returncode == 0 and ",1,0," in partial.stdout and "gpu/n2" in partial.stderr
    assert "gpu/n2" in first.command("receipts").stderr
    for path in ("/mesh/requests/", "/mesh/receipts/", "/v1/provenance/"):
        assert first.client.get(path + request, headers=OPERATOR).json()["error"]["code"] == "replica_away"
    for path in ("failures", "batches", "quotas", "usage/disputes", "usage/statements"):
        wait_for(path, lambda path=path: first.read(f"/mesh/{path}")["replicasAway"] == ["gpu/n2"], SECONDS)


def test_a_local_model_takes_the_sites_secret(tmp_path, server):
    with Replicas(tmp_path, 1, models=[entry(server, policy="local")]) as site:
        public = site.add_replica(models=[])
        without = site.add_replica(models=[], siteSecretFile=None)
        impostor = site.add_replica(models=[], siteSecretFile=write_secret(tmp_path / "other.secret"))
        for node in (public, without, impostor):
            node.await_state("running")
        assert "siteSecretFile" in without.ask().json()["error"]["message"]
        assert not impostor.ask().is_success and not server.generated
        succeeded(public.ask())


def test_a_servers_slots_count_once(tmp_path, server):
    def slots(node):
        return sum(model["slots"] for one in node.read("/mesh/load")["sites"] for model in one["models"])

    model = entry(server)
    model["backend"]["slots"] = 5
    with Replicas(tmp_path, 2, models=[model]) as site:
        first, second = site.nodes
        wait_for("both offer it", lambda: len(first.read("/mesh/catalog")["models"][0]["sites"]) == 2, SECONDS)
        wait_for("the slots are divided", lambda: slots(first) == 5, SECONDS)
        stop(second)
        wait_for("one has them all", lambda: metric(first, "meshnode_admission_slots") == 5, SECONDS)


def test_a_drained_replica_leaves_its_slots_to_the_others(tmp_path, server):
    model = entry(server)
    model["backend"]["slots"] = 8
    with Replicas(tmp_path, 2, models=[model]) as site:
        first, second = site.nodes
        for command, slots in (("drain", 8), ("undrain", 4)):
            second.command(command).check_returncode()
            wait_for(f"it has {slots}", lambda slots=slots: metric(first, "meshnode_admission_slots") == slots, SECONDS)


@pytest.mark.parametrize("leave", [lambda node: node.command("drain"), lambda node: node.process.terminate()],
                         ids=["drain", "stop"])
def test_a_replica_that_leaves_keeps_only_the_slots_in_use(tmp_path, server, leave):
    def hold(handler, body):
        server.released.wait()
        repeat(handler, body)

    server.script = hold
    model = entry(server)
    model["backend"]["slots"] = 8
    with Replicas(tmp_path, 2, models=[model]) as site, concurrent.futures.ThreadPoolExecutor() as users:
        first, second = site.nodes
        try:
            wait_for("it has half", lambda: metric(first, "meshnode_admission_slots") == 4, SECONDS)
            held = users.submit(second.ask)
            wait_for("the server has it", lambda: server.generated, SECONDS)
            leave(second)
            wait_for("it has the rest", lambda: metric(first, "meshnode_admission_slots") == 7, SECONDS)
        finally:
            server.released.set()
        succeeded(held.result())


def test_connect_tries_the_replicas_of_a_key(site, tmp_path):
    first, second = site.nodes
    user = User(tmp_path)
    user.environment["MESHNODE_TOKEN"] = new_key(first)["key"]
    with connected(user, "--node", first.api) as local:
        wait_for("it knows the replica", lambda: "gpu/n2" in str(local.status()["nodes"]), SECONDS)
        first.kill()
        assert local.chat("m").headers["x-mesh-entry"] == "gpu/n2"
        second.kill()
        assert local.chat("m").status_code == 503


def test_connect_does_not_call_a_key_revoked_while_its_node_is_down(tmp_path, server):
    with Replicas(tmp_path, 0, models=[entry(server)]) as site:
        first, _ = (site.add_replica(siteSecretFile=None) for _ in range(2))
        user = User(tmp_path)
        made = new_key(first)
        user.environment["MESHNODE_TOKEN"] = made["key"]
        with connected(user, "--node", first.api) as local:
            wait_for("it knows the other node", lambda: "gpu/n2" in str(local.status()["nodes"]), SECONDS)
            first.kill()
            assert local.chat("m").status_code == 503
            first.start()
            succeeded(first.client.delete(f"/v1/keys/{made['id']}"))
            wait_for("the key is refused", lambda: local.chat("m").status_code == 401, SECONDS)


def test_a_replica_catches_up_before_it_serves(site):
    first, second = site.nodes
    old = new_key(first)
    second.kill()
    revoked = first.command("keys", "revoke", old["id"])
    assert revoked.returncode == 0 and "gpu/n2" in revoked.stderr
    await_finding(first, "the replica gpu/n2 is away")
    new = new_key(first)
    second.start()
    first.process.send_signal(signal.SIGSTOP)
    assert [status(second, made["key"]) for made in (old, new)] == [401, 200]


def test_changes_on_both_sides_of_a_partition_are_joined(site):
    first, second = site.nodes
    contested = new_key(first, expiresInSeconds=86_400)
    second.kill()
    succeeded(first.client.delete(f"/v1/keys/{contested['id']}"))
    keys = [new_person(first, "alice")]
    first.kill()
    second.start()
    operate(second, "POST", f"/mesh/keys/{contested['id']}/extend", {})
    keys.append(new_person(second, "bob"))
    first.start()
    for node in site.nodes:
        wait_for("the revocation wins", lambda node=node: status(node, contested["key"]) == 401, SECONDS)
        wait_for("both people work", lambda node=node: [status(node, key) for key in keys] == [200, 200], SECONDS)


@pytest.mark.parametrize("lost", [None, "replicas.db", "keys.db"])
def test_an_old_backup_brings_nothing_back(site, tmp_path, lost):
    first, second = site.nodes
    made = new_key(first)
    alice = new_person(first, "alice")
    second.kill()
    shutil.copytree(state_of(second), tmp_path / "backup")
    second.start()
    succeeded(second.client.delete(f"/v1/keys/{made['id']}"))
    operate(second, "DELETE", "/mesh/users/alice")
    kept = new_key(second)["key"]
    second.kill()
    shutil.rmtree(state_of(second))
    shutil.copytree(tmp_path / "backup", state_of(second), ignore=shutil.ignore_patterns(f"{lost}*"))
    second.start()
    for node in (second, first):
        assert [status(node, key) for key in (made["key"], alice, kept)] == [401, 401, 200]


def test_a_replica_that_was_away_for_a_year(tmp_path):
    class Lasting(Replicas):
        certificate_life = datetime.timedelta(seconds=2 * YEAR)

    clock = Clock(tmp_path)
    with Lasting(tmp_path, 2, clock.environment) as site:
        first, second = site.nodes
        new_person(first, "alice")
        second.kill()
        operate(first, "DELETE", "/mesh/users/alice")
        clock.set(YEAR)
        first.restart()
        bob = new_person(first, "bob")
        second.start()
        site.await_agreement()
        assert status(second, bob) == 200
        for node in site.nodes:
            assert [user["name"] for user in node.read("/mesh/users")["users"]] == ["bob"]


def test_nodes_in_use_become_replicas(tmp_path):
    with Replicas(tmp_path, 0) as site:
        nodes = [site.add_replica(siteSecretFile=None) for _ in range(2)]
        keys = [new_person(node, name) for node in nodes for name in ("alice", f"only-{node.settings['node']}")]
        for node in nodes:
            node.restart(siteSecretFile=site.settings["siteSecretFile"])
        for node in nodes:
            wait_for("all keys work", lambda node=node: {status(node, key) for key in keys} == {200}, SECONDS)
        await_finding(nodes[0], "alice")
        refused = nodes[1].client.delete("/mesh/users/alice", headers=OPERATOR).json()["error"]
        assert refused["code"] == "user_name_ambiguous"
        one, _ = re.findall(r"(\S+) \(added by", refused["message"])
        assert nodes[1].command("users", "remove", one).returncode == 0
        assert sorted(status(nodes[0], key) for key in keys) == [200, 200, 200, 401]


def test_a_node_without_the_secret_learns_nothing(site, tmp_path):
    first = site.nodes[0]
    strangers = [site.add_replica(siteSecretFile=secret) for secret in (None, write_secret(tmp_path / "other"))]
    await_finding(first, "gpu/n4 has another site secret")
    key = new_person(first, "someone-unusual")
    for stranger in strangers:
        assert status(stranger, key) == 401
        assert status(first, new_key(stranger)["key"]) == 401
        assert not any(b"someone-unusual" in content for content in contents(state_of(stranger)).values())
    secret = (tmp_path / "site.secret").read_text().strip()
    assert not any(secret in node.log for node in site.nodes)


@pytest.mark.parametrize(
    ("text", "mode", "words"),
    [("short", 0o600, "openssl rand -hex 32"), ("a" * 64, 0o644, "chmod"), ("", 0o600, "empty")],
)
def test_a_bad_secret_is_refused(tmp_path, text, mode, words):
    with Replicas(tmp_path, 1) as site:
        [node] = site.nodes
        node.kill()
        (tmp_path / "site.secret").write_text(text)
        (tmp_path / "site.secret").chmod(mode)
        for command in (["check"], ["serve", "--config"]):
            refused = run(*command, node.path)
            said = refused.stdout + refused.stderr
            assert refused.returncode != 0 and "site.secret" in said and words in said, said


def test_status_names_a_replica_with_other_rules(site):
    first, second = site.nodes
    assert "replica" not in first.command("status").stdout
    second.reload(quotas=[{"name": "few", "requestsPerMinute": 6}], models=[])
    await_finding(first, "the replica gpu/n2 has other models or rules: model m, quotas")


def test_a_replica_says_that_it_stops_and_still_serves(site):
    first, _ = site.nodes
    first.process.send_signal(signal.SIGTERM)
    wait_for("it is not ready", lambda: "about to stop" in first.client.get("/readyz").text, SECONDS)
    answer = httpx.post(f"{first.api}/v1/chat/completions", json=question("m"), headers=bearer(TOKENS["user"]))
    assert answer.status_code == 200
    assert first.process.wait(SECONDS) == 0


def test_a_new_replica_fetches_100_000_keys(tmp_path):
    with Replicas(tmp_path, 0) as site:
        first = site.add_replica(siteSecretFile=None)
        key = new_person(first, "alice")
        stop(first)
        with contextlib.closing(sqlite3.connect(state_of(first) / "keys.db")) as database, database:
            [row] = database.execute("SELECT * FROM keys")
            copies = ((f"{number:012x}", secrets.token_hex(32), *row[2:]) for number in range(99_999))
            database.executemany(f"INSERT INTO keys VALUES ({', '.join('?' * len(row))})", copies)
        first.restart(siteSecretFile=site.settings["siteSecretFile"])
        second = site.add_replica()
        assert status(second, key) == 200
        assert len(second.read("/v1/keys?all=true")["data"]) == 100_000
        assert "replicasAway" not in json.dumps(operate(second, "DELETE", f"/v1/keys/{row[0]}"))
        assert status(first, key) == 401

"""A waiting request has used nothing, is checked again, and is never lost. Most tests have a queue of hundreds."""

import collections
import json
import resource
import signal
import time

import pytest

from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import CONTEXT_TOKENS, USAGE, completion
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import metric
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.long_queue import ALICE, BOB, REQUESTS, SLOTS, WAITING, Crowd, LongQueue, tokens

ANSWER_TOKENS = sum(USAGE.values())
BUDGET = 100_000
#: A node that has stood still for so long blames no other for a lost connection.
STALL_SECONDS = 1


@pytest.fixture(params=["at the entry", "at another site", "streams at another site"])
def queue(request, tmp_path):
    with LongQueue(tmp_path, is_far="another" in request.param, is_stream="streams" in request.param) as sites:
        yield sites


@pytest.fixture
def far_queue(tmp_path):
    with LongQueue(tmp_path, is_far=True) as sites:
        yield sites


def limit_users(queue: LongQueue, **limits: int) -> None:
    queue.entry.reload(quotas=[{"name": "users", "each": "user", **limits}])


def asks_idle_model(queue: LongQueue, token: str) -> bool:
    return queue.entry.ask(name="idle", headers=bearer(token)).status_code == 200


# Quotas

def test_it_holds_no_quota_and_is_charged_the_servers_count(queue):
    limit_users(queue, tokensPerDay=BUDGET, concurrentRequests=SLOTS + 1)
    # Requests that arrive together take the quota for a moment, so the slots are taken first.
    crowds = [queue.send(SLOTS, max_tokens=1000)]
    wait_for("the slots are taken", lambda: len(queue.server.held) == SLOTS, SECONDS)
    left = queue.tokens_left()
    crowds.append(queue.send(WAITING, max_tokens=1000))
    queue.await_waiting(WAITING, queue.entry)
    # One that has waited for the quota keeps it in the model's queue.
    wait_for("the quota is free", lambda: queue.tokens_left() >= left - (BUDGET - left) // SLOTS, SECONDS)
    queue.server.released.set()
    assert [crowd.outcomes() for crowd in crowds] == [{"200": SLOTS}, {"200": WAITING}]
    wait_for("all are charged", lambda: queue.tokens_left() == BUDGET - REQUESTS * ANSWER_TOKENS, SECONDS)


def test_it_does_not_hold_up_its_users_other_requests(queue):
    limit_users(queue, tokensPerDay=BUDGET, concurrentRequests=SLOTS + 2)
    queue.send(max_tokens=1000)
    queue.await_waiting(WAITING, queue.entry)
    assert asks_idle_model(queue, ALICE)


def test_it_costs_nothing_if_its_client_leaves(queue):
    limit_users(queue, tokensPerDay=BUDGET)
    queue.send(SLOTS, BOB)
    wait_for("the slots are taken", lambda: len(queue.server.held) == SLOTS, SECONDS)
    with queue.send():
        queue.await_waiting(REQUESTS)
    queue.await_waiting(0)
    assert queue.tokens_left() == BUDGET


@pytest.mark.parametrize("limit", ["tokensPerDay", "tokensPerMonth", "tokensPerMinute"])
def test_reservations_spend_no_quota(queue, limit):
    """One reservation fits at a time, and all answers together need a tenth of the limit."""
    limit_users(queue, **{limit: BUDGET})
    queue.home.reload(models=queue.models(contextTokens=BUDGET))
    crowd = queue.send(max_tokens=BUDGET * 2 // 3)
    queue.await_waiting(REQUESTS - 1, queue.entry)
    queue.server.released.set()
    assert crowd.outcomes() == {"200": REQUESTS}


def test_answers_of_unknown_length_exceed_a_budget_by_less_than_one(queue):
    budget = 10 * CONTEXT_TOKENS
    limit_users(queue, tokensPerDay=budget)
    queue.home.reload(models=queue.models(slots=REQUESTS))
    queue.server.usage["completion_tokens"] = CONTEXT_TOKENS - USAGE["prompt_tokens"]
    crowd = queue.send(max_tokens=None)
    queue.await_waiting(REQUESTS - 10, queue.entry)
    queue.server.released.set()
    assert crowd.outcomes() == {"200": 10, "429 insufficient_quota": REQUESTS - 10}


def test_a_limit_on_concurrent_requests_queues(queue):
    limit_users(queue, concurrentRequests=1)
    crowd = queue.send()
    queue.await_waiting(REQUESTS - 1, queue.entry)
    assert asks_idle_model(queue, BOB)
    queue.server.released.set()
    answers = crowd.answers()
    assert {answer.outcome for answer in answers} == {"200"} and queue.server.peak == 1
    assert any("cause=quota" in answer.headers.get("X-Mesh-Wait", "") for answer in answers)


def test_a_limit_on_concurrent_guests_queues(far_queue):
    far_queue.home.reload(quotas=[{"name": "guests", "each": "peer", "concurrentRequests": 1}])
    crowd = far_queue.send()
    far_queue.await_waiting(REQUESTS - 1)
    far_queue.server.released.set()
    assert crowd.outcomes() == {"200": REQUESTS} and far_queue.server.peak == 1


def test_a_wait_for_a_quota_ends_at_the_deadline(far_queue):
    limit_users(far_queue, concurrentRequests=1)
    far_queue.send()
    far_queue.await_waiting(REQUESTS - 1, far_queue.entry)
    refused = far_queue.entry.ask(headers=bearer(ALICE) | {"Mesh-Deadline": "0.2"})
    assert (refused.status_code, refused.headers["Retry-After"]) == (429, "1")


# Checks

def block(queue: LongQueue) -> None:
    body = {"kind": "user", "subject": "alice", "reason": "a test"}
    queue.entry.client.post("/mesh/blocks", json=body, headers=OPERATOR).raise_for_status()


WITHDRAWALS = {
    "401 invalid_token": lambda queue: queue.entry.reload(tokens=tokens(bob=BOB)),
    "403 access_denied": lambda queue: queue.home.reload(models=queue.models(access={"users": ["bob"]})),
    "429 insufficient_quota": lambda queue: limit_users(queue, concurrentRequests=0),
    "503 model_not_running": lambda queue: queue.home.reload(models=[queue.idle_model]),
}


@pytest.mark.parametrize("outcome", WITHDRAWALS)
def test_a_reload_reaches_it(queue, outcome):
    crowd = queue.fill()
    WITHDRAWALS[outcome](queue)
    # At its own node, a new quota is checked when its turn comes.
    if queue.is_far or "quota" not in outcome:
        queue.await_waiting(0)
    queue.server.released.set()
    assert crowd.outcomes() == {"200": SLOTS, outcome: WAITING}
    assert len(queue.server.generated) == SLOTS


def test_a_token_that_is_removed_just_before_its_turn_starts_nothing(tmp_path):
    with LongQueue(tmp_path, is_far=False) as queue:
        crowd = queue.fill()
        queue.entry.reload(tokens=tokens(bob=BOB))
        queue.server.released.set()
        assert crowd.outcomes() == {"200": SLOTS, "401 invalid_token": WAITING}


def test_stored_work_of_a_removed_token_leaves_the_queue(tmp_path):
    with LongQueue(tmp_path, is_far=False) as queue:
        queue.home.restart(responses={"store": True})
        queue.await_offer("home")
        crowd = queue.fill(BOB)
        body = {"model": "m", "input": "Later.", "background": True}
        queue.home.client.post("/v1/responses", json=body, headers=bearer(ALICE)).raise_for_status()
        wait_for("it waits", lambda: metric(queue.home, "meshnode_admission_waiting") == WAITING + 1, SECONDS)
        queue.home.reload(tokens=tokens(bob=BOB))
        queue.server.released.set()
        assert crowd.outcomes() == {"200": REQUESTS} and "Later." not in str(queue.server.generated)


def test_a_block_ends_it(queue):
    crowd = queue.fill()
    block(queue)
    assert crowd.outcomes() == {"403 user_blocked": REQUESTS}
    queue.await_waiting(0)


@pytest.mark.parametrize(("command", "database", "outcome"), [
    (["keys", "revoke"], "keys.db", "403 key_blocked"),
    (["users", "remove"], "users.db", "403 user_blocked"),
], ids=["a key", "a person"])
def test_its_error_is_the_same_if_a_withdrawal_is_slow_to_be_saved(queue, command, database, outcome):
    node = queue.entry
    key = node.command("users", "add", "carol", "--key").stdout.strip()
    [listed] = node.read("/v1/keys?all=true")["data"]
    others = queue.send(SLOTS, BOB)
    wait_for("the slots are taken", lambda: len(queue.server.held) == SLOTS, SECONDS)
    crowd = queue.send(WAITING, key)
    queue.await_waiting(WAITING)
    with node.unwritable(database):
        node.command(*command, listed["id"] if "keys" in command else "carol")
        assert crowd.outcomes() == {outcome: WAITING}
    queue.server.released.set()
    assert others.outcomes() == {"200": SLOTS}


def test_a_removal_that_cannot_be_saved_ends_running_requests_too(far_queue):
    node = far_queue.entry
    crowd = far_queue.fill(node.command("users", "add", "carol", "--key").stdout.strip())
    with node.unwritable("users.db"):
        assert "locked out" in node.command("users", "remove", "carol").stderr
        assert crowd.outcomes() == {"403 user_blocked": REQUESTS}


def test_it_goes_to_its_models_new_server(queue):
    crowd = queue.fill()
    new = queue.add_server()
    new.released.set()
    queue.home.reload(models=queue.models(new))
    wait_for("the new server has the queue", lambda: len(new.generated) == WAITING, SECONDS)
    queue.server.released.set()
    assert crowd.outcomes() == {"200": REQUESTS}


def test_the_requests_of_before_a_reload_keep_their_slots(queue):
    crowd = queue.fill()
    queue.home.reload(models=queue.models(slots=SLOTS + 1))
    wait_for("the new gate has the queue",
             lambda: metric(queue.home, "meshnode_admission_waiting") == WAITING - 1, SECONDS)
    queue.server.released.set()
    assert crowd.outcomes() == {"200": REQUESTS} and queue.server.peak <= SLOTS + 1


# Failures and stops

ENDS = {
    "its node is killed": lambda queue: queue.home.kill(),
    "its node stops": lambda queue: queue.home.process.send_signal(signal.SIGTERM),
    "its server dies": lambda queue: queue.server.die(),
    "its node is drained": lambda queue: queue.home.command("drain").check_returncode(),
}


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("is_stream", [False, True], ids=["whole", "streams"])
def test_it_goes_on_elsewhere_without_a_retry(tmp_path, end, is_stream):
    with LongQueue(tmp_path, is_far=True, is_stream=is_stream) as queue:
        crowd = queue.fill()
        spare = queue.add_spare()
        ENDS[end](queue)
        running_at_home = SLOTS if end in ("its node stops", "its node is drained") else 0
        wait_for("the other site has them all", lambda: queue.waiting_at_spare() == REQUESTS - running_at_home, SECONDS)
        spare.released.set()
        queue.server.released.set()
        assert crowd.outcomes() == {"200": REQUESTS}
        assert metric(queue.entry, "meshnode_retries_total") <= SLOTS


def test_a_server_that_refuses_its_connection_costs_it_no_retry(far_queue):
    def answer_and_close(handler, _):
        far_queue.server.released.wait()
        body = json.dumps(completion()).encode()
        handler.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    far_queue.server.script = answer_and_close
    crowd = far_queue.send()
    far_queue.await_waiting(WAITING)
    spare = far_queue.add_spare()
    far_queue.server.stop_listening()
    far_queue.server.released.set()
    wait_for("the other site has them all",
             lambda: far_queue.waiting_at_spare() == REQUESTS - len(far_queue.server.generated), SECONDS)
    spare.released.set()
    assert crowd.outcomes() == {"200": REQUESTS}
    assert metric(far_queue.entry, "meshnode_retries_total") == 0


def test_it_does_not_leave_a_slow_site_for_the_one_that_has_died(far_queue):
    entry = far_queue.entry
    # With one loop, a request finds the open connections. With slow probes, gossip gives no verdict on either site.
    entry.restart(loops=1, gossip={"probeTimeoutSeconds": 60})
    far_queue.await_offer("home")
    assert asks_idle_model(far_queue, ALICE)
    far_queue.enter_context(Crowd(far_queue.home, SLOTS, BOB))
    wait_for("the slots are taken", lambda: len(far_queue.server.held) == SLOTS, SECONDS)
    # An interactive request would move to the new site by itself.
    crowd = far_queue.send(1, service_tier="flex")
    far_queue.await_waiting(1)
    spare = far_queue.add_spare()
    entry.ask(name="idle", headers={"Mesh-Site": "spare"}).raise_for_status()
    with entry.paused():
        time.sleep(STALL_SECONDS)
    with far_queue.spare.paused():
        far_queue.home.kill()
        wait_for("the loss is noticed", lambda: metric(entry, "meshnode_stale_retries_total"), SECONDS)
        wait_for("it waits for a new connection",
                 lambda: crowd.answered() or metric(entry, "meshnode_requests_waiting"), SECONDS)
    spare.released.set()
    assert crowd.outcomes() == {"200": 1}


def test_a_node_that_stops_answers_it_at_once(queue):
    crowd = queue.fill()
    queue.entry.process.send_signal(signal.SIGTERM)
    wait_for("the queue is answered", lambda: len(crowd.answered()) == WAITING, SECONDS)
    queue.server.released.set()
    answers = crowd.answers()
    assert collections.Counter(answer.outcome for answer in answers) == {"200": SLOTS, "503 mesh_overloaded": WAITING}
    assert sum(answer.headers["Retry-After"] == "1" and "is stopping" in answer.text for answer in answers) == WAITING
    assert queue.entry.process.wait(SECONDS) == 0


@pytest.mark.parametrize("end", ["its node stops", "its node is drained"])
def test_a_node_hands_its_own_users_to_another_site(tmp_path, end):
    with LongQueue(tmp_path, is_far=False) as queue:
        queue.home.restart(routing={"policy": "home"})
        queue.await_offer("home")
        crowd = queue.fill()
        spare = queue.add_spare()
        spare.released.set()
        ENDS[end](queue)
        wait_for("the other site has answered", lambda: len(crowd.answered()) == WAITING, SECONDS)
        queue.server.released.set()
        assert crowd.outcomes() == {"200": REQUESTS} and len(queue.server.generated) == SLOTS


def test_a_drained_node_serves_what_no_other_can(tmp_path):
    with LongQueue(tmp_path, is_far=False) as queue:
        crowd = queue.fill()
        ENDS["its node is drained"](queue)
        assert asks_idle_model(queue, BOB)
        queue.server.released.set()
        assert crowd.outcomes() == {"200": REQUESTS}


# The bound

def test_at_the_bound_the_user_with_the_most_loses_one(queue):
    queue.home.reload(limits={"connections": 2 * WAITING})
    crowds = [queue.fill()]
    refused = queue.send(REQUESTS // 2).answers()
    assert {(answer.outcome, "Retry-After" in answer.headers) for answer in refused} == {("503 mesh_overloaded", True)}
    crowds.append(queue.send(10, BOB))
    wait_for("ten of hers have made room", lambda: len(crowds[0].answered()) == 10, SECONDS)
    assert asks_idle_model(queue, BOB) and queue.home.client.get("/readyz").is_success
    queue.server.released.set()
    assert [crowd.outcomes() for crowd in crowds] == [{"200": REQUESTS - 10, "503 mesh_overloaded": 10}, {"200": 10}]


def test_by_default_15000_may_wait_if_the_descriptors_allow(far_queue):
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    assert metric(far_queue.home, "meshnode_requests_waiting_limit") == min(15_000, descriptors // 3 * 2)

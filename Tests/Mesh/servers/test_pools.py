"""A model with several fixed servers."""

import concurrent.futures
import contextlib
import threading

import pytest

from testkit.inference.server_stand_in import CRASH, MISTAKE, NAME, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, DIALECTS, SECONDS, Pair, question


@pytest.fixture
def pool(tmp_path):
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(contextlib.closing(StandIn())) for _ in range(3)]
        backend = {"urls": [server.url for server in servers], "slots": 2}
        pair = stack.enter_context(Pair(tmp_path, backend=backend, server=servers[0]))
        wait_for("all servers are up", lambda: pair.metric(pair.serving, "meshnode_pool_server_up") == 3, SECONDS)
        yield pair, servers


def hold(servers):
    """Makes the servers keep their requests until the event is set."""
    released = threading.Event()
    held = [[] for _ in servers]

    for server, requests in zip(servers, held):
        def script(handler, body, requests=requests):
            requests.append(body)
            released.wait(SECONDS)
            handler.answer(200, completion())
        server.script = script
    return released, held


def test_other_nodes_see_one_offer_with_all_slots(pool):
    pair, servers = pool
    assert len(pair.read(pair.entry, "/mesh/catalog")["models"][0]["sites"]) == 1
    wait_for("six slots", lambda: pair.read(pair.entry, "/mesh/route?model=m")["candidates"][0]["slots"] == 6, SECONDS)
    servers[1].stop_listening()
    wait_for("four slots", lambda: pair.read(pair.entry, "/mesh/route?model=m")["candidates"][0]["slots"] == 4, SECONDS)
    assert [pair.ask(path).status_code for path in DIALECTS] == [200] * 3


def test_the_least_busy_server_answers_and_none_gets_more_than_its_slots(pool):
    pair, servers = pool
    released, held = hold(servers)
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        asked = []
        for count in range(1, 7):
            asked.append(threads.submit(pair.ask, CHAT, f"Question {count}."))
            wait_for("it has arrived", lambda: sum(map(len, held)) == len(asked), SECONDS)
            assert max(map(len, held)) - min(map(len, held)) <= 1
        asked.append(threads.submit(pair.ask, CHAT, "One too many."))
        wait_for("it waits", lambda: pair.metric(pair.serving, "meshnode_admission_waiting") == 1, SECONDS)
        released.set()
        assert [future.result().status_code for future in asked] == [200] * 7
    assert pair.metric(pair.serving, "meshnode_pool_server_running") == 0


@pytest.mark.parametrize("node", ["entry", "serving"])
def test_a_conversation_stays_with_its_server(pool, node):
    pair, servers = pool
    client = getattr(pair, node)
    released, held = hold(servers)
    with concurrent.futures.ThreadPoolExecutor(3) as threads:
        for count in range(3):
            threads.submit(client.post, CHAT, json=question(CHAT, f"Conversation {count}."))
            wait_for("it has arrived", lambda count=count: sum(map(len, held)) == count + 1, SECONDS)
        released.set()
    for requests in held:
        turns = [*requests[0]["messages"], {"role": "assistant", "content": "So."}, {"role": "user", "content": "And?"}]
        assert client.post(CHAT, json=question(CHAT, messages=turns)).status_code == 200
        assert [len(request["messages"]) for request in requests] == [1, 3]


def crash(handler, _):
    handler.answer(500, CRASH)


def hang_up(handler, _):
    handler.close_connection = True


def be_busy(handler, _):
    handler.refuse(429, "too many requests")


def lose_the_model(handler, _):
    handler.refuse(404, f"The model `{NAME}` does not exist.")


@pytest.mark.parametrize("fault", [crash, hang_up, be_busy, lose_the_model])
def test_a_server_that_fails_costs_a_retry_inside_the_site(pool, fault):
    pair, servers = pool
    servers[0].script = servers[1].script = fault
    response = pair.ask(CHAT)
    assert response.status_code == 200 and "tries=1;" in response.headers["X-Mesh-Route"]
    assert len(servers[2].generated) == 1


def test_a_mistake_is_not_repeated_and_the_last_failure_is_passed_on(pool):
    pair, servers = pool
    asked = []
    for server in servers:
        server.script = lambda handler, body: (asked.append(body), handler.answer(400, MISTAKE))
    assert (pair.ask(CHAT).status_code, len(asked)) == (400, 1)
    for server in servers:
        server.script = crash
    assert "EngineCore" in pair.ask(CHAT).text


def test_the_offer_is_what_all_servers_can_do(pool):
    pair, servers = pool
    servers[2].cards[0]["max_model_len"] = 1024

    def context():
        return pair.read(pair.entry, "/mesh/catalog")["models"][0]["sites"][0]["contextTokens"]
    wait_for("the shortest context counts", lambda: context() == 1024, SECONDS)


def test_users_are_not_told_the_address_of_a_dead_server(tmp_path):
    with Pair(tmp_path, {"health": {"intervalSeconds": 300}}) as pair:
        pair.server.script = hang_up
        message = pair.ask(CHAT).json()["error"]["message"]
        assert message == "the server of site serving does not answer"
        wait_for("operators are",
                 lambda: f"{pair.server.url}: a request got no" in pair.logs["serving"].read_text(), SECONDS)

"""When a server gets a request, how chat and batches share a pool, and who may wait how long."""

import concurrent.futures
import contextlib
import re
import threading

import pytest

from testkit.inference.caching_server import CachingServer
from testkit.inference.engine_costs import Costs
from testkit.processes import wait_for
from testkit.rigs.caching_sites import text
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.pooled_sites import USER_TOKENS, PooledSites

FAST = Costs(prompt_tokens_per_second=1e9, token_seconds=1e-6)


class GatedServer(CachingServer):
    """Reads no prompt until it is opened, and reports those that wait. A prompt's first word is its name."""

    def __init__(self):
        self.arrivals = []
        self.opened = threading.Event()
        self.is_memory_full = False
        self.polls = 0
        super().__init__(FAST)

    def read_prompt(self, text, salt):
        self.arrivals.append(text.split()[0])
        self.opened.wait(SECONDS)
        return super().read_prompt(text, salt)

    def metrics(self):
        self.polls += 1
        held = 0 if self.opened.is_set() else len(self.arrivals)
        values = {"num_requests_running": held, "num_requests_waiting": 0, "kv_cache_usage_perc": 1}
        if not self.is_memory_full:
            values = {"num_requests_running": 0, "num_requests_waiting": held}
        return "".join(f"vllm:{name} {value}\n" for name, value in values.items())


def gauge(node, name):
    page = node.client.get("/metrics", headers=OPERATOR).text
    return sum(map(float, re.findall(rf"^meshnode_admission_{name}{{.*}} (\S+)$", page, re.MULTILINE)))


class Site:
    """One node and its servers."""

    def __init__(self, stack, folder, servers=1, **settings):
        self.servers = [stack.enter_context(contextlib.closing(GatedServer())) for _ in range(servers)]
        self.server = self.servers[0]
        self.threads = stack.enter_context(concurrent.futures.ThreadPoolExecutor(320))
        self.sites = PooledSites(folder, {"gpu": [server.url for server in self.servers]},
                                 health={"intervalSeconds": 0.2, "probe": False}, **settings)
        stack.enter_context(self.sites)
        self.node = self.sites.nodes[0]
        stack.callback(self.open)
        for server in self.servers:
            self.await_polls(server)

    def await_polls(self, server):
        polls = server.polls
        wait_for("two polls", lambda: server.polls >= polls + 2, SECONDS)

    def fill_memory(self):
        self.server.is_memory_full = True
        self.await_polls(self.server)

    def open(self):
        for server in self.servers:
            server.opened.set()

    def submit(self, name, token=USER_TOKENS[0], tokens=10, **fields):
        return self.threads.submit(self.node.ask, f"{name} {text(name, tokens)}",
                                   headers={"Authorization": f"Bearer {token}"}, **fields)

    def await_requests(self, count):
        def held():
            return sum(len(server.arrivals) for server in self.servers) + gauge(self.node, "waiting")

        wait_for(f"{count} requests are at a server or queued", lambda: held() == count, SECONDS)

    def send(self, name, **more):
        """Returns once the request is at a server, or in the queue."""
        before = sum(len(server.arrivals) for server in self.servers) + gauge(self.node, "waiting")
        future = self.submit(name, **more)
        self.await_requests(before + 1)
        return future


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


def statuses(futures):
    return [future.result().status_code for future in futures]


@pytest.mark.parametrize("stream", [True, False])
def test_a_light_user_passes_the_prompts_that_the_server_cannot_begin(stack, tmp_path, stream):
    site = Site(stack, tmp_path)
    futures = [site.send(f"heavy{number}", tokens=50_000, stream=stream) for number in range(5)]
    futures.append(site.send("light", token=USER_TOKENS[1], stream=stream))
    site.open()
    assert statuses(futures) == [200] * 6
    assert site.server.arrivals.index("light") < site.server.arrivals.index("heavy4")


def test_a_server_whose_memory_is_full_gets_no_further_request(stack, tmp_path):
    site = Site(stack, tmp_path)
    futures = [site.send("first")]
    site.fill_memory()
    futures.append(site.send("second"))
    assert site.server.arrivals == ["first"]
    site.open()
    assert statuses(futures) == [200, 200]


def test_rows_leave_a_server_with_chat_for_the_others(stack, tmp_path):
    site = Site(stack, tmp_path, servers=2)
    futures = [site.send("chat", token=USER_TOKENS[1])]
    [with_chat] = [server for server in site.servers if server.arrivals]
    [other] = [server for server in site.servers if not server.arrivals]
    other.opened.set()
    # Beside the chat, the first such row uses up the batch's share for a minute.
    futures += [site.submit(f"row{number}", tokens=200_000, service_tier="flex") for number in range(4)]
    wait_for("the other server has the rows", lambda: len(other.arrivals) >= 3, SECONDS)
    site.open()
    assert statuses(futures) == [200] * 5
    assert len(with_chat.arrivals) <= 2


def test_a_burst_waits_and_is_answered(stack, tmp_path):
    site = Site(stack, tmp_path, backend={"slots": 4})
    futures = [site.submit(f"burst{number}") for number in range(300)]
    site.await_requests(300)
    site.open()
    assert statuses(futures) == [200] * 300


def test_in_a_full_queue_the_user_with_the_most_loses_one(stack, tmp_path):
    site = Site(stack, tmp_path, backend={"slots": 1}, limits={"queueRequests": 3})
    many = [site.send(f"many{number}") for number in range(4)]
    few = site.submit("few", token=USER_TOKENS[1])
    lost = many.pop().result()
    assert (lost.status_code, lost.json()["error"]["code"]) == (503, "mesh_overloaded")
    site.open()
    assert statuses([*many, few]) == [200] * 4


def test_revoking_a_key_ends_its_queued_requests(stack, tmp_path):
    site = Site(stack, tmp_path, backend={"slots": 1})
    key = site.node.client.post("/v1/keys", json={"name": "script"}).raise_for_status().json()
    running, queued = [site.send(name, token=key["key"]) for name in ("running", "queued")]
    site.node.client.delete(f"/v1/keys/{key['id']}").raise_for_status()
    assert queued.result().status_code == 403
    site.open()
    assert running.result().status_code == 200
    assert site.server.arrivals == ["running"]


def test_status_and_top_say_why_requests_wait(stack, tmp_path):
    site = Site(stack, tmp_path)
    futures = [site.send("first")]
    site.fill_memory()
    futures += [site.submit(f"burst{number}") for number in range(20)]
    site.await_requests(21)
    wait_for("the finding", lambda: "20 requests wait for KV memory" in site.node.command("status").stdout, SECONDS)
    assert "20 for KV memory" in site.node.command("top", "--once").stdout
    site.open()
    assert statuses(futures) == [200] * 21


@pytest.mark.parametrize("enters_at_server", [True, False])
def test_a_heavy_user_waits_for_a_light_one_and_everybody_is_told(stack, tmp_path, enters_at_server):
    site = Site(stack, tmp_path, gossip={"loadIntervalSeconds": 0.2})
    entry = site.node if enters_at_server else site.sites.add("gpu", "n2")
    wait_for("the model is known", lambda: entry.read("/mesh/catalog")["models"], SECONDS)
    light = site.send("light", token=USER_TOKENS[1])
    agents = []
    # The first eight are light, and would pass the others.
    for count in (8, 32):
        agents += [site.threads.submit(entry.ask, "agent") for _ in range(count)]
        site.await_requests(1 + len(agents))
    wait_for("32 run beside the light request", lambda: len(site.server.arrivals) == 33, SECONDS)
    wait_for("status", lambda: "8 as a heavy user's" in site.node.command("status").stdout, SECONDS)
    for command in (["status"], ["top", "--once"]):
        assert re.search(r"heavy user: \S+ has 40 requests open for m", entry.command(*command).stdout)
    site.await_polls(site.server)
    site.open()
    assert statuses([light, *agents]) == [200] * 41
    waits = [agent.result().headers.get("x-mesh-wait", "") for agent in agents]
    assert any(re.fullmatch(r"seconds=\d+\.\d; cause=heavy; lane=heavy", wait) for wait in waits)
    assert "x-mesh-wait" not in light.result().headers
    wait_for("nobody is heavy", lambda: "heavyUsers" not in entry.read("/mesh/load"), SECONDS)


@pytest.mark.parametrize("stream", [True, False])
@pytest.mark.parametrize("enters_at_slow", [True, False])
def test_queued_requests_move_to_a_site_that_becomes_free(stack, tmp_path, enters_at_slow, stream):
    servers = {site: stack.enter_context(contextlib.closing(GatedServer())) for site in ("slow", "fast")}
    threads = stack.enter_context(concurrent.futures.ThreadPoolExecutor(3))
    sites = PooledSites(tmp_path, {site: [server.url] for site, server in servers.items()}, backend={"slots": 1},
                        health={"intervalSeconds": 0.2, "probe": False})
    slow, fast = stack.enter_context(sites).nodes
    stack.callback(servers["slow"].opened.set)
    servers["fast"].opened.set()
    node = slow if enters_at_slow else sites.add("fast", "n2")
    fast.command("drain").check_returncode()
    wait_for("the drain is known", lambda: "draining" in node.command("peers").stdout, SECONDS)
    wait_for("slow is known", lambda: len(node.read("/mesh/catalog")["models"][0]["sites"]) == 2, SECONDS)

    def submit(name, headers=None):
        return threads.submit(node.ask, name, stream=stream, headers=headers)

    running = submit("running")
    wait_for("the slot is taken", lambda: servers["slow"].arrivals, SECONDS)
    tied, free = submit("tied", {"Mesh-Site": "slow"}), submit("free")
    wait_for("both are queued", lambda: gauge(slow, "waiting") == 2, SECONDS)
    fast.command("undrain").check_returncode()
    assert (free.result().status_code, free.result().headers["x-mesh-site"]) == (200, "fast")
    assert "moved" in node.command("why", free.result().headers["x-request-id"]).stdout
    servers["slow"].opened.set()
    assert statuses([running, tied]) == [200, 200]
    assert servers["slow"].arrivals == ["running", "tied"]


def test_a_stream_that_waits_for_a_server_of_another_node_is_refused_with_its_status(stack, tmp_path):
    # As by default, the load is published more often than keep-alives are sent, and the queue outlasts both.
    site = Site(stack, tmp_path, gossip={"loadIntervalSeconds": 0.2}, limits={"queueSeconds": 8})
    entry = site.sites.add("gpu", "n2", timeouts={"streamKeepAliveSeconds": 3})
    wait_for("the model is known", lambda: entry.read("/mesh/catalog")["models"], SECONDS)
    site.send("first")
    # A long prompt would not do: after a poll that overtakes it, the server seems to have read it.
    site.fill_memory()
    site.send("second")
    wait_for("the queue is known", lambda: any(model["waiting"] for place in entry.read("/mesh/load")["sites"]
                                               for model in place["models"]), SECONDS)
    assert entry.ask(stream=True).status_code == 503
    assert site.server.arrivals == ["first"]

"""More new connections than a node, a peer or a job can take at once."""

import contextlib
import json
import socket
import ssl
import struct
import threading
import time

import pytest
from jobs.test_attachment import running, write_script

from testkit.certificates import Authority
from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import dialled, free_port, wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, Sites, model
from testkit.rigs.nodes import TOKENS
from testkit.rigs.pair import CHAT, question
from testkit.stand_ins.tcp_relay import Relay

#: `DialWindow.initialSize` and `WaitQueue.maxFairWait`.
DIAL_WINDOW, MAX_FAIR_WAIT_SECONDS = 32, 0.5
#: From attach.py.
JOB_DIALS, JOB_SURGE = 4, 44
BURST = 150
SO_TIMESTAMPNS = 35


class HeldRelay(Relay):
    """While it is holding, new connections get through only when they are let."""

    def __init__(self, target_port):
        self.is_holding = False
        self.held = []
        super().__init__("127.0.0.1")
        self.target_port = target_port
        self._server.listen(BURST)

    def _serve(self, client):
        turn = threading.Event()
        if self.is_holding:
            self.held.append(turn)
            turn.wait()
        super()._serve(client)

    def let_one_through(self):
        if self.held:
            self.held.pop(0).set()

    def close(self):
        super().close()
        for turn in self.held:
            turn.set()


class NoSites(Sites):
    """The test adds the nodes."""

    def __init__(self, folder):
        contextlib.ExitStack.__init__(self)
        self.folder, self.environment, self.nodes = folder, None, []
        self.authority = Authority("tests", folder / "ca")
        self.server = self.enter_context(contextlib.closing(StandIn()))
        self.server.server.socket.listen(BURST)

    def add_behind_relay(self, settings):
        """Adds the node `gpu`. `settings` gets the address of a relay to its mesh port."""
        listen = {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{(port := free_port())}"}
        self.relay = self.enter_context(contextlib.closing(HeldRelay(port)))
        return self.add("gpu", "n1", listen=listen, **settings(f"127.0.0.1:{self.relay.port}"))


@pytest.fixture
def sites(tmp_path):
    with NoSites(tmp_path) as sites:
        yield sites


def connect(sites, node, port="api"):
    host, _, number = node.settings["listen"][port].rpartition(":")
    return sites.enter_context(dialled((host, int(number)), SECONDS))


def send_burst(sites, node):
    body = json.dumps(question(CHAT))
    clients = [connect(sites, node) for _ in range(BURST)]
    for client in clients:
        client.sendall(f"POST {CHAT} HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {TOKENS['user']}\r\n"
                       f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
    return clients


def statuses(clients):
    return {int(client.recv(12, socket.MSG_WAITALL)[-3:]) for client in clients}


def metric(node, name):
    lines = node.client.get("/metrics", headers=OPERATOR).text.splitlines()
    return next(float(line.rpartition(" ")[2]) for line in lines if line.startswith(f"{name} "))


def test_a_burst_to_a_peer_whose_handshakes_hang_is_served_on_the_open_connection(sites):
    backend = {"kind": "openai", "url": sites.server.url, "upstreamModel": NAME, "slots": BURST}
    sites.add_behind_relay(
        lambda relay: {"advertise": {"mesh": f"https://{relay}"}, "models": [{"id": "m", "backend": backend}]})
    entry = sites.add("entry", "n1", loops=1)
    wait_for("the model answers", lambda: entry.ask().is_success, SECONDS)
    sites.relay.is_holding = True
    assert statuses(send_burst(sites, entry)) == {200}
    # Dials that time out meanwhile are replaced by a few.
    assert 0 < metric(entry, 'meshnode_mesh_handshakes_total{on="request"}') < 2 * DIAL_WINDOW


@pytest.mark.parametrize("surge", [JOB_SURGE, 0], ids=["today's script", "a script with few dials"])
def test_a_burst_reaches_a_job_whose_connections_come_one_by_one(sites, surge):
    """At one for each poll, the last come after the 5 s in which a connection must be made."""
    server, relay_counts = sites.server, []
    server.cards = [{"id": "m"}]
    server.script = lambda handler, _: server.released.wait() and handler.answer(200, completion())
    sites.gpu = sites.add_behind_relay(
        lambda relay: {"models": [model(scheduler="none", slots=BURST, nodeAddress=relay)]})
    script = write_script(sites)
    script.write_text(script.read_text().replace(f"MAX_SURGE = {JOB_SURGE}", f"MAX_SURGE = {surge}"))

    def all_have_arrived():
        relay_counts.append(len(sites.relay.held))
        sites.relay.let_one_through()
        return len(server.generated) == BURST

    with running(script, "--port", server.server.server_address[1]):
        sites.gpu.await_state("running")
        sites.relay.is_holding = True
        clients = send_burst(sites, sites.gpu)
        wait_for("all requests are at the server", all_have_arrived, SECONDS)
        server.released.set()
        assert statuses(clients) == {200}
    assert JOB_DIALS + surge // 2 <= max(relay_counts) <= JOB_DIALS + surge
    assert "got no response" not in sites.gpu.log


def client_hello():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["meshnode/1"])
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
    return sent.read()


def begin_handshakes(sites, node):
    hello = client_hello()
    clients = [connect(sites, node, "mesh") for _ in range(BURST)]
    for client in clients:
        client.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        client.sendall(hello)
    return clients


def answered_at(client):
    """When the kernel received the answer."""
    data, [(_, _, stamp)], _, _ = client.recvmsg(65536, 64)
    assert data
    return struct.unpack("ll", stamp)


def established(sites, node):
    client = connect(sites, node)
    client.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    ask_health(client)
    client.recv(65536)
    return client


def ask_health(client):
    # The response to HEAD is one write.
    client.sendall(b"HEAD /healthz HTTP/1.1\r\nHost: node\r\n\r\n")


def test_an_established_connection_goes_before_handshakes_that_came_earlier(sites):
    node = sites.add("gpu", "n1", loops=1)
    client = established(sites, node)
    with node.paused():
        newcomers = begin_handshakes(sites, node)
        ask_health(client)
    moment = answered_at(client)
    assert sum(answered_at(newcomer) < moment for newcomer in newcomers) == 0


def test_a_backlog_of_handshakes_whose_clients_have_left_is_shed(sites):
    node = sites.add("gpu", "n1", loops=1)
    client = established(sites, node)

    def sheds():
        """Not if the node has worked the backlog off before its second pause."""
        with node.paused():
            newcomers = begin_handshakes(sites, node)
            ask_health(client)
        client.recv(65536)
        with node.paused():
            for newcomer in newcomers:
                newcomer.close()
            time.sleep(MAX_FAIR_WAIT_SECONDS)
        return metric(node, "meshnode_connections_shed_total") > 0

    wait_for("connections are shed", sheds, SECONDS)
    assert "new connections arrive faster" in node.log

"""Not part of the suite: scripts/check-globus -o python_files=measurements.py -k NAME

`speed` needs the machine to itself (-n 1); `walltimes` and `cloud` mostly wait.
"""

import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import socket
import statistics
import time

import pytest
from facility import HEADERS, MODEL, SECONDS, Facility

from testkit.processes import wait_for
from testkit.rigs.job_sites import Traffic

CLIENTS = 64
#: A worker for each client, and the agent's own intervals.
FULL_SIZE = {"task": {"max_workers_per_node: 2": f"max_workers_per_node: {CLIENTS + 1}",
                      "parallelism: 0.02": "parallelism: 0.3", "heartbeat_threshold: 20": "heartbeat_threshold: 120"},
             "job": {}}
#: Parsl asks Slurm once a minute, and submits no third job while it takes the first for running.
SHORT_JOBS = {"task": {"drain_period: 39600": "drain_period: 170", "+ 37800": "+ 120"}, "job": {}}


class ServerConnection(http.client.HTTPConnection):
    """A connection to the private socket of the job's server."""

    def __init__(self, facility):
        super().__init__("localhost")
        process = pathlib.Path("/proc", (facility.home / "server.pid").read_text().strip())
        environment = dict(one.partition("=")[::2] for one in (process / "environ").read_text().split("\0"))
        self.fields = {"Authorization": f"Bearer {environment['VLLM_API_KEY']}"}
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect((process / "cmdline").read_text().split("\0")[2])


class NodeConnection(http.client.HTTPConnection):
    def __init__(self, facility):
        super().__init__(facility.nodes["gpu"].settings["listen"]["api"])
        self.fields = HEADERS


def first_token_seconds(connection, tokens):
    body = json.dumps(
        {"model": MODEL, "messages": [{"role": "user", "content": "Hi."}], "stream": True, "max_tokens": tokens})
    began = time.perf_counter()
    connection.request("POST", "/v1/chat/completions", body.encode(),
                       {**connection.fields, "Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read1()
    seconds = time.perf_counter() - began
    assert response.status == 200 and (text + response.read()).endswith(b"[DONE]\n\n")
    return seconds


def requests_per_second(connect, facility, each):
    def client(_):
        with contextlib.closing(connect(facility)) as connection:
            for _ in range(each):
                first_token_seconds(connection, 10)

    began = time.perf_counter()
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as threads:
        list(threads.map(client, range(CLIENTS)))
    return CLIENTS * each / (time.perf_counter() - began)


@pytest.mark.parametrize("style", ["job", "task"])
def test_speed(style, record_property):
    with Facility(style, FULL_SIZE[style]) as facility:
        facility.configuration["models"][0]["backend"]["slots"] = CLIENTS
        facility.configuration["models"][0]["backend"].get("status", {}).pop("intervalSeconds", None)
        del facility.configuration["globusCompute"]["statusSeconds"]
        with facility.node("gpu", **facility.configuration):
            facility.warm()
            requests_per_second(NodeConnection, facility, 2)
            time.sleep(10)  # The rate limit's window.
            with (contextlib.closing(ServerConnection(facility)) as direct,
                  contextlib.closing(NodeConnection(facility)) as node):
                pairs = [[first_token_seconds(connection, 1) for connection in (direct, node)] for _ in range(60)]
            for label, index in (("p50", 9), ("p95", 18)):
                times = [statistics.quantiles(one, n=20)[index] * 1000 for one in zip(*pairs)]
                record_property(f"{style}: first token directly and by node, {label}",
                                f"{times[0]:.2f} ms, {times[1]:.2f} ms")
            directly, calls = requests_per_second(ServerConnection, facility, 16), facility.cloud.calls
            by_node = requests_per_second(NodeConnection, facility, 16)
            record_property(f"{style}: requests a second directly and by node", f"{directly:.1f}, {by_node:.1f}")
            record_property(f"{style}: calls to Globus for 1,024 requests", facility.cloud.calls - calls)


@pytest.mark.parametrize("style", ["job", "task"])
def test_walltimes(style, record_property):
    with Facility(style, SHORT_JOBS[style]) as facility:
        (facility.home / "load-seconds").write_text("10")
        if style == "job":
            recipe = facility.home / f".meshnode/models/{MODEL}.json"
            recipe.write_text(json.dumps({**json.loads(recipe.read_text()), "walltimeSeconds": 120}))
            facility.configuration["models"][0]["start"]["expectedSeconds"] = 15
        else:
            facility.configuration["models"][0]["backend"]["slots"] = 2
        with facility.node("gpu", **facility.configuration):
            facility.warm()
            with Traffic(facility.hub, MODEL).clients(2) as traffic:
                wait_for("the fourth job answers", lambda: len(traffic.served) > 3, 4 * SECONDS)
            record_property(f"{style}: streams and failures over three walltimes",
                            f"{traffic.served.total()}, {len(traffic.failures)}")


def test_cloud_off(record_property):
    with Facility("job") as facility, facility.node("gpu", **facility.configuration):
        facility.warm()
        facility.cloud.is_off = True
        with Traffic(facility.hub, MODEL).clients(3) as traffic:
            time.sleep(600)
        record_property("job: streams and failures in ten minutes without Globus",
                        f"{traffic.served.total()}, {len(traffic.failures)}")

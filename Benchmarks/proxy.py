"""Compares what requests cost at MeshNode nodes and at nginx with the same backends. See README.md."""

import argparse
import contextlib
import dataclasses
import json
import math
import os
import pathlib
import re
import resource
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator

from agent_turn import PATHS
from nginx_servers import backend_server, proxy_server, reading_server
from proxy_plot import plot
from ways import AGENT, FAR, FAR_AGENT, MODEL, STREAM, TOKENS, TOKENS_A_SECOND, WAYS

ROOT = pathlib.Path(__file__).resolve().parents[1]
HERE = pathlib.Path(__file__).resolve().parent
PROGRAM = pathlib.Path(os.environ.get("MESHNODE", ROOT / ".build/release/meshnode"))
NGINX = "/usr/sbin/nginx" if os.path.exists("/usr/sbin/nginx") else "nginx"
SMG = ROOT / ".build-smg/bin/smg"
# The ways through one proxy that need neither translation nor a stream.
SMG_WAYS = ("proxy", "chat", "chat-picture")
HELD_STREAMS = 5000
READY_SECONDS = 70
TURN_SECONDS = 0.2
SERVER_CPU, LOAD_CPU = 0, 1
MAX_KEYS = 1000
MANY_KEYS = f'"keys": {{"perUser": {MAX_KEYS}}}'
QUOTA = {"name": "users", "each": "user", "requestsPerMinute": 10**8, "tokensPerMinute": 10**11}


@dataclasses.dataclass
class Server:
    """What is measured for one way."""

    name: str
    way: str
    processes: list[int]
    url: str
    token: str = "unused"
    keys: list[str] = dataclasses.field(default_factory=list)
    """API keys that take turns in place of the token."""


def request_of(server: Server) -> dict:
    request = WAYS[server.way].request
    # smg knows a server only by the first of its models.
    return {**request, "model": MODEL} if server.name == "smg" else request


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def wait_for(what: str, probe: Callable[[], object], seconds: float = READY_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while True:
        with contextlib.suppress(OSError, ValueError):
            if probe():
                return
        if time.monotonic() > deadline:
            raise SystemExit(f"{pathlib.Path(sys.argv[0]).stem}: not within {seconds:g} s: {what}")
        time.sleep(0.05)


@contextlib.contextmanager
def running(command: list, cpu: int, log: pathlib.Path) -> Iterator[subprocess.Popen]:
    with log.open("ab") as output:
        process = subprocess.Popen(
            ["taskset", "-c", str(cpu), *map(str, command)], stdin=subprocess.DEVNULL, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@contextlib.contextmanager
def nginx(role: str, server: str, cpu: int, folder: pathlib.Path) -> Iterator[int]:
    """Runs one nginx and gives its worker's process id."""
    text = (HERE / "nginx.conf.in").read_text()
    for key, value in {"FOLDER": str(folder), "ROLE": role, "SERVER": server}.items():
        text = text.replace(f"@{key}@", value)
    configuration = folder / f"{role}.conf"
    configuration.write_text(text)
    log = folder / f"{role}.log"
    # Without -e nginx would first open the system's error log, which only root may.
    command = [NGINX, "-e", folder / f"{role}.error.log", "-p", folder, "-c", configuration]
    with running(command, cpu, log) as process:
        children = pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/children")
        wait_for(f"nginx as {role} runs", lambda: process.poll() is not None or children.read_text())
        if process.poll() is not None:
            raise SystemExit(f"proxy: nginx as {role} ended: {log.read_text()}")
        yield int(children.read_text().split()[0])


@contextlib.contextmanager
def nginx_proxies(backend: int, tokens: int, reader: int, folder: pathlib.Path) -> Iterator[list[Server]]:
    """One nginx for each proxy on each way."""
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
         "-subj", "/CN=node", "-addext", "subjectAltName=DNS:node", "-out", folder / "node.pem",
         "-keyout", folder / "node.key"], check=True, capture_output=True)
    with contextlib.ExitStack() as stack:
        def one(upstream: int, **options: bool) -> tuple[list[int], int]:
            """Its process and its port."""
            port = free_port()
            server = proxy_server(port, upstream, **options)
            return [stack.enter_context(nginx(f"proxy-{port}", server, SERVER_CPU, folder))], port

        def two(upstream: int) -> tuple[list[int], int]:
            serving, serving_port = one(upstream, tls_server=True)
            entry, port = one(serving_port, tls_client=True)
            return entry + serving, port

        routes = {"proxy": one(backend), "hop": two(backend), "stream": one(tokens, streams=True),
                  "agent": one(reader), "agent-hop": two(reader)}
        servers = [Server("nginx", name, routes[way.route][0], f"http://127.0.0.1:{routes[way.route][1]}")
                   for name, way in WAYS.items()]
        for server in servers:
            wait_for(f"nginx answers as {server.way}", lambda url=server.url: get(f"{url}/v1/models"))
        yield servers


def get(url: str, token: str | None = None) -> bytes:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=5) as answer:
        return answer.read()


def post(url: str, token: str, body: dict) -> dict:
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=5) as answer:
        return json.load(answer)


@contextlib.contextmanager
def smg(way: str, backend: int, folder: pathlib.Path) -> Iterator[Server]:
    """smg with its default policy, and as many threads as its one core allows."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    command = [SMG, "launch", "--worker-urls", f"http://127.0.0.1:{backend}", "--host", "127.0.0.1", "--port", port,
               "--prometheus-host", "127.0.0.1", "--prometheus-port", free_port(), "--log-level", "warn",
               "--disable-tokenizer-autoload"]
    with running(command, SERVER_CPU, folder / "smg.log") as process:
        server = Server("smg", way, [process.pid], url)
        wait_for("smg answers", lambda: post(url + PATHS["chat"], "unused", request_of(server)))
        yield server


@contextlib.contextmanager
def nodes(backend: int, tokens: int, reader: int, folder: pathlib.Path, loops: int,
          quotas: bool = False, keys: int = 0) -> Iterator[list[Server]]:
    """Runs two sites with one node each, with everything that they have switched on.

    `up` makes the federation, its certificates and the nodes' configurations; then the nodes alone are run from these,
    with as many event loops as nginx has workers."""
    ready = folder / "ready.json"
    token = "bench-token-of-a-user"
    topology = folder / "bench.json5"

    def site(name: str, models: dict[str, int]) -> dict:
        return {"site": name, "nodes": [{"node": "n1", "apiPort": free_port(), "meshPort": free_port()}], "models": [
            {"id": model, "capabilities": ["chat", "tools", "images"],
             "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "slots": HELD_STREAMS}}
            for model, port in models.items()]}

    topology.write_text(json.dumps({
        "federation": "bench",
        "tokens": {"user": token, "viewer": "bench-token-of-a-viewer", "operator": "bench-token-of-an-operator"},
        "responses": {"store": True},
        "quotas": [QUOTA] if quotas else [],
        "sites": [site("alpha", {MODEL: backend, STREAM: tokens, AGENT: reader}),
                  site("beta", {FAR: backend, FAR_AGENT: reader})],
    }))
    log = folder / "meshnode.log"
    up = [PROGRAM, "up", topology, "--state", folder / "state", "--ready-file", ready]
    configurations = []
    with running(up, SERVER_CPU, log) as process:
        wait_for("the federation is up", lambda: process.poll() is not None or ready.exists())
        if process.poll() is not None:
            raise SystemExit(f"proxy: meshnode up ended: {log.read_text()}")
        entries = json.loads(ready.read_text())["nodes"]
        for entry in entries:
            arguments = pathlib.Path(f"/proc/{entry['pid']}/cmdline").read_bytes().decode().split("\0")
            original = pathlib.Path(arguments[arguments.index("--config") + 1])
            text, changes = re.subn(r'(["\']?\bloops["\']?\s*:\s*)\d+', rf"\g<1>{loops}, {MANY_KEYS}",
                                    original.read_text())
            if changes != 1:
                raise SystemExit(f"proxy: {original} does not set loops")
            configurations.append(original.with_name("bench.json5"))
            configurations[-1].write_text(text)
    with contextlib.ExitStack() as stack:
        processes = [stack.enter_context(running([PROGRAM, "serve", "--config", configuration], SERVER_CPU, log))
                     for configuration in configurations]
        url = entries[0]["api"]

        def offers_all() -> bool:
            if any(process.poll() is not None for process in processes):
                raise SystemExit(f"proxy: meshnode serve ended: {log.read_text()}")
            return {MODEL, FAR, STREAM, AGENT} <= {model["id"] for model in json.loads(get(f"{url}/v1/models", token))["data"]}

        wait_for("the node offers the models", offers_all)
        ids = [process.pid for process in processes]
        if not post(url + PATHS["responses"], token, WAYS["responses-stored"].request)["store"]:
            raise SystemExit("proxy: the node stores no responses")
        secrets = [post(f"{url}/v1/keys", token, {"name": f"key{number}"})["key"] for number in range(keys)]
        yield [Server("meshnode", name, ids if way.route.endswith("hop") else ids[:1], url, token, secrets)
               for name, way in WAYS.items()]


@contextlib.contextmanager
def token_server(port: int, folder: pathlib.Path, pace: float = TOKENS_A_SECOND) -> Iterator[None]:
    command = [sys.executable, HERE / "token_server.py", port, TOKENS, pace]
    with running(command, LOAD_CPU, folder / "tokens.log"):
        wait_for("the token server answers", lambda: get(f"http://127.0.0.1:{port}/v1/models"))
        yield


def cpu_nanoseconds(pid: int) -> int:
    """Time on a processor of a process's threads, those that have ended included: the kernel's clock of that process
    (clock_getcpuclockid(3)), the sum of what /proc/PID/task/*/schedstat shows."""
    scheduler_clock = 2
    return time.clock_gettime_ns((~pid << 3) | scheduler_clock)


KEYS_IN_TURN = """
local keys, count = {%s}, 0
request = function()
  count = count + 1
  wrk.headers["Authorization"] = "Bearer " .. keys[count %% #keys + 1]
  return wrk.format()
end
"""


@contextlib.contextmanager
def wrk(server: Server, seconds: float, connections: int, folder: pathlib.Path) -> Iterator[subprocess.Popen]:
    """Loads a server for some seconds."""
    script = folder / f"{server.name}.lua"
    script.write_text(
        'wrk.method = "POST"\n'
        f"wrk.body = [==[{json.dumps(request_of(server))}]==]\n"
        'wrk.headers["Content-Type"] = "application/json"\n'
        f'wrk.headers["Authorization"] = "Bearer {server.token}"\n'
        + (KEYS_IN_TURN % ", ".join(map(json.dumps, server.keys)) if server.keys else "") +
        "done = function(summary, latency, requests)\n"
        '  local e = summary.errors\n'
        '  io.write(string.format("RESULT %d %d %d %d\\n", summary.requests, summary.duration,\n'
        "    e.connect + e.read + e.write + e.timeout + e.status, latency:percentile(50)))\n"
        "end\n")
    path = PATHS[WAYS[server.way].api if server.name == "meshnode" else "chat"]
    command = ["taskset", "-c", str(LOAD_CPU), "wrk", "-t1", f"-c{connections}", f"-d{math.ceil(seconds)}s",
               "--timeout", "10s", "-s", str(script), server.url + path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def result_of(load: subprocess.Popen, server: Server) -> dict:
    """Waits for wrk to end; gives requests completed, requests a second and errors."""
    output = load.communicate()[0]
    found = re.search(r"^RESULT (\d+) (\d+) (\d+) (\d+)$", output, re.MULTILINE)
    if not found:
        raise SystemExit(f"proxy: cannot read wrk's output:\n{output}")
    requests, microseconds, errors, median = map(int, found.groups())
    if errors or not requests:
        raise SystemExit(f"proxy: {server.name}, {server.way}: {errors} errors in {requests} requests")
    return {"server": server.name, "way": server.way, "requests": requests, "errors": errors,
            "requestsPerSecond": requests * 1e6 / microseconds, "medianMilliseconds": median / 1000}


def cpu_microseconds(server: Server) -> float:
    return sum(map(cpu_nanoseconds, server.processes)) / 1000


def measure_alone(server: Server, options: argparse.Namespace, folder: pathlib.Path) -> dict:
    """One whole run of wrk, which includes opening its connections and abandoning its last requests."""
    with wrk(server, options.warm_up, options.connections, folder) as load:
        result_of(load, server)
    before = cpu_microseconds(server)
    with wrk(server, options.seconds, options.connections, folder) as load:
        result = result_of(load, server)
    return {**result, "cpuMicrosecondsPerRequest": (cpu_microseconds(server) - before) / result["requests"]}


def measure_in_turns(servers: list[Server], options: argparse.Namespace, folder: pathlib.Path) -> list[dict]:
    """The servers get their load in short turns, on connections that stay open, so that all see the same machine."""
    warm_turns, turns = (math.ceil(seconds / TURN_SECONDS) for seconds in (options.warm_up, options.seconds))
    seconds = (warm_turns + turns) * TURN_SECONDS * len(servers) * 1.05 + 1
    with contextlib.ExitStack() as stack:
        loads = [stack.enter_context(wrk(server, seconds, options.connections, folder)) for server in servers]
        samples = []
        for count in warm_turns, turns:
            for load in loads * count:
                for other in loads:
                    other.send_signal(signal.SIGCONT if other is load else signal.SIGSTOP)
                time.sleep(TURN_SECONDS)
            samples.append([(cpu_microseconds(server), requests_sent(load)) for server, load in zip(servers, loads)])
        for load in loads:
            load.send_signal(signal.SIGCONT)
        results = []
        for server, load, before, after in zip(servers, loads, *samples):
            result, requests = result_of(load, server), after[1] - before[1]
            if not 0 < requests <= result["requests"] + options.connections:
                raise SystemExit(f"proxy: {server.name}, {server.way}: {requests} writes for {result['requests']} requests")
            results.append({**result, "requests": requests, "requestsPerSecond": requests / (turns * TURN_SECONDS),
                            "cpuMicrosecondsPerRequest": (after[0] - before[0]) / requests})
        return results


def requests_sent(load: subprocess.Popen) -> int:
    """wrk sends each request with one write, which the kernel counts."""
    return int(re.search(r"syscw: (\d+)", pathlib.Path(f"/proc/{load.pid}/io").read_text())[1])


def measure(servers: list[Server], options: argparse.Namespace, folder: pathlib.Path) -> list[dict]:
    # A stream lasts longer than a turn, and wrk sends a large request with several writes.
    if options.reconnect or WAYS[servers[0].way].route not in ("proxy", "hop"):
        return [measure_alone(server, options, folder) for server in servers]
    return measure_in_turns(servers, options, folder)


def private_kilobytes(pid: int) -> int:
    return int(re.search(r"RssAnon:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1])


def measure_memory(server: Server) -> dict:
    """Private memory of an idle node, and what each of many streams adds once it has had 30 tokens."""
    idle = private_kilobytes(server.processes[0])
    body = json.dumps(WAYS["stream"].request)
    request = (f"POST /v1/chat/completions HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {server.token}\r\n"
               f"Content-Length: {len(body)}\r\n\r\n{body}").encode()
    address = ("127.0.0.1", int(server.url.rpartition(":")[2]))
    with contextlib.ExitStack() as stack:
        answers = []
        for _ in range(HELD_STREAMS):
            client = stack.enter_context(socket.create_connection(address, READY_SECONDS))
            client.sendall(request)
            answers.append(stack.enter_context(client.makefile("rb")))
        for answer in answers:
            if b" 200 " not in answer.readline() or not any(b" word30" in line for line in answer):
                raise SystemExit("proxy: a stream was refused or broke")
        added = private_kilobytes(server.processes[0]) - idle
    return {"idleKilobytes": idle, "kilobytesPerStream": round(added / HELD_STREAMS, 1)}


def summarize(results: list[dict]) -> dict[str, dict]:
    """By way: each server's medians, and the ratios of processor time."""
    summary: dict[str, dict] = {}
    for way in dict.fromkeys(row["way"] for row in results):
        of_way: dict = {"cpuRatio": None, "cpuRatios": []}
        by_name = {name: [row for row in results if (row["server"], row["way"]) == (name, way)]
                   for name in ("nginx", "meshnode", "smg")}
        for name, rows in by_name.items():
            if rows:
                of_way[name] = {key: statistics.median(row[key] for row in rows)
                                for key in ("requestsPerSecond", "cpuMicrosecondsPerRequest", "medianMilliseconds")}
        # Each repeat's own ratio: the machine's speed drifts more between repeats than within one.
        of_way["cpuRatios"] = [ours["cpuMicrosecondsPerRequest"] / theirs["cpuMicrosecondsPerRequest"]
                               for ours, theirs in zip(by_name["meshnode"], by_name["nginx"])]
        if of_way["cpuRatios"]:
            of_way["cpuRatio"] = statistics.median(of_way["cpuRatios"])
        summary[way] = of_way
    return summary


def table(summary: dict[str, dict]) -> str:
    lines = []
    for way, of_way in summary.items():
        lines.append(f"{WAYS[way].what}\n{'':10}{'req/s':>10}{'CPU us/req':>12}{'median ms':>11}")
        for name in ("nginx", "meshnode", "smg"):
            if row := of_way.get(name):
                lines.append(f"{name:10}{row['requestsPerSecond']:>10.0f}{row['cpuMicrosecondsPerRequest']:>12.2f}"
                             f"{row['medianMilliseconds']:>11.2f}")
        if of_way["cpuRatio"] is not None:
            lines.append(f"CPU a request, meshnode to nginx: {of_way['cpuRatio']:.2f} (of the repeats: "
                         f"{', '.join(f'{ratio:.2f}' for ratio in of_way['cpuRatios'])})"
                         + (f"; aim: at most {WAYS[way].aim}" if WAYS[way].aim else ""))
        lines.append("")
    return "\n".join(lines[:-1])


def positive(text: str) -> float:
    value = float(text)
    if not 0 < value <= 3600:
        raise argparse.ArgumentTypeError("more than 0, at most 3600")
    return value


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench proxy")
    parser.add_argument("--repeats", type=int, default=3, help="measurements of each server, alternating (default 3)")
    parser.add_argument("--seconds", type=positive, default=10, help="length of a measurement (default 10)")
    parser.add_argument("--warm-up", type=positive, default=3, help="seconds of load before each (default 3)")
    parser.add_argument("--connections", type=int, default=64, help="kept connections (default 64)")
    parser.add_argument("--loops", type=int, default=1, help="event loops of the node; nginx has one worker (default 1)")
    parser.add_argument("--way", choices=list(WAYS), action="append", help="measure this way; may be given again (default: all)")
    parser.add_argument("--only", choices=["nginx", "meshnode"], help="measure one of the two")
    parser.add_argument("--reconnect", action="store_true", help="include opening the connections in each measurement")
    parser.add_argument("--quotas", action="store_true", help="give each user two limits that no measurement reaches")
    parser.add_argument("--keys", action="store_true", help=f"use {MAX_KEYS} API keys in turn")
    parser.add_argument("--smg", action="store_true", help=f"also measure smg, for the ways {', '.join(SMG_WAYS)}")
    parser.add_argument("--memory", action="store_true", help="measure the node's private memory instead")
    parser.add_argument("--plot", type=pathlib.Path, help="draw the main ways in this SVG file")
    parser.add_argument("--json", action="store_true", help="one JSON object on stdout")
    options = parser.parse_args()
    if len(os.sched_getaffinity(0)) < 2:
        raise SystemExit("proxy: needs two processors: one for the server, one for the load")

    results = []
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as name, contextlib.ExitStack() as stack:
        folder = pathlib.Path(name)
        backend, tokens, reader = free_port(), free_port(), free_port()
        stack.enter_context(
            nginx("backend", backend_server(backend) + reading_server(reader, backend), LOAD_CPU, folder))
        if options.memory:
            resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
            stack.enter_context(token_server(tokens, folder, pace=4))
            [server, *_] = stack.enter_context(nodes(backend, tokens, reader, folder, options.loops))
            print(json.dumps(measure_memory(server)))
            return
        stack.enter_context(token_server(tokens, folder))
        servers = []
        if options.only != "meshnode":
            servers += stack.enter_context(nginx_proxies(backend, tokens, reader, folder))
        if options.only != "nginx":
            keys = MAX_KEYS if options.keys else 0
            servers += stack.enter_context(nodes(backend, tokens, reader, folder, options.loops, options.quotas, keys))
        if options.smg:
            servers += [stack.enter_context(smg(way, backend if way == "proxy" else reader, folder))
                        for way in SMG_WAYS if way in (options.way or WAYS)]
        for way in options.way or WAYS:
            for repeat in range(1, options.repeats + 1):
                for row in measure([server for server in servers if server.way == way], options, folder):
                    results.append({"repeat": repeat, **row})
                    print(f"{way}, {row['server']} {repeat}: {row['requestsPerSecond']:.0f} req/s, "
                          f"{row['cpuMicrosecondsPerRequest']:.1f} us", file=sys.stderr)

    summary = summarize(results)
    if options.plot:
        options.plot.write_text(plot(summary))
    print(json.dumps({"results": results, "summary": summary}) if options.json else table(summary))


if __name__ == "__main__":
    main()

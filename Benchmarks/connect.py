"""What `meshnode connect` costs: time added beside asking the node directly, private memory and idle CPU."""

import argparse
import http.client
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

from testkit.processes import private_bytes, wait_for
from testkit.rigs import harness

WARM_UP_REQUESTS = 50
#: The last check of the node comes up to 2 seconds after the last request.
SETTLE_SECONDS = 3
TOPOLOGY = {"federation": "connect", "sites": [{"site": "alpha", "models": [
    {"id": "quick", "backend": {"kind": "simulated", "timeToFirstTokenSeconds": 0.001, "tokensPerSecond": 5000}}]}]}


class Client:
    """Sends one request at a time over a kept connection."""

    def __init__(self, url: str, key: str):
        self.connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=30)
        self.headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}

    def measure(self, stream: bool) -> dict[str, float]:
        """Seconds from sending a request to each part of its answer."""
        body = json.dumps({"model": "quick", "max_tokens": 16, "stream": stream,
                           "messages": [{"role": "user", "content": "Hello."}]}).encode()
        began = time.perf_counter()
        self.connection.request("POST", "/v1/chat/completions", body, self.headers)
        answer = self.connection.getresponse()
        text = answer.readline()
        first = time.perf_counter() - began
        text += answer.read()
        last = time.perf_counter() - began
        if answer.status != 200 or (stream and b"[DONE]" not in text):
            sys.exit(f"a request failed with status {answer.status}: {text.decode()}")
        return {"stream, first event": first, "stream, last event": last} if stream else {"whole answer": last}


def compare(direct: Client, through: Client, requests: int) -> None:
    print(f"{'ms':<28}{'direct':>9}{'connect':>9}{'added':>9}")
    for stream in (False, True):
        # In turns, so that other load on the machine slows both alike.
        pairs = [(direct.measure(stream), through.measure(stream)) for _ in range(WARM_UP_REQUESTS + requests)]
        for part in pairs[0][0]:
            for percent in (50, 99):
                near, far = (
                    statistics.quantiles([one[part] * 1000 for one in side], n=100, method="inclusive")[percent - 1]
                    for side in zip(*pairs[WARM_UP_REQUESTS:]))
                print(f"{f'{part}, p{percent}':<28}{near:9.2f}{far:9.2f}{far - near:9.2f}")


def cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) names: /proc counts in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def run(folder: pathlib.Path, requests: int, idle_seconds: float) -> None:
    topology, ready = folder / "topology.json5", folder / "local.json"
    topology.write_text(json.dumps(TOPOLOGY))
    with harness.Mesh(topology, folder) as mesh:
        node, token = mesh.nodes[0].api, mesh.tokens["user"]
        process = subprocess.Popen([harness.PROGRAM, "connect", "--node", node, "--ready-file", ready],
                                   env={"HOME": str(folder), "MESHNODE_TOKEN": token}, stderr=subprocess.DEVNULL)
        try:
            local = wait_for("meshnode connect answers", lambda: json.loads(ready.read_text()), 60)
            compare(Client(node, token), Client(local["url"], local["key"]), requests)
            print(f"private memory: {private_bytes(process.pid) / 1e6:.1f} MB")
            time.sleep(SETTLE_SECONDS)
            before = cpu_seconds(process.pid)
            time.sleep(idle_seconds)
            print(f"idle CPU: {(cpu_seconds(process.pid) - before) * 1000:.2f} ms in {idle_seconds:g} s")
        finally:
            process.kill()
            process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench connect", description=__doc__)
    parser.add_argument("--program", type=pathlib.Path, default=harness.PROGRAM, help="default: a release build")
    parser.add_argument("--requests", type=int, default=1000, help="for each kind of answer (default: %(default)s)")
    parser.add_argument("--idle-seconds", type=float, default=30, help="default: %(default)s")
    options = parser.parse_args()
    if options.requests < 2 or options.idle_seconds < 0:
        parser.error("expected --requests of at least 2 and --idle-seconds of at least 0")
    if not options.program.is_file():
        parser.error(f"no program at {options.program}")
    harness.PROGRAM = options.program.resolve()
    with tempfile.TemporaryDirectory() as folder:
        run(pathlib.Path(folder), options.requests, options.idle_seconds)


if __name__ == "__main__":
    main()

"""How many events a second a job's program passes from its server to the node, and at what cost. See README.md."""

import argparse
import contextlib
import io
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import proxy
import token_server
from ways import REQUEST, STREAM

from testkit.processes import command_line, descendants
from testkit.rigs.job_sites import Sites, model
from testkit.rigs.nodes import TOKENS

#: Each stream lasts this long, and the measurement takes its middle.
STREAM_SECONDS, RAMP_SECONDS = 20, 5


@contextlib.contextmanager
def started(*command: object) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL, start_new_session=True) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def bytes_read(pid: int) -> int:
    fields = dict(line.split(": ") for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["rchar"])


def measure(streams: int, pace: int, folder: pathlib.Path) -> tuple[float, dict[str, float]]:
    """The events a second that reach the clients, and the share of a core that each program takes."""
    port = proxy.free_port()
    request = {**REQUEST, "model": STREAM, "stream": True}
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(
            started(sys.executable, proxy.HERE / "token_server.py", port, pace * STREAM_SECONDS, pace)
        )
        # It prints the nodes' logs when it ends.
        stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
        node = stack.enter_context(Sites(folder, [model(STREAM, scheduler="none", slots=streams)])).gpu
        node.command("jobs", "attach", STREAM, "--out", folder / "attach.sh").check_returncode()
        job = stack.enter_context(started("bash", folder / "attach.sh", "--port", port))
        node.await_state("running", STREAM)
        [program] = [pid for pid in descendants(job.pid) | {job.pid} if "-I" in command_line(pid)]

        script = folder / "streams.lua"
        script.write_text(f'wrk.method = "POST"\nwrk.body = [[{json.dumps(request)}]]\n')
        options = ["-t1", f"-c{streams}", f"-d{STREAM_SECONDS}s", "--timeout", "60s", "-s", script]
        authorization = f"Authorization: Bearer {TOKENS['user']}"
        client = stack.enter_context(started("wrk", *options, "-H", authorization, f"{node.api}/v1/chat/completions"))
        programs = {"job": program, "node": node.process.pid, "server": server.pid, "client": client.pid}

        def sample() -> tuple[float, int, dict[str, int]]:
            used = {name: proxy.cpu_nanoseconds(pid) for name, pid in programs.items()}
            return time.monotonic(), bytes_read(client.pid), used

        time.sleep(RAMP_SECONDS)
        began, read_before, used_before = sample()
        time.sleep(STREAM_SECONDS - 2 * RAMP_SECONDS)
        ended, read, used = sample()
    seconds = ended - began
    shares = {name: (used[name] - used_before[name]) / 1e9 / seconds for name in programs}
    return (read - read_before) / event_bytes(pace) / seconds, shares


def event_bytes(pace: int) -> int:
    """The most that a client reads for one event, so that the count is never too high."""
    return max(map(len, token_server.events(pace * STREAM_SECONDS, calls_tool=False)[:-1]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench attachment")
    parser.add_argument("--streams", type=int, default=512, help="concurrent streams (default 512)")
    parser.add_argument("--pace", type=int, default=100, help="events a second of each (default 100)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as folder:
        events, shares = measure(options.streams, options.pace, pathlib.Path(folder))
    print(f"{options.streams * options.pace} events a second offered, {events:.0f} received")
    print("of a core: " + ", ".join(f"{name} {share:.0%}" for name, share in shares.items()))


if __name__ == "__main__":
    main()

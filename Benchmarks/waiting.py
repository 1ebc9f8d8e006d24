"""What background responses cost a node while they cannot run, and what other users notice of them."""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import os
import pathlib
import re
import resource
import sys
import tempfile
import threading
import time
from collections.abc import Iterator

import httpx
from connect import cpu_seconds

from testkit.certificates import Authority
from testkit.inference.server_stand_in import NAME, Handler, StandIn, completion
from testkit.processes import TimedOut, free_port, private_bytes, wait_for
from testkit.rigs import nodes
from testkit.rigs.lone_node import LoneNode

CASES = {
    "down": "the server is down",
    "stalled": "the server is stalled, and all its slots are full",
    "quota": "the users' quotas are spent",
    "restart": "the server is down, and the node has restarted",
}
OPEN_FILES = 1024
SLOTS = 16
#: The default of `responses.backgroundPerUser`.
RESPONSES_PER_USER = 20
QUOTA = {"name": "monthly", "each": "user", "tokensPerMonth": 100_000}
#: The prompt whose answer uses up a user's quota.
COSTLY = "Costly."
#: The cost of accepting a response is the mean of this many last ones.
SAMPLED_RESPONSES = 100
SETTLE_SECONDS = 5
#: A restarted node has resumed its work once it takes less than this share of a core for this long.
QUIET_CPU_SHARE = 0.05
QUIET_SECONDS = 2
#: A request that has no response after this long is taken to be queued.
QUEUED_SECONDS = 3
#: The benchmark gives up on a node that has not completed another response, or has not become quiet, for this long.
STUCK_SECONDS = 90
MAX_CPU_SHARE = 0.02
MAX_RESIDENT_BYTES = 100e6


class Server:
    """An inference server that answers at once, unless it is stalled or down."""

    def __init__(self) -> None:
        self.port = free_port()
        self.may_answer = threading.Event()
        #: When each background response's prompt was answered.
        self.answered: dict[str, float] = {}
        self.stand_in: StandIn | None = None
        self.recover()

    def recover(self) -> None:
        #: When it was last told to answer.
        self.recovered_at = time.monotonic()
        self.may_answer.set()
        if not self.stand_in:
            self.stand_in = StandIn(port=self.port)
            self.stand_in.script = self.answer

    def close(self) -> None:
        self.may_answer.set()
        if self.stand_in:
            self.stand_in.close()
        self.stand_in = None

    def answer(self, handler: Handler, body: dict) -> None:
        self.may_answer.wait()
        prompt = body["messages"][-1]["content"]
        tokens = QUOTA["tokensPerMonth"] if prompt == COSTLY else 8
        handler.answer(200, completion(usage={"prompt_tokens": tokens, "completion_tokens": 8}))
        # Otherwise the connection would outlive `close`.
        handler.owner.idle.add(handler.connection)
        if prompt.startswith("Question"):
            self.answered[prompt] = time.monotonic()

    def model(self, name: str) -> dict:
        url = f"http://127.0.0.1:{self.port}/v1"
        return {"id": name, "backend": {"kind": "openai", "url": url, "upstreamModel": NAME, "slots": SLOTS}}


@dataclasses.dataclass(frozen=True)
class Accepted:
    """A background response, and what its acceptance took."""

    key: str
    path: str
    cpu_seconds: float
    seconds: float


@contextlib.contextmanager
def running_node(**settings: object) -> Iterator[tuple[LoneNode, Server]]:
    """A node with the models `m` and `idle`, and the server of `m`."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(contextlib.closing(Server()))
        idle = stack.enter_context(contextlib.closing(Server()))
        path = nodes.write_configuration(
            folder, Authority("bench", folder / "ca").issue("other", "o1"), "bench", loops=2,
            models=[server.model("m"), idle.model("idle")], responses={"store": True}, **settings)
        node = LoneNode(path, None)
        stack.enter_context(node.client)
        stack.enter_context(node.running)
        node.start()
        for name in ("m", "idle"):
            node.await_state("running", name)
        yield node, server


def show(label: str, value: str) -> None:
    print(f"  {label:<34}{value}", flush=True)


def describe(error: httpx.HTTPError) -> str:
    if isinstance(error, httpx.HTTPStatusError):
        return f"{error.response.status_code} {error.response.text.strip()}"
    return repr(error)


def add_user(node: LoneNode, name: str) -> str:
    """Returns the user's API key."""
    added = node.call(nodes.TOKENS["operator"], "/mesh/users", json={"name": name, "key": True})
    return added.raise_for_status().json()["key"]


def submit(node: LoneNode, keys: list[str], count: int) -> list[Accepted]:
    """Stops at the first response that is not accepted."""
    accepted = []
    for number in range(count):
        key = keys[number // RESPONSES_PER_USER]
        body = {"model": "m", "input": f"Question {number}.", "background": True, "max_output_tokens": 16}
        began, cpu_before = time.monotonic(), cpu_seconds(node.process.pid)
        try:
            response = node.call(key, "/v1/responses", json=body).raise_for_status().json()
        except httpx.HTTPError as error:
            show("not accepted", describe(error))
            break
        cost = cpu_seconds(node.process.pid) - cpu_before
        accepted.append(Accepted(key, f"/v1/responses/{response['id']}", cost, time.monotonic() - began))
    show("accepted", f"{len(accepted)} of {count}")
    return accepted


def spend_quotas(node: LoneNode, server: Server, keys: list[str]) -> None:
    """A node refuses a response whose quota is spent already. So they were accepted while the server was down."""
    for key in keys:
        node.chat(key, "idle", messages=[{"role": "user", "content": COSTLY}]).raise_for_status()
    server.recover()
    node.await_state("running")


def cpu_share(pid: int, seconds: float) -> float:
    began, cpu_before = time.monotonic(), cpu_seconds(pid)
    time.sleep(seconds)
    return (cpu_seconds(pid) - cpu_before) / (time.monotonic() - began)


def restart(node: LoneNode) -> None:
    began = time.monotonic()
    node.restart()
    ready = time.monotonic()
    show("ready after the restart", f"{ready - began:.1f} s")
    while time.monotonic() < ready + STUCK_SECONDS:
        if cpu_share(node.process.pid, QUIET_SECONDS) < QUIET_CPU_SHARE:
            break
    show("resuming them", f"{cpu_seconds(node.process.pid):.1f} s of CPU, within {time.monotonic() - ready:.0f} s")


def measure_cost(pid: int, accepted: list[Accepted], seconds: float) -> bool:
    """Returns whether the cost is within the aims."""
    time.sleep(SETTLE_SECONDS)
    share = cpu_share(pid, seconds)
    resident = int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize()
    show("CPU while they wait", f"{share:.2%} of a core")
    show("resident memory", f"{resident / 1e6:.0f} MB, of which {private_bytes(pid) / 1e6:.0f} MB are private")
    show("open files", f"{len(os.listdir(f'/proc/{pid}/fd'))} of {OPEN_FILES}")
    if last := accepted[-SAMPLED_RESPONSES:]:
        cost = sum(one.cpu_seconds - share * one.seconds for one in last) / len(last)
        show("CPU for one more", f"{cost * 1000:.1f} ms")
    return share < MAX_CPU_SHARE and resident < MAX_RESIDENT_BYTES


def ask(node: LoneNode, model: str) -> str:
    """The outcome of another user's request, on a new connection."""
    body = {"model": model, "max_tokens": 16, "messages": [{"role": "user", "content": "Hello."}]}
    try:
        httpx.post(f"{node.api}/v1/chat/completions", json=body, headers=node.client.headers,
                   timeout=STUCK_SECONDS).raise_for_status()
    except httpx.HTTPError as error:
        return describe(error)
    return "answered"


def ask_stalled_model(node: LoneNode, server: Server) -> bool:
    """Ends the stall. Returns whether another user's request has waited for that, and was then answered."""
    with contextlib.suppress(httpx.HTTPError):
        queued = re.findall(r'^meshnode_admission_waiting\{.*model="m".*\} (\d+)', node.metrics(), re.MULTILINE)
        show("in the model's queue", str(sum(map(int, queued))))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        request = pool.submit(ask, node, "m")
        is_queued = bool(concurrent.futures.wait([request], QUEUED_SECONDS).not_done)
        server.recover()
        outcome = request.result()
    show("another user, stalled model", f"queued, then {outcome}" if is_queued else outcome)
    return is_queued and outcome == "answered"


def read_status(node: LoneNode, response: Accepted) -> str:
    try:
        return node.call(response.key, response.path).raise_for_status().json()["status"]
    except httpx.HTTPError:
        return "unreadable"


def await_completion(node: LoneNode, server: Server, accepted: list[Accepted]) -> bool:
    """Returns whether all have completed. It watches the server, because polling the node would slow it."""
    with contextlib.suppress(TimedOut):
        while (count := len(server.answered)) < len(accepted):
            wait_for("another answer", lambda: len(server.answered) > count, STUCK_SECONDS)
    # The node has yet to store the last answers.
    time.sleep(SETTLE_SECONDS)
    statuses = collections.Counter(read_status(node, response) for response in accepted)
    show("afterwards", ", ".join(f"{count} {status}" for status, count in statuses.most_common()))
    if times := list(server.answered.values()):
        show("answered by the server", f"the first after {min(times) - server.recovered_at:.1f} s, "
                                       f"the last after {max(times) - server.recovered_at:.1f} s")
    return statuses["completed"] == len(accepted)


def run(case: str, count: int, seconds: float) -> bool:
    """Returns whether all aims are met."""
    print(f"{case}: {CASES[case]}", flush=True)
    with running_node(quotas=[QUOTA] if case == "quota" else []) as (node, server):
        keys = [add_user(node, f"user{first}") for first in range(0, count, RESPONSES_PER_USER)]
        if case == "stalled":
            server.may_answer.clear()
        else:
            server.close()
        accepted = submit(node, keys, count)
        if case == "quota":
            spend_quotas(node, server, keys)
        if case == "restart":
            restart(node)
        aims = [len(accepted) == count, measure_cost(node.process.pid, accepted, seconds)]
        outcome = ask(node, "idle")
        show("another user, idle model", outcome)
        aims.append(outcome == "answered")

        if case == "stalled":
            aims.append(ask_stalled_model(node, server))
        else:
            server.recover()
        if case == "quota":
            node.reload(quotas=[{**QUOTA, "tokensPerMonth": 10 * QUOTA["tokensPerMonth"]}])
        aims.append(await_completion(node, server, accepted))
    return all(aims)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench waiting", description=__doc__)
    parser.add_argument("--program", type=pathlib.Path, default=nodes.PROGRAM, help="default: a release build")
    parser.add_argument("--count", type=int, default=10_000, help="of background responses (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=30, help="of measuring CPU time (default: %(default)s)")
    parser.add_argument("--only", choices=CASES, action="append", help="run this case; repeatable")
    options = parser.parse_args()
    if options.count < 1 or options.seconds <= 0:
        parser.error("expected --count of at least 1 and --seconds above 0")
    if not options.program.is_file():
        parser.error(f"no program at {options.program}")
    nodes.PROGRAM = options.program.resolve()
    # The node inherits the hard limit too, so it cannot raise its own.
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
    missed = []
    for case in options.only or CASES:
        try:
            is_met = run(case, options.count, options.seconds)
        except (httpx.HTTPError, TimedOut) as error:
            show("the node fails", repr(error))
            is_met = False
        if not is_met:
            missed.append(case)
    if missed:
        sys.exit(f"an aim is missed in: {', '.join(missed)}")


if __name__ == "__main__":
    main()

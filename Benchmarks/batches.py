"""A batch over three sites against a loop that asks the same servers directly, and people who use the model meanwhile."""

import argparse
import concurrent.futures
import json
import os
import pathlib
import random
import signal
import statistics
import subprocess
import tempfile
import threading
import time

from testkit.processes import descendants, listening_ports, wait_for
from testkit.rigs.harness import Mesh

SITES = ("alpha", "beta", "gamma")
CHAT = "/v1/chat/completions"
BODY = {"model": "bench", "messages": [{"role": "user", "content": "Name the capital of France."}], "max_tokens": 10}
# Answers are of 1 to 19 tokens, or all would end in the same moment. The first comes after half of the time, the others spread over it.
LONGEST = 19


def topology(slots: int, seconds: float) -> str:
    model = {"id": "bench", "backend": {"kind": "simulated", "timeToFirstTokenSeconds": seconds / 2,
                                        "tokensPerSecond": LONGEST / seconds, "slots": slots}}
    return json.dumps({"federation": "bench", "sites": [{"site": site, "models": [model]} for site in SITES],
                       "batches": {"lines": 1000000, "fileBytes": 2000000000, "bytesPerUser": 20000000000}})


def backends(mesh: Mesh) -> list[int]:
    nodes = {node.pid for node in mesh.nodes}
    return [port for pid in descendants(mesh.process.pid) - nodes for port in listening_ports(pid)]


def direct(ports: list[int], slots: int, seconds: float) -> float:
    """Answers a second where each server always has as many requests as it has slots."""
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        body = json.dumps(BODY).replace('"max_tokens": 10', '"max_tokens": %d')
        script.write('wrk.headers["Content-Type"] = "application/json"\nfunction request()\n'
                     f"return wrk.format('POST', nil, nil, string.format([[{body}]], math.random({LONGEST})))\nend\n")
        script.flush()
        command = ["wrk", "-t1", f"-c{slots}", f"-d{seconds:g}s", "-s", script.name]
        loops = [subprocess.Popen([*command, f"http://127.0.0.1:{port}{CHAT}"], stdout=subprocess.PIPE, text=True)
                 for port in ports]
        said = [loop.communicate()[0] for loop in loops]
    return sum(float(next(line for line in text.splitlines() if "Requests/sec" in line).split()[-1]) for text in said)


def batch(mesh: Mesh, lines: int) -> float:
    """Lines a second, from the first to the last."""
    client = mesh.client(mesh.nodes[0])
    tokens = random.Random(lines)
    text = "".join(json.dumps({"custom_id": str(number), "method": "POST", "url": CHAT,
                               "body": {**BODY, "max_tokens": tokens.randint(1, LONGEST)}}) + "\n" for number in range(lines))
    file = client.files.create(file=("input.jsonl", text.encode()), purpose="batch")
    made = client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
    wait_for("it begins", lambda: client.batches.retrieve(made.id).status != "validating", 60)
    began = time.monotonic()
    wait_for("it ends", lambda: client.batches.retrieve(made.id).status == "completed", 600)
    took = time.monotonic() - began
    text = wait_for("the answers", lambda: client.files.content(client.batches.retrieve(made.id).output_file_id).text, 60)
    answers = [json.loads(line)["custom_id"] for line in text.splitlines()]
    if sorted(answers, key=int) != [str(number) for number in range(lines)]:
        raise SystemExit(f"batches: {lines} lines in, {len(answers)} answers out, {len(set(answers))} of them different")
    return lines / took


def kill_now_and_then(mesh: Mesh, every: float, seed: int, is_over: threading.Event) -> int:
    """Kills any of the processes, nodes and servers alike; `up` starts it again. How many it were."""
    choose = random.Random(seed)
    count = 0
    while not is_over.wait(every):
        os.kill(choose.choice(sorted(descendants(mesh.process.pid))), signal.SIGKILL)
        count += 1
    return count


def people(mesh: Mesh, seconds: float) -> list[float]:
    """Times to the first token of streams, of four people who ask again and again."""
    def one(number: int) -> list[float]:
        client = mesh.client(mesh.nodes[number % len(mesh.nodes)])
        times, end = [], time.monotonic() + seconds
        while time.monotonic() < end:
            began = time.monotonic()
            with client.chat.completions.create(**BODY, stream=True) as stream:
                next(iter(stream))
                times.append(time.monotonic() - began)
            time.sleep(0.1)
        return times

    with concurrent.futures.ThreadPoolExecutor() as pool:
        return sorted(time for times in pool.map(one, range(4)) for time in times)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench batches", description=__doc__)
    parser.add_argument("--lines", type=int, default=60000)
    parser.add_argument("--slots", type=int, default=256, help="of each server")
    parser.add_argument("--answer", type=float, default=0.36, help="seconds that an answer takes")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--people", type=float, default=10,
                        help="seconds for which people ask, without a batch and with one; 0: not")
    parser.add_argument("--kill", type=float, default=0, metavar="SECONDS",
                        help="instead: kill a process so often during one batch")
    parser.add_argument("--seed", type=int, default=1, help="of which process it is")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        (folder / "bench.json5").write_text(topology(options.slots, options.answer))
        with Mesh(folder / "bench.json5", folder, restarts=options.kill > 0) as mesh:
            ports = backends(mesh)
            if options.kill:
                alone = direct(ports, options.slots, 8)
                is_over = threading.Event()
                with concurrent.futures.ThreadPoolExecutor() as pool:
                    killer = pool.submit(kill_now_and_then, mesh, options.kill, options.seed, is_over)
                    try:
                        ours = batch(mesh, options.lines)
                    finally:
                        is_over.set()
                print(f"seed {options.seed}: {killer.result()} processes killed; {options.lines} lines in, as many answers out, "
                      f"none twice; direct, undisturbed {alone:.0f}/s, batch {ours:.0f}/s: {ours / alone:.2f}x")
                return
            ratios = []
            for _ in range(options.repeats):
                alone = direct(ports, options.slots, 8)
                ours = batch(mesh, options.lines)
                ratios.append(ours / alone)
                print(f"direct {alone:7.0f}/s   batch {ours:7.0f}/s   {ours / alone:.2f}x", flush=True)
            print(f"batch over direct, median: {statistics.median(ratios):.2f}x")
            if options.people:
                without = people(mesh, options.people)
                with concurrent.futures.ThreadPoolExecutor() as pool:
                    running = pool.submit(batch, mesh, int(options.lines * options.people / 5))
                    time.sleep(2)  # until it is at its full speed
                    beside = people(mesh, options.people)
                    running.result()
                for label, times in ("without a batch", without), ("beside one", beside):
                    p50, p99 = times[len(times) // 2], times[int(len(times) * 0.99)]
                    print(f"first token {label}: p50 {p50 * 1000:.0f} ms, p99 {p99 * 1000:.0f} ms, of {len(times)}")


if __name__ == "__main__":
    main()

"""A node uses vLLM to the full without being told its size. Times are printed; only counts are asserted."""

import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from federation import CHAT, COMPLETIONS, RESPONSES, model, request

from testkit.processes import wait_for
from testkit.real.programs import SECONDS, SEQUENCES, START_SECONDS, Vllm


def completions(count: int, tokens: int, **fields: object) -> list[dict]:
    return [request(COMPLETIONS, tokens, f"Story {number}:", ignore_eos=True, **fields) for number in range(count)]


def send_all(post: Callable[[str, dict], httpx.Response], bodies: list[dict]) -> None:
    with ThreadPoolExecutor(SEQUENCES) as pool:
        for answer in pool.map(lambda body: post(COMPLETIONS, body), bodies):
            assert answer.status_code == 200 and '"error"' not in answer.text, answer.text


def measure(vllm: Vllm, work: Callable[[], None]) -> tuple[float, int]:
    """The seconds that the work takes, and the most requests that vLLM ran at once."""
    vllm.wait_until_idle()
    began, most = time.monotonic(), 0
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(lambda: (work(), time.monotonic())[1])
        while not done.done():
            most = max(most, int(vllm.metric("num_requests_running")))
            # Each look takes vLLM's processor for some milliseconds.
            time.sleep(0.25)
    return done.result() - began, most


def compare(vllm: Vllm, name: str, bodies: list[dict], relayed: Callable[[], None], record_property: Callable) -> None:
    direct_seconds, direct_most = measure(vllm, lambda: send_all(vllm.post, bodies))
    seconds, most = measure(vllm, relayed)
    record_property(name, f"directly {direct_seconds:.1f} s ({direct_most} at once), through two nodes {seconds:.1f} s "
                          f"({most} at once), ratio {seconds / direct_seconds:.2f}")
    assert most >= SEQUENCES * 7 // 8


def test_responses_streams_do_not_lower_the_limit_of_an_idle_server(start: Callable, vllm: Vllm):
    """vLLM sends `response.created` before any work, which must not pass for a first token."""
    mesh = start(b=model(vllm.url))
    before = mesh.slots("b")
    for path in [RESPONSES] * 8 + [CHAT] * 16:
        assert mesh.infer(path, request(path, 1, stream=True)).status_code == 200
        assert mesh.slots("b") >= before


# Answers of a dozen tokens would end before vLLM has taken in the last of 32 requests, also without a node.
@pytest.mark.parametrize("count, tokens, stream", [
    pytest.param(32, 32, False, id="short-plain"), pytest.param(32, 32, True, id="short-streamed"),
    pytest.param(64, 16, False, id="measurement-plain", marks=pytest.mark.further),
    pytest.param(64, 16, True, id="measurement-streamed", marks=pytest.mark.further)])
def test_completions_from_a_cold_start(start: Callable, vllm: Vllm, record_property: Callable, count: int, tokens: int,
                                       stream: bool):
    mesh, bodies = start(b=model(vllm.url)), completions(count, tokens, stream=stream)
    assert mesh.slots("b") >= SEQUENCES
    compare(vllm, f"{count} completions, stream={stream}", bodies, lambda: send_all(mesh.infer, bodies),
            record_property)


@pytest.mark.further
def test_measurement_of_a_batch_from_a_cold_start(start: Callable, vllm: Vllm, record_property: Callable):
    mesh, bodies = start(b=model(vllm.url)), completions(64, 16)
    client = mesh.client(mesh.node("a")).with_options(timeout=SECONDS)
    lines = [json.dumps({"custom_id": str(number), "method": "POST", "url": COMPLETIONS, "body": body})
             for number, body in enumerate(bodies)]
    file = client.files.create(file=("input.jsonl", "\n".join(lines).encode()), purpose="batch")

    def run_batch() -> None:
        batch = client.batches.create(input_file_id=file.id, endpoint=COMPLETIONS, completion_window="24h")
        wait_for("the batch", lambda: client.batches.retrieve(batch.id).status == "completed", START_SECONDS)
        assert client.batches.retrieve(batch.id).request_counts.completed == len(bodies)

    compare(vllm, f"a batch of {len(bodies)}", bodies, run_batch, record_property)

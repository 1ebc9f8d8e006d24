"""Chat beside a batch at one real vLLM server on a CPU. One JSON line a run."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import json
import pathlib
import random
import tempfile
import time
import urllib.parse

from cache_routing.arguments import existing_file
from cache_routing.routers import SETTLE_SECONDS, close_quietly

from testkit.real.programs import UPSTREAM_MODEL, vllm_serving
from testkit.rigs.harness import PROGRAM
from testkit.rigs.pooled_sites import PooledSites

from .client import Answer, ask, chat_body, run_batch
from .routers import api_port, tokens
from .works import Figures, summary

ROWS = 48
ROW_TOKENS = 500
QUESTION_TOKENS = 30
ANSWER_TOKENS = 16
QUESTION_INTERVAL_SECONDS = 5
QUESTIONS_ALONE = 4
#: Those of the batch's first half minute.
EARLY_QUESTIONS = 6
#: Each is one token of the model.
WORDS = "the of and to in is for on it as by at or an be we".split()


def request(draws: random.Random, prompt_tokens: int, is_stream: bool) -> dict[str, object]:
    texts = ["Be helpful.", " ".join(draws.choices(WORDS, k=prompt_tokens))]
    return {**chat_body(texts, ANSWER_TOKENS, is_stream), "model": UPSTREAM_MODEL, "ignore_eos": True}


async def chat_until(port: int, draws: random.Random, work: asyncio.Future[object]) -> list[Answer]:
    answers = []
    questions = []
    for number in itertools.count():
        await asyncio.wait([work], timeout=QUESTION_INTERVAL_SECONDS)
        if work.done():
            break
        answers.append(Answer(time.monotonic(), ANSWER_TOKENS))
        body = request(draws, QUESTION_TOKENS, is_stream=True)
        questions.append(asyncio.create_task(ask(port, 1 + number % 8, body, answers[-1])))
    await asyncio.gather(*questions)
    return answers


async def perform(port: int, has_batches: bool, seed: str) -> Figures:
    draws = random.Random(seed)
    pause = asyncio.ensure_future(asyncio.sleep((QUESTIONS_ALONE + 0.5) * QUESTION_INTERVAL_SECONDS, object()))
    alone = await chat_until(port, draws, pause)
    rows = [request(draws, ROW_TOKENS, is_stream=False) for _ in range(ROWS)]

    async def time_rows() -> object:
        began_at = time.monotonic()
        if has_batches:
            await run_batch(port, rows)
        else:
            await asyncio.gather(*(ask(port, 0, row, Answer(0, 0)) for row in rows))
        return round(time.monotonic() - began_at)

    batch = asyncio.ensure_future(time_rows())
    beside = await chat_until(port, draws, batch)
    return {"alone": summary(alone), "beside": summary(beside), "early": summary(beside[:EARLY_QUESTIONS]),
            "late": summary(beside[EARLY_QUESTIONS:]), "batchSeconds": batch.result()}


def measure_node(program: pathlib.Path, server_url: str, seed: str) -> Figures:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        sites = PooledSites(pathlib.Path(folder), {"a": [f"{server_url}/v1"]}, model=UPSTREAM_MODEL,
                            programs={"a": program}, tokens=tokens(), health={"probe": False})
        stack.callback(close_quietly, sites)
        time.sleep(SETTLE_SECONDS)
        return asyncio.run(perform(api_port(sites.nodes[0]), has_batches=True, seed=seed))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench load-vllm", description=__doc__)
    parser.add_argument("--old-program", type=existing_file, help="default: release 0.4.0")
    old_program = parser.parse_args().old_program
    options = ["--max-model-len", 2048, "--max-num-seqs", 64]
    with tempfile.TemporaryDirectory() as folder, vllm_serving(
            "chat-model", options, pathlib.Path(folder), "CHAT_VLLM_URL") as server:
        # The first request is slow.
        server.post("/v1/chat/completions", request(random.Random(0), ROW_TOKENS, is_stream=False)).raise_for_status()
        port = urllib.parse.urlsplit(server.url).port
        direct = asyncio.run(perform(port, has_batches=False, seed="direct"))
        print(json.dumps({"router": "direct", **direct}), flush=True)
        for name, program in {"old program": old_program, "program": PROGRAM}.items():
            print(json.dumps({"router": name, **measure_node(program, server.url, seed=name)}), flush=True)


if __name__ == "__main__":
    main()

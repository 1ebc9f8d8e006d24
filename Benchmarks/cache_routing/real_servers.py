"""Agents with long common instructions at two real vLLM servers at two sites: an earlier release beside this one."""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import pathlib
import random
import tempfile
import time

from testkit.real.programs import SEQUENCES, UPSTREAM_MODEL, Vllm, vllm_serving
from testkit.rigs.harness import PROGRAM
from testkit.rigs.pooled_sites import PooledSites

from .arguments import existing_file, positive_integer
from .cases import BASE
from .client import Client, Conversation, Turn, message
from .results import Result, json_line, markdown_table, summarize
from .routers import SETTLE_SECONDS, close_quietly

SITES = ("a", "b")
#: Each is one token of the model, and at least 18 bytes with its space. So a CPU reads a long text quickly.
WORDS = ("industrialization", "commercialization", "neurotransmitters", "intergenerational", "counterproductive",
         "indistinguishable", "institutionalized", "misunderstandings", "multidisciplinary", "environmentalists",
         "interdisciplinary", "disproportionately", "interconnectedness", "telecommunications")
#: 17 KB: more than the 16 KB by which release 0.3.0 tells conversations apart.
INSTRUCTION_TOKENS = 950
TASK_TOKENS = 200
RESULT_TOKENS = 60
ANSWER_TOKENS = 4
CONTEXT_TOKENS = 4096
MEAN_PAUSE_SECONDS = 1
QUERIES = "prefix_cache_queries_total"
HITS = "prefix_cache_hits_total"
REQUESTS = "request_success_total"


def words(draw: random.Random, tokens: int) -> str:
    return " ".join(draw.choices(WORDS, k=tokens))


def agents(count: int, turns_each: int, seed: int) -> list[Conversation]:
    draw = random.Random(seed)
    instructions = message("system", words(draw, INSTRUCTION_TOKENS))
    conversations = []
    for agent in range(count):
        messages = [instructions, message("user", words(draw, TASK_TOKENS))]
        turns = []
        for _ in range(turns_each):
            turns.append(Turn(list(messages), ANSWER_TOKENS, pause_seconds=draw.expovariate(1 / MEAN_PAUSE_SECONDS)))
            messages.append(message("assistant", words(draw, ANSWER_TOKENS)))
            messages.append(message("user", words(draw, RESULT_TOKENS)))
        conversations.append(Conversation(agent, turns))
    return conversations


def start_servers(stack: contextlib.ExitStack, reports_cached_tokens: bool) -> dict[str, Vllm]:
    options = ["--max-model-len", CONTEXT_TOKENS, "--max-num-seqs", SEQUENCES, "--enable-prefix-caching"]
    if reports_cached_tokens:
        options.append("--enable-prompt-tokens-details")

    def start(site: str) -> Vllm:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(vllm_serving("chat-model", options, folder, f"SITE_{site.upper()}_VLLM_URL"))
        # The first request is slow, and must not count against the program that runs first.
        greeting = {"messages": [{"role": "user", "content": "Hello."}], "max_tokens": ANSWER_TOKENS}
        server.post("/v1/chat/completions", greeting).raise_for_status()
        return server

    with concurrent.futures.ThreadPoolExecutor() as threads:
        return dict(zip(SITES, threads.map(start, SITES)))


def read_counters(server: Vllm) -> dict[str, int]:
    server.wait_until_idle()
    return {name: int(server.metric(name)) for name in (QUERIES, HITS, REQUESTS)}


def measure(label: str, program: pathlib.Path, servers: dict[str, Vllm], options: argparse.Namespace) -> Result:
    for server in servers.values():
        server.post("/reset_prefix_cache", {}).raise_for_status()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        sites = PooledSites(pathlib.Path(folder), {site: [f"{server.url}/v1"] for site, server in servers.items()},
                            backend={"upstreamModel": UPSTREAM_MODEL, "slots": options.slots},
                            programs=dict.fromkeys(SITES, program), routing={"policy": "best"})
        stack.callback(close_quietly, sites)
        time.sleep(SETTLE_SECONDS)
        before = {site: read_counters(server) for site, server in servers.items()}
        client = Client([sites.nodes[0].api])
        client.run(agents(options.agents, options.turns, options.seed))
    increases = []
    for site, server in servers.items():
        increase = {name: value - before[site][name] for name, value in read_counters(server).items()}
        print(f"{label}, site {site}:", *(f"vllm:{name} +{value}" for name, value in increase.items()))
        increases.append(increase)
    return summarize(client, work="agents", case="unreported" if options.unreported else BASE, router=label,
                     seed=options.seed, prompt_tokens=sum(increase[QUERIES] for increase in increases),
                     cached_tokens=sum(increase[HITS] for increase in increases),
                     site_requests=[increase[REQUESTS] for increase in increases])


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench caches-vllm", description=__doc__)
    parser.add_argument("--program", type=existing_file, default=PROGRAM, help="measure this one instead of a build")
    parser.add_argument("--old-program", type=existing_file, help="default: release 0.3.0")
    parser.add_argument("--agents", type=positive_integer, default=6)
    parser.add_argument("--turns", type=positive_integer, default=5)
    parser.add_argument("--slots", type=positive_integer, default=3, help="of each server")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--unreported", action="store_true", help="the servers omit cached_tokens")
    options = parser.parse_args()
    results = []
    with contextlib.ExitStack() as stack:
        servers = start_servers(stack, reports_cached_tokens=not options.unreported)
        for label, program in {"old program": options.old_program, "program": options.program}.items():
            results.append(measure(label, program, servers, options))
            print(json_line(results[-1]), flush=True)
    print("", markdown_table(results), sep="\n")


if __name__ == "__main__":
    main()

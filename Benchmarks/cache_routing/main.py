"""Prompt tokens read and waits behind each router. The eight servers are stand-ins with vLLM's costs."""

from __future__ import annotations

import argparse
import concurrent.futures
import pathlib
import sys

from testkit.rigs.harness import PROGRAM

from .aims import check_aims
from .arguments import existing_file, positive_integer
from .cases import BASE, CASES, Run
from .measurement import measure
from .plot import plot
from .results import Result, json_line, load, markdown_table, save
from .routers import ROUTERS
from .works import WORKS


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench caches", description=__doc__)
    parser.add_argument("--program", type=existing_file, default=PROGRAM, help="measure this one instead of a build")
    parser.add_argument("--old-program", type=existing_file, help="runs two of the four sites in the case mixed")
    parser.add_argument("--trace", type=existing_file, help="recorded chats, in Mooncake's format")
    parser.add_argument("--seed", type=int, default=0, help="picks the part of the trace, and texts and pauses")
    parser.add_argument("--router", nargs="+", choices=ROUTERS, default=list(ROUTERS))
    parser.add_argument("--work", nargs="+", choices=WORKS, help="default: all in the case base, agents in the others")
    parser.add_argument("--case", nargs="+", choices=CASES, help="default: all, or only base with --work")
    parser.add_argument("--speed", type=positive_integer, default=5, help="how many times faster than printed to run")
    parser.add_argument("--jobs", type=positive_integer, default=1, help="measurements at a time")
    parser.add_argument("--save", type=pathlib.Path, help="write the results to this JSON file, after each run")
    parser.add_argument("--load", nargs="+", type=existing_file, help="report saved results; later files win")
    parser.add_argument("--plot", type=pathlib.Path, help="write an SVG file")
    return parser.parse_args()


def plan_runs(options: argparse.Namespace) -> list[Run]:
    runs = []
    for case in options.case or ([BASE] if options.work else CASES):
        if CASES[case].old_sites and not options.old_program:
            print(f"LEFT OUT: the case {case}. It needs --old-program FILE.", file=sys.stderr)
            continue
        for work in options.work or (WORKS if case == BASE else ["agents"]):
            if work == "chats" and not options.trace:
                print("LEFT OUT: the recorded chats. They need --trace FILE.", file=sys.stderr)
                continue
            runs += [Run(work=work, case_name=case, router=router, program=options.program, trace=options.trace,
                         old_program=options.old_program, seed=options.seed, speed=options.speed)
                     for router in options.router]
    return runs


def measure_all(runs: list[Run], jobs: int, file: pathlib.Path | None) -> list[Result]:
    results = []
    with concurrent.futures.ProcessPoolExecutor(jobs) as processes:
        for result in processes.map(measure, runs):
            print(json_line(result), flush=True)
            results.append(result)
            if file:
                save(results, file)
    return results


def report_order(result: Result) -> tuple[int, int, int]:
    return list(CASES).index(result.case), list(WORKS).index(result.work), list(ROUTERS).index(result.router)


def main() -> None:
    options = parse_options()
    results = load(options.load) if options.load else measure_all(plan_runs(options), options.jobs, options.save)
    results.sort(key=report_order)
    if options.save:
        save(results, options.save)
    print("\nThe servers are stand-ins with vLLM's costs. No model ran.\n")
    print(markdown_table(results), "", *check_aims(results), sep="\n")
    if options.plot:
        options.plot.write_text(plot(results))


if __name__ == "__main__":
    main()

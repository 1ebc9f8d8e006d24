"""Checks what a request, a hop between two nodes and a streamed token cost against budgets.json. See README.md."""

import argparse
import collections
import json
import pathlib
import shutil
import signal
import subprocess
import sys

from budget_counts import count_all
from callgrind import UNNAMED
from counting import Result
from proxy import PROGRAM

ROOT = pathlib.Path(__file__).resolve().parents[1]
BUDGETS = pathlib.Path(__file__).resolve().with_name("budgets.json")
LINK_ORDER = ROOT / "scripts/link-order.txt"

ABOUT = [
    "What a request, a hop between two nodes and a streamed token may cost: scripts/bench budgets fails above it.",
    "To raise a figure, run scripts/bench budgets --write and commit this file alone. The message gives the reason.",
    "instructions: of the processor, in user space. Allowed: 5 % more.",
    "systemCalls: without those by which threads wait for each other. Allowed: half a call more.",
    "allocations: calls of malloc and the like. Allowed: half a call more; background and turns 5 % if that is more.",
    "functions: the largest shares of each figure when it was written. They are not checked; they tell what grew.",
]
MEANINGS = {
    "request.eventLoop": "One chat request to a model of the node's own site: the node's event loop.",
    "request.background": "The same request: the node's other threads, which write accounts, records and the log. "
                          "They write 20 requests together.",
    "hop.entryEventLoop": "One chat request that goes on to another site's node with mutual TLS: the first event loop.",
    "hop.servingEventLoop": "The same request: the event loop of the second node.",
    "hop.entryBackground": "The same request: the other threads of the first node.",
    "hop.servingBackground": "The same request: the other threads of the second node.",
    "token.eventLoop": "One token of a streamed answer: the node's event loop.",
    "token.messages": "The same token, translated to Anthropic's API.",
    "token.messagesCall": "One piece of a tool call's arguments, translated to Anthropic's API.",
    "token.responses": "One token, translated to the Responses API.",
    "token.responsesCall": "One piece of a tool call's arguments, translated to the Responses API.",
    "turn.chat": "A coding agent's turn of 200 KB to a model of the node's own site: all threads, until its answer.",
    "turn.messages": "The same turn in Anthropic's API, translated.",
    "turn.responses": "The same turn in the Responses API, translated.",
    "turn.hop": "The turn in Anthropic's API to a model of another site: both nodes.",
    "turn.picture": "The turn in Anthropic's API, with a picture of 1 MB.",
    "turn.stored": "The turn in the Responses API, stored.",
    "turn.keys": "The chat turn with one of a thousand API keys, and a quota.",
    "turn.choice": "The chat turn to a model with two sites and a pool, so that its prompt is hashed and looked up.",
}
UNITS = {"instructions": "instructions", "systemCalls": "system calls", "allocations": "allocations"}
GROWTH, CALLS = 0.05, 0.5
RECORDED_FUNCTIONS, SHOWN_FUNCTIONS = 40, 10


def limit(name: str, measure: str, budget: float) -> float:
    """The highest count that passes."""
    is_loose = name.lower().endswith("background") or name.startswith("turn.")
    if measure == "instructions" or measure == "allocations" and is_loose:
        return budget + max(budget * GROWTH, CALLS)
    return budget + CALLS


def text(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:,.2f}"


def readable(functions: dict[str, float]) -> dict[str, float]:
    """The same counts by the names that functions have in their source, as far as `swift demangle` is there to tell."""
    names = list(functions)
    if shutil.which("swift"):
        names = subprocess.run(
            ["swift", "demangle", "--simplified"], input="\n".join(names), capture_output=True, text=True, check=True,
        ).stdout.splitlines()
    counts: collections.defaultdict[str, float] = collections.defaultdict(float)
    for name, count in zip(names, functions.values(), strict=True):
        counts[name[:160]] += count
    return dict(sorted(counts.items(), key=lambda item: -item[1]))


def write(results: dict[str, Result], path: pathlib.Path) -> None:
    budgets: dict[str, dict] = {}
    functions: dict[str, dict] = {}
    for name, result in results.items():
        budgets[name] = {"meaning": MEANINGS[name]}
        functions[name] = {}
        for measure, count in result.counts.items():
            digits = None if measure == "instructions" else 2
            budgets[name][measure] = round(count, digits)
            shares = {function: round(share, digits) for function, share in readable(result.functions[measure]).items()}
            largest = list(shares.items())[:RECORDED_FUNCTIONS]
            functions[name][measure] = {function: share for function, share in largest if share}
    path.write_text(json.dumps({"about": ABOUT, "budgets": budgets, "functions": functions}, indent=2) + "\n")


def sections(result: Result) -> dict[str, float]:
    """Instructions by the linker's section, for the functions of the program and of Swift's runtime."""
    return {f".text.{name}": count for name, count in result.functions["instructions"].items()
            if count >= 1 and name.startswith(("$s", "swift_", "_swift_", "__swift_", "_ZN5swift")) and " " not in name}


def write_link_order(results: dict[str, Result]) -> None:
    """Lists the functions that requests run: those of event loops first, those of large requests last."""
    order = sorted(results, key=lambda name: (name.startswith("turn."), name.lower().endswith("background")))
    names = dict.fromkeys(section for name in order for section in sorted(sections(results[name])))
    LINK_ORDER.write_text("".join(f"{name}\n" for name in names))


def unordered_share(result: Result) -> float:
    """The share of instructions in functions that the link order does not list."""
    listed = set(LINK_ORDER.read_text().split())
    counts = sections(result)
    return sum(count for name, count in counts.items() if name not in listed) / max(sum(counts.values()), 1)


def growth_by_function(recorded: dict[str, float], functions: dict[str, float]) -> list[str]:
    """What grew most, a line each, without what is below a hundredth of the largest growth."""
    # Of a function that is not recorded only this is known: its share was no larger than the smallest that is.
    unknown = min(recorded.values()) if len(recorded) == RECORDED_FUNCTIONS else 0
    grown = [(count - recorded.get(name, unknown), name, count) for name, count in readable(functions).items()]
    grown.sort(reverse=True)
    return [
        f"    {'+' + text(growth):>9}  {name} (was {text(recorded.get(name, unknown))}, is {text(count)})"
        for growth, name, count in grown[:SHOWN_FUNCTIONS] if growth > max(0.01, grown[0][0] / 100)]


def check(results: dict[str, Result], path: pathlib.Path) -> bool:
    """Prints all counts beside their budgets, then what grew. False if a count is over its limit."""
    recorded = json.loads(path.read_text())
    explanations: list[str] = []
    has_room = False
    print(f"{'':22}{'':14}{'budget':>12}{'limit':>12}{'now':>12}")
    for name, result in results.items():
        for measure, count in result.counts.items():
            budget = recorded["budgets"][name][measure]
            highest = limit(name, measure, budget)
            is_over = count > highest
            has_room |= count < budget - (highest - budget)
            figures = "".join(f"{text(figure):>12}" for figure in (budget, highest, count))
            print(f"{name:22}{UNITS[measure]:14}{figures}{'  OVER' if is_over else ''}")
            if is_over:
                change = f" ({count / budget - 1:+.1%})" if budget else ""
                explanations += [
                    "", f"{name}: {UNITS[measure]} grew from {text(budget)} to {text(count)}{change}. What grew most:",
                    *growth_by_function(recorded["functions"][name][measure], result.functions[measure])]
    if explanations:
        print("\n".join(explanations))
        if f"{UNNAMED} meshnode" in recorded["functions"]["request.eventLoop"]["instructions"]:
            print("\nThe budgets were written with a program without symbols: its functions seem to be new.")
        print(f"\nTo accept the growth, run scripts/bench budgets --write and commit {path.name} alone, "
              "with the reason.")
    elif has_room:
        print("\nSome counts are well below their budgets. scripts/bench budgets --write lowers the budgets.")
    return not explanations


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench budgets")
    parser.add_argument("--program", type=pathlib.Path, default=PROGRAM,
                        help="the node's program (default: $MESHNODE, or a release build)")
    parser.add_argument("--budgets", type=pathlib.Path, default=BUDGETS, help="another file of budgets")
    parser.add_argument("--write", action="store_true", help="write today's counts as budgets instead of checking them")
    parser.add_argument("--write-link-order", action="store_true",
                        help="list the functions that requests run in scripts/link-order.txt")
    options = parser.parse_args()
    # An end from outside stops the nodes too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    results = count_all(options.program.resolve())
    if options.write_link_order:
        write_link_order(results)
    elif (share := unordered_share(results["request.eventLoop"])) > 0.1:
        print(f"{share:.0%} of a request is not in the link order. "
              "scripts/bench budgets --write-link-order renews it.\n")
    if options.write:
        write(results, options.budgets)
        print(f"{options.budgets} has today's counts: commit it alone, with the reason.")
    elif not check(results, options.budgets):
        sys.exit(1)


if __name__ == "__main__":
    main()

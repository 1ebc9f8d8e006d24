"""Reads the logs of scripts/test: what pytest, Swift Testing and the compiler have written. scripts/parts.sh calls it.

    read_logs.py watch LOG LABEL START    redraws a line of progress until it is stopped; START is a Unix time
    read_logs.py outcome LOG STATUS       prints the numbers of passed, failed and skipped tests, and a note for people
    read_logs.py failure LOG              prints what has failed, and why
    read_logs.py skipped LOG...           prints what has not run, and why
"""

from __future__ import annotations

import collections
import os
import pathlib
import re
import sys
import termios
import time
from typing import NamedTuple

REDRAW_SECONDS = 1
#: Limits of a report on one failed part. The log has the rest.
SHOWN_FAILURES = 3
NAMED_FAILURES = 10
LINES_OF_EXCERPT = 12
LINES_OF_TAIL = 25
COLUMNS = 200

COLOR = re.compile(r"\x1b\[[0-9;]*m")
BUILD_STEP = re.compile(r"^\[(\d+)/(\d+)\] ", re.MULTILINE)
COMPILER_ERROR = re.compile(r"\S.*:\d+:\d+: error: ")
PYTEST_END = re.compile(r"^(?:=+ )?(\d+ \w+(?:, \d+ \w+)*) in [\d.]+s", re.MULTILINE)
PYTEST_PROGRESS = re.compile(r"^([.sFExX]+) *(?:\[ *\d+%\])?$", re.MULTILINE)
PYTEST_FAILURE = re.compile(r"_+ .*\w.* _+$")
SWIFT_END = re.compile(r"Test run with (\d+) tests? ")
SWIFT_RESULT = re.compile(r"^\S+ +Test (?!run |case ).* (passed(?= after )|failed(?= after )|skipped(?=\.$|: ))",
                          re.MULTILINE)
SWIFT_PROBLEM = re.compile(r"✘ .* recorded an issue|.*(Fatal error: |\*\*\* Program crashed)")
SKIPPED = re.compile(r"^(?:SKIPPED|LEFT OUT:) (.*)|^.* ((?:Test|Suite) .* skipped(?:\.|: .*))$", re.MULTILINE)


class Counts(NamedTuple):
    passed: int
    failed: int
    skipped: int

    def __str__(self) -> str:
        return ", ".join(f"{count} {word}" for word, count in self._asdict().items() if count)


def read(log: str) -> str:
    return COLOR.sub("", pathlib.Path(log).read_text(encoding="utf-8", errors="replace"))


def count_tests(text: str) -> Counts:
    """The runner's own numbers, or those of the tests that have ended if it still runs or has crashed."""
    if ends := PYTEST_END.findall(text):
        words = collections.Counter({word: int(count) for count, word in map(str.split, ends[-1].split(", "))})
        return Counts(words["passed"], words["failed"] + words["error"] + words["errors"], words["skipped"])
    if "Test run started." in text:
        words = collections.Counter(SWIFT_RESULT.findall(text))
        if end := SWIFT_END.search(text):
            words["passed"] = int(end[1]) - words["failed"] - words["skipped"]
        return Counts(words["passed"], words["failed"], words["skipped"])
    marks = collections.Counter("".join(PYTEST_PROGRESS.findall(text)))
    return Counts(marks["."], marks["F"] + marks["E"], marks["s"])


def progress(text: str) -> str:
    if counts := str(count_tests(text)):
        return counts
    if steps := BUILD_STEP.findall(text):
        return "step {} of {}".format(*steps[-1])
    return installations(text)


def installations(text: str) -> str:
    """A script that installs a package on somebody's machine should say so."""
    names = re.findall(r"^Installing: (.*)", text, re.MULTILINE)
    return f"installs {' '.join(names)}" if names else ""


def watch(log: str, label: str, start: str) -> None:
    parent = os.getppid()
    while os.getppid() == parent:
        # Without echo, sudo is asking for a password, and its question must stay.
        local_modes = termios.tcgetattr(sys.stderr)[3]
        if local_modes & termios.ECHO:
            line = f"{label} {int(time.time()) - int(start):5d} s          {progress(read(log))}"
            # A line that wraps cannot be drawn over.
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or COLUMNS
            print(f"\r\x1b[K{line[:columns - 1]}", end="", file=sys.stderr, flush=True)
        time.sleep(REDRAW_SECONDS)


def print_outcome(log: str, status: str) -> None:
    text = read(log)
    counts = count_tests(text)
    note = str(counts) or installations(text)
    # A build, a linter or a crashed runner fails without a failed test. The sum must not look like a pass.
    failed = counts.failed or int(status != "0")
    print(counts.passed, failed, counts.skipped, note)


def block_at(lines: list[str], start: int, end: str) -> list[str]:
    """The line at `start`, and those after it up to one that the pattern `end` matches."""
    stop = next((index for index in range(start + 1, len(lines)) if re.match(end, lines[index])), len(lines))
    return lines[start:stop]


def pytest_failures(lines: list[str]) -> list[str]:
    names = [line for line in lines if line.startswith(("FAILED ", "ERROR "))]
    if not names:
        return []
    report = []
    for start in [index for index, line in enumerate(lines) if PYTEST_FAILURE.match(line)][:SHOWN_FAILURES]:
        title, *body = block_at(lines, start, rf"-+ Captured |=+ .* =+$|{PYTEST_FAILURE.pattern}")
        message = next((index for index, line in enumerate(body) if line.startswith("E ")), 0)
        # The innermost calls, and the beginning of the message.
        report += [title, *body[max(0, message - LINES_OF_EXCERPT):message + LINES_OF_EXCERPT]]
    return report + first_of(names, NAMED_FAILURES)


def swift_failures(lines: list[str]) -> list[str]:
    starts = [index for index, line in enumerate(lines) if SWIFT_PROBLEM.match(line)]
    report = [line for start in starts[:SHOWN_FAILURES] for line in block_at(lines, start, "[◇✔✘]")[:LINES_OF_EXCERPT]]
    names = [line for line in lines if re.match(r"✘ Test (?!run ).* failed after ", line)]
    return report + first_of(names, NAMED_FAILURES)


def compiler_errors(lines: list[str]) -> list[str]:
    # The compiler repeats an error for each file of the module.
    starts = {line: index for index, line in enumerate(lines) if COMPILER_ERROR.match(line)}
    shown = list(starts.values())[:SHOWN_FAILURES]
    report = [line for start in shown for line in block_at(lines, start, r"(?! *\d* \|)")[:LINES_OF_EXCERPT]]
    return report + first_of(list(starts)[SHOWN_FAILURES:], NAMED_FAILURES)


def first_of(lines: list[str], limit: int) -> list[str]:
    return lines if len(lines) <= limit else [*lines[:limit], f"and {len(lines) - limit} more"]


def print_failure(log: str) -> None:
    lines = read(log).splitlines()
    for line in pytest_failures(lines) or compiler_errors(lines) or swift_failures(lines) or lines[-LINES_OF_TAIL:]:
        print(line[:COLUMNS])


def print_skipped(*logs: str) -> None:
    for log in logs:
        for by_script, by_swift in SKIPPED.findall(read(log)):
            print(by_script or by_swift)


if __name__ == "__main__":
    commands = {"watch": watch, "outcome": print_outcome, "failure": print_failure, "skipped": print_skipped}
    commands[sys.argv[1]](*sys.argv[2:])

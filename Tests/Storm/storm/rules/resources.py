"""Nodes keep running, recover, and give back what they have taken."""

from __future__ import annotations

import collections
from collections.abc import Iterator

from ..history import NEVER, History, Kind, Resources
from .evidence import Evidence, Violation

#: How long after the last fault service must be full again.
RECOVERY_SECONDS = 60
#: Caches fill in a process's first minutes, so a shorter life says nothing about growth.
GROWTH_SECONDS = 400
#: By how much the least of a process's last quarter may exceed the most of its second quarter.
GROWTH_MARGINS = {"memory, MB": 6, "descriptors": 12, "threads": 4, "database rows": 2000, "usage statements": 1,
                  "write-ahead log, MB": 6}


def nodes_keep_running(evidence: Evidence) -> Iterator[Violation]:
    for exit in evidence.history.exits:
        # A node may refuse to start on a full disk, but not crash.
        if exit.status <= 0 or not evidence.faults({Kind.FULL_DISK}, [exit.site], exit.at - 5, exit.at):
            yield Violation(f"the node of {exit.site} ended with {exit.status}: {exit.last_words}", exit.at, exit.at)


def service_recovers(evidence: Evidence) -> Iterator[Violation]:
    for recovery in evidence.history.recoveries:
        seconds = recovery.ended - recovery.began
        if seconds > RECOVERY_SECONDS + evidence.stalled_seconds(recovery.began, recovery.ended):
            when = "never" if recovery.ended == NEVER else f"only {seconds:.0f} s after the last fault"
            yield Violation(f"{recovery.what}: {when}; {recovery.last_problem}", recovery.began, recovery.began)


def slots_are_returned(evidence: Evidence) -> Iterator[Violation]:
    for books in evidence.history.books:
        for name, value in books.busy_gauges.items():
            yield Violation(f"{books.site} has no client left, but {name} is {value:g}")


def databases_stay_whole(evidence: Evidence) -> Iterator[Violation]:
    for books in evidence.history.books:
        for name in books.damaged_databases:
            yield Violation(f"{name} of {books.site} is damaged")


def long_lives(history: History) -> list[list[Resources]]:
    """The samples of each process that lived long enough to show growth."""
    lives: dict[tuple[str, int], list[Resources]] = collections.defaultdict(list)
    for sample in history.resources:
        lives[sample.site, sample.pid].append(sample)
    return [samples for samples in lives.values()
            if len(samples) >= 4 and samples[-1].at - samples[0].at >= GROWTH_SECONDS]


def nothing_keeps_growing(evidence: Evidence) -> Iterator[Violation]:
    for samples in long_lives(evidence.history):
        quarter = len(samples) // 4
        for name, margin in GROWTH_MARGINS.items():
            early = max(sample.amounts[name] for sample in samples[quarter:2 * quarter])
            late = min(sample.amounts[name] for sample in samples[-quarter:])
            if late > early + margin:
                yield Violation(f"at {samples[0].site}, {name} grew from {early:g} to {late:g}")

"""Jobs are neither given up, lost, doubled nor charged twice, whatever their scheduler says."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import NEVER, Kind
from ..topology import OFFERS
from .evidence import Evidence, Violation

#: What a node says of a job whose end it has concluded from its absence. The storm's scheduler reports every end.
ABSENCE_DETAILS = ("ended", "it ended", "it ended before its server answered")
#: A node counts on between two listings, and a scheduler in whole seconds.
HOURS_TOLERANCE_SECONDS = 15


def jobs_outlast_an_empty_listing(evidence: Evidence) -> Iterator[Violation]:
    for fault in evidence.history.faults:
        for job in evidence.history.jobs if fault.kind == Kind.EMPTY_LISTING else []:
            if job.detail in ABSENCE_DETAILS:
                yield Violation(f"job {job.id} was given up because a listing lacked it", fault.began, fault.ended)


def jobs_are_neither_lost_nor_doubled(evidence: Evidence) -> Iterator[Violation]:
    running = [job for job in evidence.history.jobs if job.is_running]
    for job in running:
        if job.state_at_node in ("", "ended"):
            yield Violation(f"job {job.id} runs, and its node does not know that")
    wanted = sum(offer.servers for offer in OFFERS if offer.backend == "job")
    if len(running) > wanted:
        yield Violation(f"{len(running)} jobs run, and {wanted} are wanted")


def hours_are_counted_once(evidence: Evidence) -> Iterator[Violation]:
    tolerance = HOURS_TOLERANCE_SECONDS + evidence.stalled_seconds(0, NEVER)
    for job in evidence.history.jobs:
        if job.counted_seconds > job.seconds + tolerance:
            yield Violation(f"job {job.id} has run {job.seconds:.0f} s, and {job.counted_seconds:.0f} s are counted")

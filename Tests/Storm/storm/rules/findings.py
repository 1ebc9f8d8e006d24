"""When a model's users are refused for long, /mesh/health says so."""

from __future__ import annotations

import collections
import re
from collections.abc import Iterator
from dataclasses import dataclass

from ..history import NEVER, HealthSample, Nature, Request
from ..topology import sites_of
from .answers import AMPLE_DEADLINE_SECONDS
from .evidence import DOWN, SLOWED, Evidence, Violation

#: Failures are long if there are this many in a row, over this time.
MIN_FAILURES = 3
FAILING_SECONDS = 10
#: A start is overdue when it is late by this time, and by this share of its estimate.
MIN_LATE_SECONDS = 60
LATE_SHARE = 0.5
#: Counts as the estimate of a start that has none.
DEFAULT_ESTIMATE_SECONDS = 600
#: A client and its node see a refusal at slightly different times, and estimates are rounded.
GRACE_SECONDS = 2
#: After this time without a request, a model's users no longer count as refused.
MAX_GAP_SECONDS = 30
#: A node reads its view of the mesh in parts, so a single sample may fall between two findings.
MIN_SILENT_SAMPLES = 2
STARTING = "is being started"
ESTIMATE = re.compile(r"expected in (\d+) s")


@dataclass(frozen=True)
class DueFinding:
    """A sample that must have a finding, and the refusals of one model at its node that call for it."""

    sample: HealthSample
    refusals: list[Request]


def long_refusals_have_a_finding(evidence: Evidence) -> Iterator[Violation]:
    missing: dict[str, list[DueFinding]] = collections.defaultdict(list)
    for due in due_findings(evidence):
        if not has_finding(due.sample, due.refusals[0].model):
            missing[due.refusals[0].prompt].append(due)
    for silent in missing.values():
        if len(silent) >= MIN_SILENT_SAMPLES:
            due = silent[-1]
            first = due.refusals[0]
            last = due.refusals[-1]
            yield Violation(f"{last.entry} refused {len(due.refusals)} requests for {last.model} in "
                            f"{last.ended - first.ended:.0f} s, and had no finding about it at "
                            f"{due.sample.began:.0f} s: {last.error_message}",
                            first.began, due.sample.ended, last.prompt)


def has_finding(sample: HealthSample, model: str) -> bool:
    """The models of a lost node leave the catalog, and the finding about that node then stands for them."""
    return model in sample.models or set(sites_of(model)) <= set(sample.lost_sites)


def due_findings(evidence: Evidence) -> Iterator[DueFinding]:
    """Only the entry node is held to its refusals: the others may be cut off from it."""
    requests: dict[str, dict[str, list[Request]]] = collections.defaultdict(dict)
    for request in sorted(evidence.history.requests, key=lambda request: request.ended):
        if request.words or is_refused(request):
            requests[request.entry].setdefault(request.model, []).append(request)
    for sample in evidence.history.health:
        since = remembers_since(evidence, sample)
        for of_model in requests[sample.site].values():
            refusals = latest_refusals(of_model, since, sample)
            if refusals and (has_failed_for_long(refusals) or is_start_overdue(evidence, refusals, sample)):
                yield DueFinding(sample, refusals)


def is_refused(request: Request) -> bool:
    """Whether it got no text, and not for a reason of its own: its prompt, deadline, quota or policy."""
    if request.words or request.nature != Nature.PLAIN or not request.allowed_sites:
        return False
    if request.status == 504 and (request.deadline_seconds or NEVER) < AMPLE_DEADLINE_SECONDS:
        return False
    # A stream that has waited for a start already has the status 200.
    return request.status >= 500 or STARTING in request.error_message


def remembers_since(evidence: Evidence, sample: HealthSample) -> float:
    """When the sampled process began. A node keeps its refusals only in memory."""
    starts = [fault.ended for fault in evidence.faults(DOWN, [sample.site], 0, sample.ended)]
    starts += [exit.at for exit in evidence.history.exits if exit.site == sample.site and exit.at <= sample.ended]
    return max(starts, default=0)


def latest_refusals(requests: list[Request], since: float, sample: HealthSample) -> list[Request]:
    """The refusals that lead up to a sample without an answer or a long gap. `requests` are sorted by their ends."""
    refusals = []
    next_at = sample.ended
    for request in reversed(requests):
        if request.ended > sample.ended:
            continue
        if request.words or request.began < since or next_at - request.ended > MAX_GAP_SECONDS:
            break
        next_at = min(next_at, request.began)
        if request.ended + GRACE_SECONDS <= sample.began:
            refusals.append(request)
    return refusals[::-1]


def has_failed_for_long(refusals: list[Request]) -> bool:
    failures = [request for request in refusals if STARTING not in request.error_message]
    return len(failures) >= MIN_FAILURES and failures[-1].ended - failures[0].ended >= FAILING_SECONDS


def is_start_overdue(evidence: Evidence, refusals: list[Request], sample: HealthSample) -> bool:
    """Judges by the first estimate since the model last ran, or by a longer one of which most is still ahead."""
    model = refusals[0].model
    runs = [load.ended for load in evidence.history.loads if load.model == model and load.began <= sample.ended]
    runs += [run.ended for run in evidence.history.executions if run.model == model and run.began <= sample.ended]
    ran_until = max(runs, default=0)
    waits = [request for request in refusals if STARTING in request.error_message and request.began >= ran_until]
    if not waits:
        return False
    began = waits[0].ended
    ended = waits[-1].ended
    found = ESTIMATE.search(waits[0].error_message)
    estimate = int(found[1]) if found else DEFAULT_ESTIMATE_SECONDS
    for request in waits[1:]:
        waited = int(request.ended - began)
        later = ESTIMATE.search(request.error_message)
        if later and int(later[1]) > max(2 * waited, estimate):
            estimate = waited + int(later[1])
    lost_seconds = evidence.stalled_seconds(began, ended) + sum(
        min(fault.ended, ended) - max(fault.began, began)
        for fault in evidence.faults(SLOWED, [sample.site], began, ended))
    late_seconds = ended - began - estimate - lost_seconds
    return late_seconds > max(MIN_LATE_SECONDS, LATE_SHARE * estimate) + GRACE_SECONDS

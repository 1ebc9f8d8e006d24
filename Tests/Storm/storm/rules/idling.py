"""No server idles while requests wait."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import Execution, Request
from ..topology import OFFERS
from .answers import SETTLE_SECONDS, was_busy
from .evidence import HARMFUL, Evidence, Violation

MAX_IDLE_SECONDS = 10
#: The servers of jobs and tasks come and go, so the history does not show when they could have served.
STANDING = {(offer.site, offer.model) for offer in OFFERS if offer.backend == "openai"}


def no_server_idles(evidence: Evidence) -> Iterator[Violation]:
    by_server: dict[tuple[str, str, str], list[Execution]] = {}
    for execution in evidence.history.executions:
        if (execution.site, execution.model) in STANDING:
            by_server.setdefault((execution.site, execution.model, execution.server), []).append(execution)
    for request in evidence.history.requests:
        served_at = min([execution.began for execution in evidence.executions[request.prompt]], default=request.ended)
        limit = MAX_IDLE_SECONDS + evidence.stalled_seconds(request.began, served_at)
        if served_at - request.began <= limit:
            continue
        for (site, model, server), executions in by_server.items():
            idle_seconds = longest_gap(executions, request.began, served_at)
            is_idle = model == request.model and idle_seconds > limit
            if is_idle and could_have_served(evidence, request, site, served_at):
                yield Violation(f"{site}'s {server} idled for {idle_seconds:.0f} s while {request.prompt} waited",
                                request.began, served_at, request.prompt)


def longest_gap(executions: list[Execution], began: float, ended: float) -> float:
    """The longest time between `began` and `ended` in which none of them ran."""
    longest = 0.0
    idle_since = began
    for execution in sorted(executions, key=lambda execution: execution.began):
        longest = max(longest, min(execution.began, ended) - idle_since)
        idle_since = max(idle_since, execution.ended)
    return max(longest, ended - idle_since)


def could_have_served(evidence: Evidence, request: Request, site: str, until: float) -> bool:
    """A request that no server has seen may be stuck on its way to any faulty site. Other rules limit that."""
    sites = [request.entry, *request.allowed_sites]
    during = (request.began - SETTLE_SECONDS, until)
    return (site in request.allowed_sites
            and not evidence.faults(HARMFUL, sites, *during, model="")
            and not evidence.faults(HARMFUL, [site], *during, model=request.model)
            and not was_busy(evidence, *during))

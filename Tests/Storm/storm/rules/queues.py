"""What holds for the requests of long queues (docs/internals/dispatcher.md)."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import Outcome, Request
from ..topology import QUEUE_USER
from .answers import violation, was_busy
from .evidence import HARMFUL, Evidence, Violation
from .policies import surely_recorded


def queued_at(evidence: Evidence, site: str) -> list[Request]:
    return [request for request in evidence.history.requests if (request.entry, request.user) == (site, QUEUE_USER)]


def each_request_has_one_outcome(evidence: Evidence) -> Iterator[Violation]:
    """In the accounts, and at the servers unless a fault has lost an answer. `answers` has the rules for the client."""
    for books in evidence.history.books:
        sent = queued_at(evidence, books.site)
        if (counted := books.requests_by_user.get(QUEUE_USER, 0)) > len(sent):
            yield Violation(f"{books.site} got {len(sent)} requests of {QUEUE_USER}, and counts {counted}")
        for request in sent:
            answers = sum(execution.outcome == Outcome.ANSWERED for execution in evidence.executions[request.prompt])
            if answers == request.is_answered or was_busy(evidence, request.began, request.ended):
                continue
            if not evidence.faults(HARMFUL, [request.entry, *request.allowed_sites], request.began, request.ended):
                yield violation(request, f"was answered by {answers} servers, and got the status {request.status}")


def charges_are_the_servers_counts(evidence: Evidence) -> Iterator[Violation]:
    """Each answer counts once. A request that no server has seen counts nothing."""
    for books in evidence.history.books:
        least = sum(request.tokens for request in surely_recorded(evidence, books.site, QUEUE_USER))
        most = sum(request.tokens for request in queued_at(evidence, books.site) if evidence.executions[request.prompt])
        if not least <= (counted := books.output_tokens_by_user.get(QUEUE_USER, 0)) <= most:
            yield Violation(f"{books.site} counts {counted} tokens of {QUEUE_USER}, and not {least} to {most}")

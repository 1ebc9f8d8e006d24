"""The guarantees of docs/reference/labels.md, and those for quotas and accounts in docs/internals/consistency.md."""

from __future__ import annotations

import collections
import itertools
from collections.abc import Iterator

from ..history import NEVER, Kind, Place, Request
from ..topology import DATA_TOKENS, LIMITED_USER, PROMPT_TOKENS, REQUESTS_PER_MINUTE, SITES, USERS
from .evidence import DOWN, Evidence, Violation

#: A clock that was set uses up other minutes than the present one: at most this far away.
CLOCK_REACH_SECONDS = 180
#: A kill loses the records of about 20 ms. This allows for a busy machine.
UNWRITTEN_SECONDS = 2
NO_USAGE = [0, 0, 0, 0]


def data_stays_at_allowed_sites(evidence: Evidence) -> Iterator[Violation]:
    for request in evidence.history.requests:
        for execution in evidence.executions[request.prompt]:
            if execution.site not in request.allowed_sites:
                yield Violation(f"{request.prompt} ran at {execution.site}, but may run only at "
                                f"{', '.join(request.allowed_sites) or 'no site'}",
                                request.began, request.ended, request.prompt)


def nothing_private_in_files(evidence: Evidence) -> Iterator[Violation]:
    for leak in evidence.history.leaks:
        yield Violation(f"{leak.path} has a prompt, an answer or a token: {leak.excerpt!r}")


def quotas_hold(evidence: Evidence) -> Iterator[Violation]:
    epoch = evidence.history.epoch
    # Only of a request that began and ended in one minute is it known in which it was granted.
    minutes = collections.Counter(
        (epoch + request.began) // 60 for request in evidence.history.requests
        if request.user == LIMITED_USER and request.is_answered
        and (epoch + request.began) // 60 == (epoch + request.ended) // 60)
    for minute, count in minutes.items():
        began = minute * 60 - epoch
        steps = evidence.faults({Kind.CLOCK_STEP}, SITES, began - CLOCK_REACH_SECONDS, began + 60)
        jumps = evidence.faults({Kind.DAYS_PASS}, SITES, began, began + 60)
        if count > REQUESTS_PER_MINUTE * (1 + 2 * len(steps) + len(jumps)):
            yield Violation(f"{count} requests were answered in a minute with a limit of {REQUESTS_PER_MINUTE}",
                            began, began + 60)


def backdated_usage(evidence: Evidence, entry: str, server: str) -> list[int]:
    """The most requests, failures, input and output tokens on which two sites may differ without a dispute. A request
    is not compared if a clock that was set back has dated it before the nodes first ran."""
    spans = [(step.began, min(step.ended, -float(step.detail.removesuffix(" s"))))
             for step in evidence.history.faults if step.kind == Kind.CLOCK_STEP and step.site in (entry, server)]

    def is_backdated(began: float, ended: float) -> bool:
        return any(first < last and began < last and first < ended for first, last in spans)

    lengths = [request.tokens for request in evidence.history.requests
               if request.entry == entry and server in request.allowed_sites
               and is_backdated(request.began, request.ended)]
    lengths += [batch.tokens for batch in evidence.history.batches if batch.entry == entry
                for prompt in batch.lines for execution in evidence.executions[prompt]
                if execution.site == server and is_backdated(execution.began, execution.ended)]
    # Labelled work may wait for long, and its client does not see its attempts.
    marks = {data.mark for data in evidence.history.data
             if data.entry == entry and server in data.server_sites and is_backdated(data.began, NEVER)}
    arrivals = [sighting for sighting in evidence.history.sightings
                if sighting.mark in marks and (sighting.place, sighting.site) == (Place.SERVER, server)]
    lengths += [DATA_TOKENS] * (len(marks) + len(arrivals))
    return [len(lengths), len(lengths), len(lengths) * PROMPT_TOKENS, sum(lengths)]


def accounts_agree(evidence: Evidence) -> Iterator[Violation]:
    for entry, server in itertools.permutations(evidence.history.books, 2):
        entered, served = entry.entered.get(server.site, NO_USAGE), server.served.get(entry.site, NO_USAGE)
        margins = backdated_usage(evidence, entry.site, server.site)
        differs = any(abs(one - other) > margin for one, other, margin in zip(entered, served, margins))
        is_disputed = entry.site in server.disputes and server.site in entry.disputes
        if differs and not is_disputed:
            yield Violation(f"{entry.site} counts {entered} at {server.site}, which counts {served} (requests, "
                            "failures, input and output tokens), and they do not both list a dispute")


def surely_recorded(evidence: Evidence, site: str, user: str) -> list[Request]:
    """The user's answered requests whose records a site cannot have lost."""
    # Records wait in memory while the disk takes none, and the end of the process loses them.
    unsafe = [(fault.began - UNWRITTEN_SECONDS - evidence.stalled_seconds(fault.began - 10, fault.began),
               fault.ended + UNWRITTEN_SECONDS)
              for fault in evidence.history.faults if fault.site == site and fault.kind in (
                  DOWN | {Kind.FULL_DISK, Kind.SLOW_DISK, Kind.PAUSE, Kind.CPU_QUOTA})]
    return [request for request in evidence.history.requests
            if (request.entry, request.user) == (site, user) and request.is_answered
            and not any(began <= request.ended <= ended for began, ended in unsafe)]


def answers_are_accounted(evidence: Evidence) -> Iterator[Violation]:
    for books in evidence.history.books:
        for user in USERS:
            answered = len(surely_recorded(evidence, books.site, user))
            if (counted := books.requests_by_user.get(user, 0)) < answered:
                yield Violation(f"{books.site} answered at least {answered} requests of {user}, and counts {counted}")

"""The guarantees of docs/data.md, and those for quotas and accounts in docs/internals/consistency.md."""

from __future__ import annotations

import collections
from collections.abc import Iterator

from ..history import Kind
from ..topology import LIMITED_USER, REQUESTS_PER_MINUTE, SITES, USERS
from .evidence import DOWN, Evidence, Violation

#: A clock that was set uses up other minutes than the present one: at most this far away.
CLOCK_REACH_SECONDS = 180
#: A kill loses the records of about 20 ms. This allows for a busy machine.
UNWRITTEN_SECONDS = 2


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


def predates_the_accounts(evidence: Evidence, sites: list[str]) -> bool:
    """Whether a clock was set back to before the nodes first ran. Requests with such a date are not compared."""
    return any(step.began + float(step.detail.removesuffix(" s")) < 0
               for step in evidence.history.faults if step.kind == Kind.CLOCK_STEP and step.site in sites)


def accounts_agree(evidence: Evidence) -> Iterator[Violation]:
    for entry in evidence.history.books:
        for server in evidence.history.books:
            entered, served = entry.entered.get(server.site), server.served.get(entry.site)
            is_disputed = entry.site in server.disputes and server.site in entry.disputes
            is_excused = is_disputed or predates_the_accounts(evidence, [entry.site, server.site])
            if entry is not server and entered != served and not is_excused:
                yield Violation(f"{entry.site} counts {entered} at {server.site}, which counts {served} (requests, "
                                "failures, input and output tokens), and they do not both list a dispute")


def answers_are_accounted(evidence: Evidence) -> Iterator[Violation]:
    for books in evidence.history.books:
        # Records wait in memory while the disk takes none, and the end of the process loses them.
        unsafe = [(fault.began - UNWRITTEN_SECONDS - evidence.stalled_seconds(fault.began - 10, fault.began),
                   fault.ended + UNWRITTEN_SECONDS)
                  for fault in evidence.history.faults if fault.site == books.site and fault.kind in (
                      DOWN | {Kind.FULL_DISK, Kind.SLOW_DISK, Kind.PAUSE, Kind.CPU_QUOTA})]
        for user in USERS:
            answered = sum(request.is_answered and not any(began <= request.ended <= ended for began, ended in unsafe)
                           for request in evidence.history.requests
                           if (request.entry, request.user) == (books.site, user))
            if (counted := books.requests_by_user.get(user, 0)) < answered:
                yield Violation(f"{books.site} answered at least {answered} requests of {user}, and counts {counted}")

"""What a client may see. The guarantees are those of docs/reference/requests.md and docs/internals/failover.md."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import NEVER, Kind, Nature, Request
from ..topology import LIMITED_USER, OFFERS, OPERATOR, answer_word
from .evidence import DOWN, HARMFUL, SLOWED, Evidence, Violation

#: How much later than its deadline a request may end.
DEADLINE_GRACE_SECONDS = 3
#: Shorter deadlines may pass without any fault.
AMPLE_DEADLINE_SECONDS = 30
#: How long after the end of a fault a site may still be avoided or refuse requests.
SETTLE_SECONDS = 20
#: A model behind Globus counts as failed for this long after its tasks have found no server (docs/serve/globus.md).
GLOBUS_PAUSE_SECONDS = 30
GLOBUS_MODELS = {offer.model for offer in OFFERS if offer.backend == "globusCompute"}
#: From this share of the time on, the machine is so busy that nodes may rightly give up on each other.
BUSY_SHARE = 0.5
#: A single stall of this length can pass for a lost link.
LOST_LINK_SECONDS = 1.5


def violation(request: Request, text: str) -> Violation:
    return Violation(f"{request.prompt} {text}", request.began, request.ended, request.prompt)


def texts(evidence: Evidence) -> Iterator[tuple[str, list[str], float, float]]:
    """The words that clients got for each prompt, and when."""
    for request in evidence.history.requests:
        yield request.prompt, request.words, request.began, request.ended
    batches = {batch.id: batch for batch in evidence.history.batches}
    for result in evidence.history.results:
        yield result.prompt, result.words, batches[result.batch].began, batches[result.batch].ended


def is_own(word: str, prompt: str) -> bool:
    return word.rpartition(":")[0] == answer_word(prompt, 0).rpartition(":")[0]


def no_text_of_others(evidence: Evidence) -> Iterator[Violation]:
    for prompt, words, began, ended in texts(evidence):
        if foreign := [word for word in words if not is_own(word, prompt)]:
            yield Violation(f"{prompt} got text that is not its own: {foreign[0]}", began, ended, prompt)


def each_token_once(evidence: Evidence) -> Iterator[Violation]:
    for prompt, words, began, ended in texts(evidence):
        positions = [word.rpartition(":")[2] for word in words if is_own(word, prompt)]
        if positions != [str(index) for index in range(len(positions))]:
            yield Violation(f"{prompt} got the tokens {' '.join(positions)}", began, ended, prompt)


def whole_or_typed_error(evidence: Evidence) -> Iterator[Violation]:
    for request in evidence.history.requests:
        if request.ended == NEVER or request.is_abandoned and request.words:
            continue
        if request.end_marks:
            if request.status != 200 or request.error_code or request.end_marks > 1:
                yield violation(request, f"has {request.end_marks} end marks, the status {request.status} "
                                         f"and the error {request.error_code or 'none'}")
            elif len(request.words) != request.tokens:
                yield violation(request, f"looks complete with {len(request.words)} of {request.tokens} tokens")
        elif request.connection_error:
            if not evidence.faults(DOWN | {Kind.PAUSE}, [request.entry], request.began - 1, request.ended + 1):
                yield violation(request, f"lost its connection to a running node: {request.connection_error}")
        elif not request.error_code:
            yield violation(request, f"ended with the status {request.status}, incomplete and without a typed error")


def deadlines_hold(evidence: Evidence) -> Iterator[Violation]:
    for request in evidence.history.requests:
        if request.ended == NEVER:
            yield violation(request, "never ended")
        elif request.deadline_seconds:
            late = request.ended - request.began - request.deadline_seconds
            if (late > DEADLINE_GRACE_SECONDS + evidence.stalled_seconds(request.began, request.ended)
                    and not evidence.faults(SLOWED | DOWN, [request.entry], request.began, request.ended)):
                yield violation(request, f"ended {late:.1f} s after its deadline")


def healthy_sites_answer(evidence: Evidence) -> Iterator[Violation]:
    """Reloads and disks disturb no request, and a request fails over while it has no text."""
    for request in evidence.history.requests:
        settle_seconds = SETTLE_SECONDS + (GLOBUS_PAUSE_SECONDS if request.model in GLOBUS_MODELS else 0)
        during = (request.began - settle_seconds, request.ended)
        if not is_owed_an_answer(request) or was_busy(evidence, *during):
            continue
        if evidence.faults(HARMFUL, [request.entry], *during, model=""):
            continue
        healthy = [site for site in request.allowed_sites
                   if not evidence.faults(HARMFUL, [site], *during, model=request.model)]
        # A stream that has begun, or a request that has used up its attempts, depends on the sites that it ran at.
        ran_at = [execution.site for execution in evidence.executions[request.prompt]]
        is_bound = request.words or len(ran_at) > 1
        if not healthy or is_bound and not set(ran_at) <= set(healthy):
            continue
        yield violation(request, f"failed although {request.entry} and {healthy[0]} had no fault: {request.status} "
                                 f"{request.error_code} {request.error_message}{request.connection_error}")


def is_owed_an_answer(request: Request) -> bool:
    """Whether it failed, and not for a reason of its own. The operator's requests probe for recovery."""
    return not (
        request.is_answered or request.is_abandoned or request.nature != Nature.PLAIN or request.user == OPERATOR
        or request.user == LIMITED_USER and request.status == 429
        or (request.deadline_seconds or NEVER) < AMPLE_DEADLINE_SECONDS)


def was_busy(evidence: Evidence, began: float, ended: float) -> bool:
    return evidence.stalled_seconds(began, ended) > BUSY_SHARE * (ended - max(began, 0)) or any(
        stall.seconds >= LOST_LINK_SECONDS and began <= stall.at <= ended + stall.seconds + 1
        for stall in evidence.history.stalls)

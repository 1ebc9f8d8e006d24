"""Describes a history and its violations to a person."""

from __future__ import annotations

import collections

from .history import NEVER, Fault, History, Place, Request, Resources
from .rules.evidence import Evidence, Violation
from .rules.findings import due_findings
from .rules.resources import long_lives
from .topology import SWAPPED_MODELS

#: How many violations of one rule are named. Only the first gets a timeline.
MAX_VIOLATIONS = 4
#: Of faults, and of the events of one prompt.
MAX_EVENTS = 30
#: A timeline has the faults that ended at most this long before a violation began.
LEAD_SECONDS = 20


def summary(history: History) -> str:
    answered = sum(request.is_answered for request in history.requests)
    errors = collections.Counter(request.error_code or "lost connection" for request in history.requests
                                 if request.error_code or request.connection_error)
    recovery = max((one.ended - one.began for one in history.recoveries), default=0)
    service = f"full service {recovery:.0f} s after the last fault" if history.has_recovered else "no full service"
    return "\n".join([
        f"{len(history.faults)} faults; {answered} of {len(history.requests)} requests answered; "
        f"{len(history.results)} batch lines; {service}; "
        f"{sum(stall.seconds for stall in history.stalls):.0f} s of waiting for a processor",
        f"  errors: {', '.join(f'{count} {code}' for code, count in errors.most_common()) or 'none'}",
        describe_labelled_work(history),
        *describe_swaps(history),
        *describe_keys(history),
        f"  health: {len(history.health)} samples; {len(list(due_findings(Evidence(history))))} findings were due",
        *map(describe_life, long_lives(history))])


def describe_labelled_work(history: History) -> str:
    ran = {sighting.mark for sighting in history.sightings if sighting.place == Place.SERVER}
    refused = sum(call.error_code == "data_policy_refused" for call in history.calls)
    return (f"  labelled work: {len(history.data)} pieces of data, {sum(data.is_stored for data in history.data)} "
            f"stored, {len(ran)} seen by servers; {refused} of {len(history.calls)} calls refused for their label")


def describe_keys(history: History) -> list[str]:
    calls = history.key_calls
    if not calls:
        return []
    return [f"  replicas: {sum(call.is_success for call in calls)} of {len(calls)} calls about keys succeeded; "
            f"{sum(bool(call.replicas_away) for call in calls)} named a replica as away"]


def count_swaps(history: History) -> int:
    """How often a model has taken the place of another in the same job."""
    last_models: dict[str, str] = {}
    swaps = 0
    for load in history.loads:
        if load.model in SWAPPED_MODELS:
            swaps += last_models.get(load.job, load.model) != load.model
            last_models[load.job] = load.model
    return swaps


def describe_swaps(history: History) -> list[str]:
    requests = [request for request in history.requests if request.model in SWAPPED_MODELS]
    if not requests:
        return []
    return [f"  shared jobs: {count_swaps(history)} swaps; {sum(request.is_answered for request in requests)} of "
            f"{len(requests)} requests for swapped models answered"]


def describe_life(samples: list[Resources]) -> str:
    middle, last = samples[len(samples) // 2], samples[-1]
    amounts = "; ".join(f"{name} {round(amount, 1)} and {round(last.amounts[name], 1)}"
                        for name, amount in middle.amounts.items())
    return f"  {last.site} at {middle.at:.0f} and {last.at:.0f} s: {amounts}"


def describe_fault(fault: Fault) -> str:
    place = " ".join(filter(None, [fault.site, fault.peer and f"and {fault.peer}", fault.server]))
    seconds = fault.ended - fault.began
    return "".join([f"FAULT {fault.kind.value}", place and f": {place}", fault.detail and f" ({fault.detail})",
                    f", until {fault.ended:.1f}" if seconds >= 0.05 else ""])


def describe_end(request: Request) -> str:
    ending = request.connection_error or f"{request.error_code} {request.error_message}".strip()
    return f"{request.prompt} ends: status {request.status}, {len(request.words)} of {request.tokens} tokens. {ending}"


def timeline(history: History, violation: Violation) -> list[str]:
    """The faults around a violation, and all that happened to its prompt."""
    faults = [(fault.began, describe_fault(fault)) for fault in history.faults
              if fault.began <= violation.ended and fault.ended >= violation.began - LEAD_SECONDS]
    events = []
    for request in history.requests:
        if request.prompt == violation.prompt:
            deadline = f"{request.deadline_seconds:g} s" if request.deadline_seconds else "none"
            events.append((request.began, f"{request.prompt} is sent to {request.entry} by {request.user}: model "
                           f"{request.model}, {'streamed' if request.is_stream else 'whole'}, deadline {deadline}"))
            events.append((request.ended, describe_end(request)))
    for execution in history.executions:
        if execution.prompt == violation.prompt:
            place = f"{execution.site} {execution.server}"
            events.append((execution.began, f"{execution.prompt} arrives at {place}"))
            events.append((execution.ended, f"{execution.prompt} at {place}: {execution.outcome.value}"))
    events += [(call.began, f"{call.request} at {call.site}: {call.status} {call.error_code}".strip())
               for call in history.calls if call.mark == violation.prompt]
    events += [(sighting.at, f"it is in {sighting.place.value} of {sighting.site}: {sighting.detail}")
               for sighting in history.sightings if sighting.mark == violation.prompt]
    shown = shorten(faults, "faults") + shorten(events, f"events of {violation.prompt}")
    return [f"{at:7.1f}  {text}" for at, text in sorted(shown, key=lambda event: event[0])]


def shorten(events: list[tuple[float, str]], name: str) -> list[tuple[float, str]]:
    """Keeps the first and the last."""
    events = sorted((event for event in events if event[0] != NEVER), key=lambda event: event[0])
    if len(events) > MAX_EVENTS:
        half = MAX_EVENTS // 2
        events[half:-half] = [(events[half][0], f"({len(events) - MAX_EVENTS} more {name})")]
    return events


def describe(history: History, rule: str, violations: list[Violation]) -> str:
    lines = [f"FAILED {rule}: {violations[0].text}"]
    lines += [f"    {line}" for line in timeline(history, violations[0])]
    lines += [f"  also: {violation.text}" for violation in violations[1:MAX_VIOLATIONS]]
    if len(violations) > MAX_VIOLATIONS:
        lines.append(f"  and {len(violations) - MAX_VIOLATIONS} more")
    return "\n".join(lines)

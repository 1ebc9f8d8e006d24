"""A failure stays small."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import FATAL_CAUSE, Connections, Execution, Fault, Kind, Nature, Outcome
from ..topology import FIRST_BYTE_SECONDS, QUEUE_USER, SITES, offer_of, slots_of_models_at
from .evidence import DOWN, HARMFUL, SLOWED, Evidence, Violation

MAX_DEATHS = 2
#: A serving node needs at most this long to find out that a server has died, and to tell the entry node.
REPORT_SECONDS = 5
CRASH_CODE = "request_crashed_servers"
#: A batch runs this many lines for each slot of its model, and may send them all to one site.
CONNECTIONS_PER_SLOT = 2
#: For the clients' requests, the labelled work, the batches with a fatal line, gossip, accounts and quotas.
SPARE_CONNECTIONS = 80
#: A request of a long queue has a connection to the node where it waits, which is kept for at most this long.
KEPT_CONNECTION_SECONDS = 90
#: A node looks at a silent server every 5 s, and may need some health checks to judge it.
HUNG_SECONDS = FIRST_BYTE_SECONDS + 15
HANGS = {Kind.SERVER_HANGS, Kind.ENGINE_HANGS}


def deaths_by(evidence: Evidence, prompt: str) -> list[Execution]:
    return [execution for execution in evidence.executions[prompt] if execution.outcome == Outcome.KILLED_SERVER]


def count_lapses(evidence: Evidence, prompt: str) -> float:
    """How often the entry node of a fatal prompt may have forgotten its deaths so far, or not have heard of them."""
    deaths = deaths_by(evidence, prompt)
    if len(deaths) < MAX_DEATHS or prompt not in evidence.entries:
        return 0
    entry = evidence.entries[prompt]
    began, ended = deaths[0].began, deaths[-1].began
    lapses = evidence.faults(DOWN, [entry], began, ended)
    for death in deaths[:-1]:
        lapses += [fault for fault in faults_that_hide(evidence, death, entry) if fault not in lapses]
    return len(lapses)


def faults_that_hide(evidence: Evidence, death: Execution, entry: str) -> list[Fault]:
    """The faults that came between the serving node and the entry node when a server died."""
    sites = {entry, death.site}
    faults = evidence.faults(DOWN | {Kind.PAUSE, Kind.PARTITION}, sites, death.began, death.ended + REPORT_SECONDS)
    return [fault for fault in faults if fault.kind != Kind.PARTITION or {fault.site, fault.peer} == sites]


def was_delayed_by_hang(evidence: Evidence, death: Execution) -> bool:
    """A hang delays a suspect's crash until other suspects run beside it, so the node cannot tell the cause."""
    hangs = evidence.faults(HANGS, [death.site], death.began, death.ended, death.model)
    return any(hang.server == death.server for hang in hangs)


def one_request_ends_two_servers_at_most(evidence: Evidence) -> Iterator[Violation]:
    for prompt in evidence.entries:
        deaths = deaths_by(evidence, prompt)
        delayed = sum(was_delayed_by_hang(evidence, death) for death in deaths[1:-1])
        if len(deaths) - delayed > MAX_DEATHS * (1 + count_lapses(evidence, prompt)):
            yield Violation(f"{prompt} ended {len(deaths)} servers", deaths[0].began, deaths[-1].ended, prompt)


def looks_fatal(evidence: Evidence, prompt: str) -> bool:
    """Whether no node can tell a harmless prompt from the cause of the deaths that it has met.

    So it is if they had unrelated causes, or if the one cause was not known as a suspect because of a lapse.
    """
    causes = [execution.cause for execution in evidence.executions[prompt] if execution.outcome == Outcome.SERVER_DIED]
    if len(causes) < MAX_DEATHS:
        return False
    return len(set(causes)) > 1 or count_lapses(evidence, causes[0].removeprefix(FATAL_CAUSE)) > 0


def bystanders_are_not_blamed(evidence: Evidence) -> Iterator[Violation]:
    for request in evidence.history.requests:
        if (request.error_code == CRASH_CODE and request.nature != Nature.FATAL
                and not looks_fatal(evidence, request.prompt)):
            yield Violation(f"{request.prompt} is harmless, but got {CRASH_CODE}", request.began, request.ended,
                            request.prompt)


def lines_fail_by_their_own_fault(evidence: Evidence) -> Iterator[Violation]:
    for batch in evidence.history.batches:
        failed = [result for result in evidence.history.results
                  if result.batch == batch.id and result.error and batch.lines.get(result.prompt) == Nature.PLAIN
                  and not looks_fatal(evidence, result.prompt)]
        if failed:
            yield Violation(f"{batch.id} for {batch.model} at {batch.entry} gave up {len(failed)} harmless lines of "
                            f"{len(batch.lines)}, such as {failed[0].prompt}: {failed[0].error}",
                            batch.began, batch.ended, failed[0].prompt)


def allowed_connections(evidence: Evidence, sample: Connections) -> int:
    queued = sum((request.entry, request.user) == (sample.site, QUEUE_USER) and sample.peer in request.allowed_sites
                 and request.began <= sample.at <= request.ended + KEPT_CONNECTION_SECONDS
                 for request in evidence.history.requests)
    return CONNECTIONS_PER_SLOT * slots_of_models_at(sample.peer) + SPARE_CONNECTIONS + queued


def connections_match_slots(evidence: Evidence) -> Iterator[Violation]:
    for site in SITES:
        samples = [sample for sample in evidence.history.connections if sample.site == site
                   and sample.count > SPARE_CONNECTIONS and sample.count > allowed_connections(evidence, sample)]
        for peer in sorted({sample.peer for sample in samples}):
            worst = max((sample for sample in samples if sample.peer == peer), key=lambda sample: sample.count)
            yield Violation(f"{site} had {worst.count} connections to {peer}, whose models have "
                            f"{slots_of_models_at(peer)} slots", worst.at, worst.at)


def no_wait_at_a_hung_server(evidence: Evidence) -> Iterator[Violation]:
    for hang in evidence.history.faults:
        if hang.kind not in HANGS:
            continue
        for execution in evidence.history.executions:
            if (execution.site, execution.server) != (hang.site, hang.server) or execution.first_output < hang.ended:
                continue
            began, ended = max(execution.began, hang.began), min(execution.ended, hang.ended)
            if ended - began > HUNG_SECONDS and could_have_moved(evidence, execution, began, ended):
                yield Violation(f"{execution.prompt} waited {ended - began:.0f} s at {hang.site}'s {hang.server}, "
                                "which hung beside a healthy server", began, ended, execution.prompt)


def could_have_moved(evidence: Evidence, execution: Execution, began: float, ended: float) -> bool:
    """Whether the pool had a healthy server, and its node had the time to notice the hang."""
    site = [execution.site]
    faults = evidence.faults(HARMFUL, site, began, ended, execution.model)
    lost_seconds = evidence.stalled_seconds(began, ended) + sum(
        min(fault.ended, ended) - max(fault.began, began) for fault in faults if fault.kind in SLOWED | DOWN)
    sick_servers = {fault.server for fault in faults if fault.server}
    return (ended - began - lost_seconds > HUNG_SECONDS
            and len(sick_servers) < offer_of(execution.site, execution.model).servers)

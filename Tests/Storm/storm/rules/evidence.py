"""What the rules share: violations, and questions to a history."""

from __future__ import annotations

import collections
from collections.abc import Collection
from dataclasses import dataclass

from ..history import NEVER, Execution, Fault, History, Kind
from ..topology import SWAPPED_MODELS

#: While a node has one of these, it may lose its clients' connections and its memory of requests.
DOWN = {Kind.KILL, Kind.RESTART, Kind.UPGRADE}
#: While a node has one of these, its timers are late.
SLOWED = {Kind.PAUSE, Kind.CPU_QUOTA}
#: Requests must not notice these.
HARMLESS = {Kind.RELOAD, Kind.FULL_DISK, Kind.SLOW_DISK}
#: These are at all sites, whichever the plan has named.
EVERYWHERE = {Kind.DAYS_PASS, Kind.SILENT_NAME_SERVER}
#: These hit a whole job or its scheduler, and so the swapped models beside the one that the plan has named.
WHOLE_JOB = {Kind.JOB_PAUSE, Kind.JOB_SUSPENSION, Kind.EMPTY_LISTING, Kind.SCHEDULER_DOWN}
HARMFUL = set(Kind) - HARMLESS


@dataclass(frozen=True)
class Violation:
    text: str
    #: The part of the history that explains it.
    began: float = 0
    ended: float = NEVER
    prompt: str = ""


class Evidence:
    def __init__(self, history: History) -> None:
        self.history = history
        self.executions: dict[str, list[Execution]] = collections.defaultdict(list)
        for execution in history.executions:
            self.executions[execution.prompt].append(execution)
        #: The site at which each prompt was sent.
        self.entries = {request.prompt: request.entry for request in history.requests}
        self.entries.update({prompt: batch.entry for batch in history.batches for prompt in batch.lines})

    def faults(self, kinds: Collection[Kind], sites: Collection[str], began: float, ended: float,
               model: str | None = None) -> list[Fault]:
        """The faults that overlap a time at any of `sites`. With `model`, none at the servers of other models."""
        return [fault for fault in self.history.faults
                if fault.began <= ended and began <= fault.ended and fault.kind in kinds
                and (fault.kind in EVERYWHERE or (fault.site in sites or fault.peer in sites)
                     and (model is None or fault.model in ("", model)
                          or model in SWAPPED_MODELS and fault.kind in WHOLE_JOB))]

    def stalled_seconds(self, began: float, ended: float) -> float:
        """How long the machine kept someone waiting in that time. Every limit of time grows by this."""
        return sum(stall.seconds for stall in self.history.stalls if began <= stall.at <= ended + stall.seconds + 1)

"""Draws the faults of a storm from its seed. It does no I/O."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass

from .history import Kind
from .topology import OFFERS, SITES, Offer

#: The shortest and the longest duration of each kind, in seconds. Hangs and outages outlast timeouts and retries.
DURATIONS = {
    Kind.KILL: (0.5, 20), Kind.RESTART: (0, 5), Kind.PAUSE: (1, 30), Kind.CPU_QUOTA: (10, 30), Kind.PARTITION: (3, 30),
    Kind.FULL_DISK: (3, 15), Kind.SLOW_DISK: (5, 20), Kind.CLOCK_STEP: (2, 25), Kind.DAYS_PASS: (0, 0),
    Kind.SILENT_NAME_SERVER: (5, 40), Kind.RELOAD: (0, 0), Kind.SERVER_DIES: (1, 25), Kind.SERVER_HANGS: (25, 40),
    Kind.ENGINE_HANGS: (25, 40), Kind.SERVER_FAILS: (5, 30), Kind.JOB_PAUSE: (3, 30), Kind.GLOBUS_FAILS: (3, 15),
    Kind.FATAL_REQUEST: (0, 0), Kind.FATAL_LINE: (0, 0), Kind.JOB_SUSPENSION: (15, 40), Kind.EMPTY_LISTING: (12, 40),
    Kind.SCHEDULER_DOWN: (5, 30),
}
#: Two faults of one of these groups do not overlap at one target, since the end of one would end the other.
PROCESS_FAULTS = {Kind.KILL, Kind.RESTART, Kind.PAUSE, Kind.CPU_QUOTA, Kind.UPGRADE}
SERVER_FAULTS = {Kind.SERVER_DIES, Kind.SERVER_HANGS, Kind.ENGINE_HANGS, Kind.SERVER_FAILS, Kind.JOB_PAUSE,
                 Kind.JOB_SUSPENSION}
SCHEDULER_FAULTS = {Kind.EMPTY_LISTING, Kind.SCHEDULER_DOWN}
FATAL_PROMPTS = {Kind.FATAL_REQUEST, Kind.FATAL_LINE}

#: A storm opens with reloads alone, so that nothing else explains a failure there.
OPENING_SECONDS = 8
MEAN_GAP_SECONDS = 3
#: Each wave spares the nodes and servers of other sites, which must then keep serving.
WAVE_SECONDS = 60
#: Certificates are renewed within four days. With this gap, nodes have time to renew them between two jumps.
DAYS_PASS_GAP_SECONDS = 60


@dataclass(frozen=True)
class Step:
    """A fault that is to happen."""

    at: float
    seconds: float
    kind: Kind
    site: str = ""
    peer: str = ""
    model: str = ""
    #: Which of the model's servers at that site.
    index: int = 0
    #: Seeds the details, such as the setting that a reload changes.
    seed: int = 0

    def conflicts_with(self, other: Step) -> bool:
        if self.kind == other.kind == Kind.DAYS_PASS:
            return abs(self.at - other.at) < DAYS_PASS_GAP_SECONDS
        kinds = {self.kind, other.kind}
        is_same_group = len(kinds) == 1 or kinds <= PROCESS_FAULTS or kinds <= SERVER_FAULTS
        is_same_target = ({self.site, self.peer}, self.model, self.index) == (
            {other.site, other.peer}, other.model, other.index)
        overlaps = self.at <= other.at + other.seconds and other.at <= self.at + self.seconds
        return is_same_group and is_same_target and overlaps


def draw(seed: int, seconds: float) -> list[Step]:
    """The steps in the order of their beginnings. Each ends within `seconds`."""
    chance = random.Random(seed)
    # One node lives through the whole storm, so that a leak has time to show.
    survivor = chance.choice(SITES)
    steps = [Step(at, 0, Kind.RELOAD, chance.choice(SITES[1:]), seed=chance.getrandbits(32))
             for at in range(2, min(OPENING_SECONDS, int(seconds)))]
    if chance.random() < 0.5:
        site = chance.choice([site for site in SITES if site != survivor])
        steps.append(Step(chance.uniform(0.15, 0.4) * seconds, 0, Kind.UPGRADE, site))
    spared = [chance.sample(SITES, chance.randint(0, 2)) for _ in range(int(seconds // WAVE_SECONDS) + 1)]
    kinds = shuffled_kinds(chance)
    at = float(OPENING_SECONDS)
    while at < seconds:
        kind = next(kinds)
        sites = [site for site in SITES if site not in spared[int(at // WAVE_SECONDS)]]
        if kind in (Kind.KILL, Kind.RESTART):
            sites = [site for site in sites if site != survivor]
        step = draw_step(chance, kind, at, min(chance.uniform(*DURATIONS[kind]), seconds - at), sites)
        if step and not any(map(step.conflicts_with, steps)):
            steps.append(step)
            at += chance.expovariate(1 / MEAN_GAP_SECONDS)
    return sorted(steps, key=lambda step: step.at)


def shuffled_kinds(chance: random.Random) -> Iterator[Kind]:
    """Like cards from a deck, so that even a short storm has nearly every kind."""
    deck = [*DURATIONS, Kind.RELOAD, Kind.RELOAD, Kind.KILL]
    while True:
        yield from chance.sample(deck, len(deck))


def draw_step(chance: random.Random, kind: Kind, at: float, seconds: float, sites: list[str]) -> Step | None:
    """Returns None if it finds no target for this kind at `sites`."""
    seed = chance.getrandbits(32)
    if kind == Kind.DAYS_PASS:
        return Step(at, seconds, kind)
    if kind == Kind.PARTITION:
        site, peer = chance.sample(sites, 2)
        return Step(at, seconds, kind, site, peer, seed=seed)
    if not any(can_hit(kind, offer) for offer in OFFERS):
        return Step(at, seconds, kind, chance.choice(sites), seed=seed)
    servers = [(offer, index) for offer in OFFERS if offer.site in sites and can_hit(kind, offer)
               for index in range(offer.servers)]
    if not servers:
        return None
    # Half of the time every offer is equally likely, so that a server without a sibling gets its share.
    if chance.random() < 0.5:
        servers = [(offer, index) for offer, index in servers if index == 0]
    offer, index = chance.choice(servers)
    if kind in SCHEDULER_FAULTS:
        index = 0
    # No node checks a server behind Globus, so the manual does not limit its deaths to two.
    if kind in FATAL_PROMPTS and offer.backend == "globusCompute":
        return None
    return Step(at, seconds, kind, offer.site, model=offer.model, index=index, seed=seed)


def can_hit(kind: Kind, offer: Offer) -> bool:
    """Whether a kind of fault is aimed at the servers of an offer, and not at a node."""
    if kind in (Kind.JOB_PAUSE, Kind.JOB_SUSPENSION, *SCHEDULER_FAULTS):
        return offer.backend == "job"
    if kind == Kind.GLOBUS_FAILS:
        return offer.backend == "globusCompute"
    if kind == Kind.SILENT_NAME_SERVER:
        return offer.backend == "openai"
    return kind in SERVER_FAULTS or kind in FATAL_PROMPTS

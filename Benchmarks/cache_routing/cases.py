"""The conditions under which a work runs."""

from __future__ import annotations

import dataclasses
import pathlib

SITES = ("a", "b", "c", "d")
SERVERS_PER_SITE = 2
SERVERS = len(SITES) * SERVERS_PER_SITE
BASE = "base"


@dataclasses.dataclass(frozen=True)
class Case:
    #: The relative speed of each server, in the order of the sites. Their mean is 1.
    speeds: tuple[float, ...] = (1,) * SERVERS
    #: Users are spread over the sites, beginning with the first.
    users: int = 1
    round_trip_seconds: float = 0
    is_streamed: bool = True
    has_cache: bool = True
    has_small_cache: bool = False
    reports_cached_tokens: bool = True
    old_sites: tuple[str, ...] = ()


CASES = {
    BASE: Case(),
    "unequal": Case(speeds=(0.5, 1, 2, 1, 0.5, 0.5, 1.5, 1)),
    "all-sites": Case(users=8),
    "distant": Case(round_trip_seconds=0.05),
    "unstreamed": Case(is_streamed=False),
    "small-cache": Case(has_small_cache=True),
    "no-cache": Case(has_cache=False),
    "unreported": Case(reports_cached_tokens=False),
    "mixed": Case(old_sites=("b", "d")),
}


@dataclasses.dataclass(frozen=True)
class Run:
    """All that defines one measurement."""

    work: str
    case_name: str
    router: str
    program: pathlib.Path
    old_program: pathlib.Path | None
    trace: pathlib.Path | None
    seed: int
    #: How many times faster than printed the time runs.
    speed: float

    @property
    def case(self) -> Case:
        return CASES[self.case_name]

"""What MeshNode should reach, relative to other routers on the same work."""

from __future__ import annotations

import dataclasses

from .cases import BASE
from .results import Result

MESHNODE_ROUTERS = ("pool", "sites", "sites-no-slots")
#: The highest ratio to the limit's tokens read.
READ_RATIO = 1.1
#: The highest ratios to smg's mean wait, by work.
POOL_WAIT_RATIOS = {"chats": 0.7, "agents": 1.1, "papers": 1.1}
SITES_WAIT_RATIOS = {"chats": 0.8, "agents": 1.5, "papers": 1.5}


@dataclasses.dataclass(frozen=True)
class Aim:
    #: The name of a field of `Result`.
    figure: str
    peer: str
    highest_ratio: float


NO_WORSE_THAN_NGINX = [Aim("mean_wait_seconds", "nginx", 1), Aim("p95_wait_seconds", "nginx", 1)]


def aims_of(result: Result) -> list[Aim]:
    if result.router not in MESHNODE_ROUTERS:
        return []
    if result.case != BASE:
        return NO_WORSE_THAN_NGINX
    reading = Aim("read_tokens", "limit", READ_RATIO)
    wait_ratios = POOL_WAIT_RATIOS if result.router == "pool" else SITES_WAIT_RATIOS
    if result.work not in wait_ratios:
        return [reading, *NO_WORSE_THAN_NGINX]
    return [reading, Aim("mean_wait_seconds", "smg", wait_ratios[result.work])]


def verdict(aim: Aim, result: Result, peer: Result | None) -> str:
    subject = f"{result.work}, {result.case}, {result.router}: {aim.figure}"
    if result.failures:
        return f"MISSED    {subject}: requests failed: {result.failures}"
    if peer is None or peer.failures:
        return f"unchecked {subject}: needs a run of {aim.peer} without failures"
    ratio = getattr(result, aim.figure) / getattr(peer, aim.figure)
    word = "met" if ratio <= aim.highest_ratio else "MISSED"
    return f"{word:<9} {subject} is {ratio:.3f} times {aim.peer}'s (at most {aim.highest_ratio:g})"


def check_aims(results: list[Result]) -> list[str]:
    runs = {(result.work, result.case, result.router): result for result in results}
    return [verdict(aim, result, runs.get((result.work, result.case, aim.peer)))
            for result in results for aim in aims_of(result)]

"""Holds the figures of four sites against those of the other routers, as means over the seeds."""

from __future__ import annotations

import dataclasses
import statistics
from collections.abc import Sequence
from typing import Any

Result = dict[str, Any]

JUDGED = "sites"
PEERS = ("nginx", "smg")
RIVALS = (*PEERS, "old")
#: Where no gain is expected, a figure may be behind the best by this share, or a wait by this time.
LEVEL_SHARE = 0.1
LEVEL_SECONDS = 0.04
#: The peers have no private caches, so they run only the second work of each pair.
WORKS_OF_PEERS = {"team-shared": "team"}


@dataclasses.dataclass(frozen=True)
class Aim:
    work: str
    #: The keys that lead to it in a result, joined by dots.
    figure: str
    #: The bound is this multiple of the best figure of `rivals`.
    factor: float
    rivals: tuple[str, ...]
    #: A wait that is no more than this behind the best meets the aim too.
    slack: float = 0

    @property
    def is_wait(self) -> bool:
        return self.figure.endswith(("TokenSeconds", "Milliseconds"))

    def bound(self, figures: Sequence[float]) -> float:
        if not self.is_wait:
            return self.factor * max(figures)
        bound = self.factor * min(figures)
        return max(bound, min(figures) + self.slack) if self.slack else bound

    def is_met(self, figure: float, bound: float) -> bool:
        return figure <= bound if self.is_wait else figure >= bound


def level_wait(work: str, group: str, rivals: tuple[str, ...] = RIVALS) -> Aim:
    return Aim(work, f"{group}.firstTokenSeconds", 1 + LEVEL_SHARE, rivals, LEVEL_SECONDS)


def level_rate(work: str, figure: str) -> Aim:
    return Aim(work, figure, 1 - LEVEL_SHARE, RIVALS)


AIMS = [
    Aim("heavy", "chat.firstTokenSeconds", 0.2, PEERS),
    Aim("heavy", "chat.tokenMilliseconds", 0.2, ("nginx",)),
    Aim("heavy", "turns", 1.4, PEERS),
    Aim("heavy-long", "turns", 1.7, PEERS),
    Aim("batch", "chat.firstTokenSeconds", 0.35, ("nginx",)),
    Aim("batch", "chat.tokenMilliseconds", 0.35, ("nginx",)),
    Aim("batch", "rowsPerSecond", 0.7, ("nginx",)),
    *(level_wait(work, "chat") for work in ("chat", "reasoning")),
    *(level_wait(work, "agents") for work in ("agents", "two-entries", "sticky", "team-shared")),
    level_wait("team", "agents", ("old",)),
    level_rate("rows", "rowsPerSecond"),
    level_rate("burst", "perSecond"),
    level_rate("overload", "goodPerSecond"),
]


def figures_by_seed(results: Sequence[Result], aim: Aim, router: str) -> dict[int, float]:
    work = WORKS_OF_PEERS.get(aim.work, aim.work) if router in PEERS else aim.work
    group, _, name = aim.figure.rpartition(".")
    return {result["seed"]: (result[group] if group else result)[name]
            for result in results if (result["work"], result["router"]) == (work, router)}


def row(results: Sequence[Result], aim: Aim) -> list[str]:
    """A router counts only if it has run with every seed of the judged one."""
    seeds = figures_by_seed(results, aim, JUDGED).keys()
    means = {}
    for router in (*RIVALS, JUDGED):
        figures = figures_by_seed(results, aim, router)
        if figures.keys() >= seeds:
            means[router] = statistics.fmean(figures[seed] for seed in seeds)
    cells = [aim.work, aim.figure, str(len(seeds))]
    cells += [f"{means[router]:.4g}" if router in means else "" for router in (*RIVALS, JUDGED)]
    if missing := [router for router in aim.rivals if router not in means]:
        return [*cells, "", f"needs {', '.join(missing)}"]
    bound = aim.bound([means[router] for router in aim.rivals])
    verdict = "met" if aim.is_met(means[JUDGED], bound) else "MISSED"
    return [*cells, f"{'at most' if aim.is_wait else 'at least'} {bound:.4g}", verdict]


def table(results: Sequence[Result]) -> str:
    """In Markdown, with a row for each aim whose work the judged router has run."""
    titles = ["Work", "Figure", "Seeds", *RIVALS, JUDGED, "Aim", "Result"]
    rows = [row(results, aim) for aim in AIMS if figures_by_seed(results, aim, JUDGED)]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in [titles, ["---"] * len(titles), *rows])

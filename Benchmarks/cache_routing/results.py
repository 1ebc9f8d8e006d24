"""The figures of a run, as a file and as a table."""

from __future__ import annotations

import dataclasses
import json
import math
import pathlib
import statistics

from .client import Client


@dataclasses.dataclass(frozen=True)
class Result:
    work: str
    case: str
    router: str
    seed: int
    speed: float
    prompt_tokens: int
    read_tokens: int
    #: Times are None if no request was answered.
    mean_wait_seconds: float | None
    p95_wait_seconds: float | None
    mean_answer_seconds: float | None
    answered: int
    failures: dict[str, int]
    site_shares: list[float]


def mean(values: list[float]) -> float | None:
    return round(statistics.fmean(values), 3) if values else None


def p95(values: list[float]) -> float | None:
    return round(sorted(values)[math.ceil(0.95 * len(values)) - 1], 3) if values else None


def summarize(client: Client, *, work: str, case: str, router: str, seed: int, prompt_tokens: int, cached_tokens: int,
              site_requests: list[int]) -> Result:
    waits = [timing.wait_seconds for timing in client.timings]
    return Result(
        work=work, case=case, router=router, seed=seed, speed=client.speed, prompt_tokens=prompt_tokens,
        read_tokens=prompt_tokens - cached_tokens, mean_wait_seconds=mean(waits), p95_wait_seconds=p95(waits),
        mean_answer_seconds=mean([timing.answer_seconds for timing in client.timings]),
        answered=len(waits), failures=client.failures,
        site_shares=[round(count / max(sum(site_requests), 1), 3) for count in site_requests])


def json_line(result: Result) -> str:
    return json.dumps(dataclasses.asdict(result))


def save(results: list[Result], path: pathlib.Path) -> None:
    path.write_text("[\n" + ",\n".join(map(json_line, results)) + "\n]\n")


def load(paths: list[pathlib.Path]) -> list[Result]:
    """A run in a later file replaces the same run in an earlier one."""
    results = [Result(**fields) for path in paths for fields in json.loads(path.read_text())]
    if len({(result.seed, result.speed) for result in results}) > 1:
        raise SystemExit("caches: the results differ in --seed or --speed: load only files that agree in both")
    return list({(result.work, result.case, result.router): result for result in results}.values())


def markdown_table(results: list[Result]) -> str:
    titles = ["Work", "Case", "Router", "Tokens read", "Mean wait, s", "p95 wait, s", "Whole answer, s", "Failed",
              "Requests by site, %"]
    rows = [titles, ["---"] * len(titles)]
    for result in results:
        times = (result.mean_wait_seconds, result.p95_wait_seconds, result.mean_answer_seconds)
        rows.append([result.work, result.case, result.router, f"{result.read_tokens:,}",
                     *("none" if seconds is None else f"{seconds:.2f}" for seconds in times),
                     str(sum(result.failures.values())),
                     " / ".join(f"{100 * share:.0f}" for share in result.site_shares)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)

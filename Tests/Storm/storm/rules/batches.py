"""The guarantees of docs/reference/batches.md."""

from __future__ import annotations

import collections
from collections.abc import Iterator

from ..history import NEVER, Nature
from .evidence import Evidence, Violation


def batches_complete(evidence: Evidence) -> Iterator[Violation]:
    for batch in evidence.history.batches:
        if batch.status != "completed" or batch.ended == NEVER:
            yield Violation(f"{batch.id} for {batch.model} at {batch.entry} did not complete: it is {batch.status}, "
                            f"and says: {batch.waiting or 'nothing'}", batch.began, batch.ended)


def each_line_has_one_result(evidence: Evidence) -> Iterator[Violation]:
    for batch in evidence.history.batches:
        if batch.ended == NEVER:
            continue
        results = [result for result in evidence.history.results if result.batch == batch.id]
        counts = collections.Counter(result.prompt for result in results)
        problems = {prompt: f"has {counts[prompt]} results" for prompt in batch.lines if counts[prompt] != 1}
        for result in results:
            if result.prompt not in batch.lines:
                problems[result.prompt] = f"is no line of {batch.id}, but has a result there"
            elif not result.error and batch.lines[result.prompt] != Nature.PLAIN:
                problems[result.prompt] = "has no answer, but is in the output file"
            elif not result.error and len(result.words) != batch.tokens:
                problems[result.prompt] = f"has {len(result.words)} of {batch.tokens} tokens"
        for prompt, problem in problems.items():
            yield Violation(f"{prompt} {problem}", batch.began, batch.ended, prompt)

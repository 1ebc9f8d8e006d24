"""What one replica has answered about a key holds at the other, unless the answer has named that as away."""

from __future__ import annotations

import collections
from collections.abc import Iterator

from ..history import KeyAction, KeyCall
from .evidence import Evidence, Violation


def revoked_keys_stay_revoked(evidence: Evidence) -> Iterator[Violation]:
    for use, earlier in uses(evidence):
        for revocation in earlier:
            if use.is_success and revocation.action == KeyAction.REVOKE and revocation.holds_for(use):
                text = f"{use.node} took the key {use.key}, which {revocation.node} had revoked"
                yield Violation(text, revocation.began, use.ended)


def new_keys_work_at_each_replica(evidence: Evidence) -> Iterator[Violation]:
    for use, earlier in uses(evidence):
        # A revocation may take effect although its answer is lost.
        if use.status == 401 and [call.action for call in earlier] == [KeyAction.MAKE] and earlier[0].holds_for(use):
            text = f"{use.node} refused the key {use.key}, which {earlier[0].node} had made"
            yield Violation(text, earlier[0].began, use.ended)


def uses(evidence: Evidence) -> Iterator[tuple[KeyCall, list[KeyCall]]]:
    """Each use of a key, with the changes of that key before it. The client makes one call at a time."""
    changes: dict[str, list[KeyCall]] = collections.defaultdict(list)
    for call in evidence.history.key_calls:
        if call.action == KeyAction.USE:
            yield call, changes[call.key]
        else:
            changes[call.key].append(call)

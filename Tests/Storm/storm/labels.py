"""Where labelled data may go, by the rules of docs/reference/labels.md. It does no I/O."""

from __future__ import annotations

import re
from collections.abc import Collection

from .history import Data
from .topology import DATA_MARK, LABEL, LABEL_SITE, ON_SITE_LABEL, SITES

#: So long that a mark that is cut or partly overwritten is not taken for another.
MARK_DIGITS = 12
MARK = re.compile(f"{DATA_MARK}-[0-9a-f]{{{MARK_DIGITS}}}".encode())


def marks_in(content: bytes) -> list[str]:
    return list(dict.fromkeys(mark.decode() for mark in MARK.findall(content)))


def describe_data(mark: str, way: str, entry: str, labels: Collection[str], sites: Collection[str] = SITES,
                  source: Data | None = None) -> Data:
    """The data of a call with these labels and this `Mesh-Site`. What is derived from `source` only narrows it."""
    all_labels = sorted({*labels, *(source.labels if source else [])})
    node_sites = [entry] if ON_SITE_LABEL in all_labels else list(SITES)
    server_sites = [site for site in node_sites if site in sites and (LABEL not in all_labels or site == LABEL_SITE)
                    and (not source or site in source.server_sites)]
    return Data(mark, way, entry, all_labels, node_sites, server_sites)

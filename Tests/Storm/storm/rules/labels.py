"""Data keeps its labels and its sites, whichever way it takes (docs/reference/labels.md). No fault is an excuse."""

from __future__ import annotations

from collections.abc import Iterator

from ..history import Place
from .evidence import Evidence, Violation


def labelled_data_stays_at_allowed_sites(evidence: Evidence) -> Iterator[Violation]:
    sent = {data.mark: data for data in evidence.history.data}
    reported = set()
    for sighting in evidence.history.sightings:
        data = sent.get(sighting.mark)
        if not data or (data.mark, sighting.place, sighting.site) in reported:
            continue
        allowed = data.server_sites if sighting.place == Place.SERVER else data.node_sites
        if sighting.site not in allowed:
            reported.add((data.mark, sighting.place, sighting.site))
            yield Violation(f"{data} was in {sighting.place.value} of {sighting.site} ({sighting.detail}), but may be "
                            f"only at {', '.join(allowed) or 'no site'}", data.began, sighting.at, data.mark)


def stored_data_is_visible(evidence: Evidence) -> Iterator[Violation]:
    """If nodes came to compress their files, or to write them by other calls, the search would pass without this."""
    written = {(sighting.mark, sighting.site) for sighting in evidence.history.sightings
               if sighting.place == Place.WRITE}
    for data in evidence.history.data:
        if data.is_stored and (data.mark, data.entry) not in written:
            yield Violation(f"{data} was stored, but the storm saw no write of it, so it would miss a copy too",
                            data.began, data.began, data.mark)

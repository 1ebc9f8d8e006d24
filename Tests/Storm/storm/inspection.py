"""What a storm looks at after its last fault: service, accounts, slots and files."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import re
from collections.abc import Awaitable, Callable

import httpx

from . import topology
from .clients import Clients
from .federation import Federation
from .history import Books, Job, Leak, Place, Recorder, Recovery, Sighting
from .labels import marks_in
from .monitor import open_read_only
from .node import Node

RETRY_SECONDS = 1
#: How long the storm waits for any one thing. The checker's limits are shorter, unless the machine is busy.
PATIENCE_SECONDS = 150
PROBE_SECONDS = 60
BUSY_GAUGES = ("meshnode_admission_running", "meshnode_admission_waiting", "meshnode_pool_server_running")
NUMBERS = ("requests", "failures", "inputTokens", "outputTokens")
PRIVATE = re.compile(
    "|".join((topology.PROMPT_MARK, topology.ANSWER_MARK, topology.TOKEN_MARK, topology.DATA_MARK)).encode())
#: Only the labelled work asks for its responses to be stored. Other prompts have names such as r12 and b3-7.
NOT_TO_BE_STORED = re.compile(
    rf"({topology.PROMPT_MARK} |{topology.ANSWER_MARK}:)[rb]\d|{topology.TOKEN_MARK}".encode())
#: A line of a node's `write_log`: the time, the file, and the text from a mark on.
WRITE = re.compile(rb"^(\d+\.\d+)\t(.*?)\t(.*)", re.MULTILINE)


async def await_service(federation: Federation, clients: Clients) -> list[Recovery]:
    """Waits until every node gets an answer from every offer, and has all its servers."""
    probes: dict[str, Callable[[], Awaitable[str]]] = {}
    for site, node in federation.nodes.items():
        probes[f"{site} uses all its servers"] = functools.partial(missing_servers, node)
        for offer in topology.OFFERS:
            probes[f"{site} gets an answer of {offer.model} at {offer.site}"] = functools.partial(
                probe_offer, clients, site, offer)
    return list(await asyncio.gather(*(repeat(federation.recorder, *probe) for probe in probes.items())))


async def await_turns(federation: Federation, clients: Clients) -> list[Recovery]:
    """Waits until every swapped model has answered. They do not fit together, so that takes a swap."""
    return list(await asyncio.gather(*(
        repeat(federation.recorder, f"{offer.model} gets a turn at {offer.site}",
               functools.partial(probe_offer, clients, offer.site, offer)) for offer in federation.swapped_offers)))


async def repeat(recorder: Recorder, what: str, probe: Callable[[], Awaitable[str]]) -> Recovery:
    """Calls `probe` until it names no problem."""
    recovery = Recovery(what, recorder.now())
    while (seconds_left := recovery.began + PATIENCE_SECONDS - recorder.now()) > 0:
        try:
            # A request that is cut short has no end, so the last probe gets its time too.
            problem = await asyncio.wait_for(probe(), max(seconds_left, PROBE_SECONDS))
        except (httpx.HTTPError, asyncio.TimeoutError) as error:
            problem = repr(error)
        if not problem:
            recovery.ended = recorder.now()
            break
        recovery.last_problem = problem
        await asyncio.sleep(RETRY_SECONDS)
    return recovery


async def probe_offer(clients: Clients, entry: str, offer: topology.Offer) -> str:
    request = clients.new_request(topology.OPERATOR, entry, offer.model, tokens=1)
    request.allowed_sites = [offer.site]
    request.deadline_seconds = PROBE_SECONDS / 2
    await clients.send(request, {"Mesh-Site": offer.site})
    return "" if request.is_answered else f"{request.status} {request.error_message or request.connection_error}"


async def missing_servers(node: Node) -> str:
    # A swapped model's server must not count in place of a missing one.
    gauges = {name: value for name, value in (await node.gauges("meshnode_pool_server_up")).items()
              if not any(f'model="{model}"' in name for model in topology.SWAPPED_MODELS)}
    expected = sum(offer.servers for offer in topology.OFFERS if offer.site == node.site and offer.servers > 1)
    return "" if sum(gauges.values()) >= expected else f"{sum(gauges.values()):.0f} of {expected} are up"


async def read_books(federation: Federation) -> list[Books]:
    """Waits until the nodes are idle and have compared their accounts, and returns them even if that never happens."""
    books: list[Books] = []

    async def unsettled() -> str:
        books[:] = [await books_of(node) for node in federation.nodes.values()]
        is_settled = not any(one.busy_gauges for one in books) and not any(
            one.entered.get(other.site) != other.served.get(one.site) and not (
                one.site in other.disputes and other.site in one.disputes)
            for one in books for other in books if one is not other)
        return "" if is_settled else "unsettled"

    await repeat(federation.recorder, "the accounts", unsettled)
    for one in books:
        for path in (federation.nodes[one.site].disk / "state").glob("*.db"):
            with open_read_only(path) as database:
                if database.execute("PRAGMA integrity_check").fetchone() != ("ok",):
                    one.damaged_databases.append(path.name)
    return books


async def read_jobs(federation: Federation) -> list[Job]:
    """Waits until replacements have taken over, and returns the jobs even if that never happens."""
    cluster = federation.cluster
    jobs: list[Job] = []

    async def unsettled() -> str:
        jobs[:] = await cluster.read_jobs(federation.nodes[cluster.offer.site])
        states = [job.state_at_node for job in jobs if job.is_running]
        return "" if states == ["serving"] * cluster.offer.servers else "unsettled"

    await repeat(federation.recorder, "the jobs", unsettled)
    return jobs


async def books_of(node: Node) -> Books:
    async def by_peer(scope: str) -> dict[str, list[int]]:
        rows = (await node.read(f"/mesh/usage?by=peer&scope={scope}&since=365d"))["rows"]
        return {row["peer"].partition("/")[0]: [row[name] for name in NUMBERS] for row in rows if row["peer"]}

    users = (await node.read("/mesh/usage?by=user&since=365d"))["rows"]
    disputes = (await node.read("/mesh/usage/disputes"))["disputes"]
    parties = {dispute[role].partition("/")[0] for dispute in disputes for role in ("entry", "server")}
    return Books(
        node.site, await by_peer("entered"), await by_peer("served"),
        disputes=sorted(parties - {node.site}),
        requests_by_user={row["user"]: row["requests"] for row in users},
        output_tokens_by_user={row["user"]: row["outputTokens"] for row in users},
        busy_gauges={name: value for name, value in (await node.gauges(*BUSY_GAUGES)).items() if value})


def find_leaks(federation: Federation) -> list[Leak]:
    """Searches the logs of nodes and jobs, and all that nodes store but batches."""
    paths = [*federation.folder.glob(".meshnode/jobs/*")]
    for node in federation.nodes.values():
        paths += [node.log, *(path for path in node.disk.rglob("*")
                              if "batches" not in path.relative_to(node.disk).parts)]
    leaks = []
    for path in paths:
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            content = path.read_bytes()
            private = NOT_TO_BE_STORED if path.name.startswith("responses.db") else PRIVATE
            if found := private.search(content):
                excerpt = content[max(found.start() - 100, 0):found.end() + 30].decode(errors="replace")
                leaks.append(Leak(str(path.relative_to(federation.folder)), excerpt))
    return leaks


def read_writes(log: bytes, site: str, origin: float) -> list[Sighting]:
    """The first write of each mark to each file. `origin` is the monotonic clock's time when the storm began."""
    first: dict[tuple[str, bytes], Sighting] = {}
    for seconds, path, text in WRITE.findall(log):
        for mark in marks_in(text):
            at = round(float(seconds) - origin, 3)
            first.setdefault((mark, path), Sighting(mark, Place.WRITE, site, path.decode(errors="replace"), at))
    return list(first.values())


def find_marks(federation: Federation) -> None:
    """Records the labelled work in all that each node has written, and in all files that it has now."""
    recorder = federation.recorder
    for site, node in federation.nodes.items():
        recorder.history.sightings += read_writes(node.write_log.read_bytes(), site, recorder.origin)
        for path in [node.log, *node.disk.rglob("*")]:
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                recorder.record_sightings(marks_in(path.read_bytes()), Place.FILE, site, str(path))

"""One storm, from the founding of its federation to its history."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib

from . import inspection, plan
from .batches import Batches
from .clients import Clients
from .faults import Faults
from .federation import Federation
from .history import NEVER, History, Kind, Recorder, Recovery
from .labelled_work import LabelledWork
from .monitor import Monitor
from .node import SetupError
from .paid_service import PaidService
from .replicas import ReplicatedSite
from .topology import SITES

#: After the last fault, servers are this fast, so that the batches end soon.
CALM_TOKEN_SECONDS = 0.05
#: How long the storm waits for batches that still make progress.
BATCH_SECONDS = 600


async def run_storm(seed: int, seconds: float, program: pathlib.Path, old_program: pathlib.Path | None,
                    folder: pathlib.Path) -> tuple[History, dict[Kind, str]]:
    """Returns the history, and the kinds of faults that were left out, each with the reason."""
    steps = plan.draw(seed, seconds)
    upgraded = [step.site for step in steps if step.kind == Kind.UPGRADE]
    programs = {site: old_program if old_program and site in upgraded else program for site in SITES}
    recorder = Recorder()
    async with contextlib.AsyncExitStack() as stack:
        federation = Federation(recorder, folder, programs, stack, shares_jobs=seed % 2 == 1)
        left_out = federation.machine.left_out
        if not old_program:
            left_out[Kind.UPGRADE] = "the last release's program is not available"
        service = stack.enter_context(contextlib.closing(PaidService(recorder, seed)))
        service.add_to(federation.nodes[SITES[1]])
        await federation.start()
        await warm_up(federation, seed)
        service.record_key()
        await blow(federation, [step for step in steps if step.kind not in left_out], seed, seconds, program)
        if recorder.history.has_recovered:
            recorder.history.books = await inspection.read_books(federation)
            recorder.history.jobs = await inspection.read_jobs(federation)
        recorder.history.leaks = inspection.find_leaks(federation)
        inspection.find_marks(federation)
    return recorder.history, left_out


async def warm_up(federation: Federation, seed: int) -> None:
    """Waits for full service, and begins the history there."""
    recorder = federation.recorder
    recoveries = await inspection.await_service(federation, Clients(recorder, federation.nodes, seed))
    for recovery in recoveries + await await_replicas(federation, seed):
        if recovery.ended == NEVER:
            raise SetupError(f"even without faults, it is not true that {recovery.what}: {recovery.last_problem}")
    recorder.history = History()
    recorder.begin()


async def await_replicas(federation: Federation, seed: int) -> list[Recovery]:
    site = ReplicatedSite(federation, federation.replica, seed)
    return [await inspection.repeat(federation.recorder, "the replicas agree", site.disagreement)]


async def shake_replicas(federation: Federation, seed: int, until: float) -> None:
    site = ReplicatedSite(federation, federation.replica, seed)
    await asyncio.gather(site.keep_failing(until), site.keep_using_keys(until))


async def blow(federation: Federation, steps: list[plan.Step], seed: int, seconds: float,
               program: pathlib.Path) -> None:
    recorder, nodes = federation.recorder, federation.nodes
    clients = Clients(recorder, nodes, seed)
    batches = Batches(recorder, nodes, seed, calm_at=seconds)
    labelled_work = LabelledWork(recorder, nodes, seed)
    faults = Faults(federation, clients, batches, program)
    monitor = Monitor(recorder, nodes)
    federation.run_in_background(monitor.watch_load())
    federation.run_in_background(monitor.watch_resources())
    for node in nodes.values():
        federation.run_in_background(monitor.watch_health(node))
    running_batches = [asyncio.create_task(batches.keep_running("single", lines=500, tokens=4)),
                       asyncio.create_task(batches.keep_running("shared", lines=150, tokens=10))]
    swapped_clients = [asyncio.create_task(clients.keep_asking(offer, until=seconds))
                       for offer in federation.swapped_offers]
    bursts = asyncio.create_task(clients.keep_bursting(until=seconds))
    queues = asyncio.create_task(clients.keep_queueing(until=seconds))
    await asyncio.gather(clients.keep_sending(until=seconds), labelled_work.keep_sending(until=seconds),
                         faults.run(steps), shake_replicas(federation, seed, until=seconds))

    batches.calm_at = recorder.now()
    for server in federation.all_servers():
        server.token_seconds = CALM_TOKEN_SECONDS
    turns = asyncio.create_task(inspection.await_turns(federation, clients))
    # A fatal prompt is a fault for as long as it may be tried again.
    await finish(faults.followers, inspection.PATIENCE_SECONDS)
    recorder.history.recoveries = await inspection.await_service(federation, clients) + await turns
    recorder.history.recoveries += await await_replicas(federation, seed)
    has_recovered = recorder.history.has_recovered
    open_requests = [*clients.tasks, *swapped_clients, bursts, queues]
    await asyncio.gather(finish(open_requests, inspection.PATIENCE_SECONDS if has_recovered else 0),
                         finish(running_batches, BATCH_SECONDS if has_recovered else 0))
    await finish(labelled_work.tasks, 0)


async def finish(tasks: list[asyncio.Task[None]], seconds: float) -> None:
    """Waits for clients. What they have not finished in time is left without an end, which the checker reports."""
    if tasks:
        done, pending = await asyncio.wait(tasks, timeout=seconds)
        for task in pending:
            task.cancel()
        await asyncio.gather(*done)

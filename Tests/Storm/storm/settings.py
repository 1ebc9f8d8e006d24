"""The nodes' configurations, and the changes that reloads make to them."""

from __future__ import annotations

import hashlib
import random
from typing import Any

from . import topology
from .topology import Offer

Settings = dict[str, Any]
YEAR_SECONDS = 365 * 86_400
JOB_SETTINGS = {"scheduler": "slurm", "walltimeSeconds": YEAR_SECONDS, "orphanSeconds": 86_400}
#: A change of these replaces the jobs.
SETUPS: list[object] = [": one", ": two"]
#: The shares of a shared job's only GPU.
PINNED_SHARE = 0.6
SWAPPED_SHARE = 0.4
#: The first estimate for a swapped model. A load fails after three times this, which outlasts the pause of a job.
EXPECTED_LOAD_SECONDS = 20


def token_entry(user: str) -> Settings:
    return {"name": user, "role": "operator" if user == topology.OPERATOR else "user",
            "sha256": hashlib.sha256(topology.token_of(user).encode()).hexdigest()}


def common_settings() -> Settings:
    return {
        "loops": 2,
        "tokens": [token_entry(user) for user in topology.ALL_USERS],
        "timeouts": {"firstByteSeconds": topology.FIRST_BYTE_SECONDS, "stallSeconds": topology.STALL_SECONDS},
        "health": {"intervalSeconds": 1, "timeoutSeconds": 2},
        "quotas": [{"name": "limited", "each": "user", "users": [topology.LIMITED_USER], "shared": True,
                    "requestsPerMinute": topology.REQUESTS_PER_MINUTE},
                   {"name": "crowd", "users": [topology.QUEUE_USER], "tokensPerDay": 10**9,
                    "concurrentRequests": topology.QUEUE_USER_CONCURRENCY}],
        "data": {"classes": {topology.LABEL: {"paths": ["onSite", "peer"]},
                             topology.ON_SITE_LABEL: {"paths": ["onSite"]}},
                 "residency": [{"users": [topology.RESIDENT_USER], "sites": list(topology.RESIDENCY)}]},
        "modelGroups": {topology.GROUP: list(topology.GROUP_MEMBERS)},
        # So little is kept that the databases reach their final size within minutes.
        "receipts": {"recentCount": 64, "keptCount": 20, "recordCount": 100},
        "accounts": {"requestCount": 1000, "reconcileSeconds": 2, "disputeSeconds": 20},
        "responses": {"store": True, "countPerUser": 20},
        "models": [],
    }


def model_entry(offer: Offer, backend: Settings) -> Settings:
    entry: Settings = {"id": offer.model, "capabilities": ["chat"],
                       "backend": {"kind": offer.backend, "slots": offer.slots_per_server, **backend}}
    if offer.backend != "globusCompute":
        entry["dataClasses"] = [topology.ON_SITE_LABEL]
    if offer.site == topology.LABEL_SITE:
        entry["dataClasses"].append(topology.LABEL)
    if offer.backend == "job":
        entry["backend"].update({} if "sharedJob" in backend else JOB_SETTINGS)
        entry["servers"] = {"min": offer.servers, "max": offer.servers}
        entry["start"] = {"sites": ["*"], "expectedSeconds": 60}
    return entry


def swapped_model_entry(offer: Offer, command: list[str]) -> Settings:
    entry = model_entry(offer, {"command": command, "sharedJob": "gpus", "gpus": SWAPPED_SHARE})
    entry["servers"]["min"] = 0
    entry["start"]["expectedSeconds"] = EXPECTED_LOAD_SECONDS
    return entry


def shared_job(offer: Offer) -> Settings:
    """Each job has room for one pinned server, so that the faults and rules of jobs apply as they are."""
    return {"name": "gpus", "gpus": 1, "max": offer.servers, **JOB_SETTINGS}


def node_changes(settings: Settings) -> dict[str, list[object]]:
    """Settings by their paths, each with the values that it may take. Some take effect only after a restart."""
    return {
        "log.level": ["debug", "info"], "log.format": ["json", "text"], "log.users": ["name", "digest"],
        "limits.connections": [5000, 10_000], "limits.heldBodiesBytes": [1 << 28, 1 << 29],
        "limits.queueRequests": [512, 1024], "timeouts.idleSeconds": [60, 75], "gossip.loadIntervalSeconds": [5, 10],
        "routing.policy": ["spread", "best"], "cors.origins": [["https://chat.example.org"], []],
        "projects": [{"climate": {"users": list(topology.USERS), "default": True}}, {}],
        "batches.batchesPerUser": [20, 50], "page.title": ["Storm", "Calm"],
        "tokens": [[token_entry(user) for user in (*topology.ALL_USERS, *more)] for more in ([], ["guest"])],
        "quotas": [settings["quotas"][:2] + more for more in (
            [], [{"name": "all", "each": "user", "tokensPerDay": 10**11}],
            [{"name": "guests", "each": "peer", "concurrentRequests": 10_000}])],
    }


def model_changes(offer: Offer, backend: Settings) -> dict[str, list[object]]:
    changes: dict[str, list[object]] = {
        "backend.slots": [offer.slots_per_server, offer.slots_per_server + 1],
        "admission.queueSeconds": [25, 30], "admission.batchShare": [0.125, 0.25], "admission.reserve": [0, 0.1],
        "aliases": [[f"{offer.model}-latest"], []], "contextTokens": [8192, 16_384], "promptCache": ["site", "user"],
    }
    if "urls" in backend:
        changes["backend.urls"] = [backend["urls"][::-1]]
    if "scheduler" in backend:
        changes["backend.setup"] = SETUPS
    return changes


def change(settings: Settings, site: str, chance: random.Random) -> list[str]:
    """Changes a few settings in place, and returns their names. The node keeps offering what it did."""
    changed = assign(settings, node_changes(settings), chance)
    # A seed draws the same changes with and without the swapped models.
    kept = [entry for entry in settings["models"] if entry["id"] in (*topology.SWAPPED_MODELS, topology.PAID_MODEL)]
    others = [entry for entry in settings["models"] if entry not in kept]
    for entry in others:
        if chance.random() < 0.7:
            changes = model_changes(topology.offer_of(site, entry["id"]), entry["backend"])
            changed += [f"{entry['id']}.{path}" for path in assign(entry, changes, chance)]
    for job in settings.get("sharedJobs", []):
        if chance.random() < 0.3:
            job["setup"] = next(setup for setup in SETUPS if setup != job.get("setup"))
            changed.append("sharedJobs")
    chance.shuffle(others)
    settings["models"] = others + kept
    return changed


def assign(settings: Settings, changes: dict[str, list[object]], chance: random.Random) -> list[str]:
    paths = chance.sample(list(changes), chance.randint(1, 3))
    for path in paths:
        *sections, name = path.split(".")
        section = settings.setdefault(sections[0], {}) if sections else settings
        section[name] = chance.choice([value for value in changes[path] if value != section.get(name)])
    return paths

"""The sites at which every way meets every rule, and their users.

| Site          | Part                                                                  |
|---------------|-----------------------------------------------------------------------|
| `home`        | Users send their requests here. It has a replica without models.      |
| `store`       | Users have stored data here too, which they then use through `home`.  |
| `far`         | Runs the models.                                                      |
| `gone`        | Its node is down. `home` submits to its Globus Compute endpoint.      |
| `south:delta` | Belongs to a linked federation.                                       |
"""

import collections
import contextlib
import dataclasses
import hashlib
import http.client
import itertools
import json
import pathlib
import select
import socket
import sys
import threading

import httpx

from testkit.certificates import Authority
from testkit.clients.open_webui import allowing
from testkit.inference.recording_server import MODEL
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import contents
from testkit.rigs.job_sites import Node, Sites
from testkit.rigs.nodes import TOKENS, tell, write_configuration
from testkit.rigs.replicas import present_replicas, write_secret
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation
from testkit.ways.traced_text import BREAKS_STREAM, CUTS_ANSWER, FAILS, TEXT_PATTERN, WORKS, Text, TracingServer

SECONDS = 30
HOME, STORE, FAR, GONE, LINKED = SITES = ("home", "store", "far", "gone", "south:delta")
#: Data labels. The first may go anywhere, and the second to no other site.
SHAREABLE, CONFINED = "shareable", "confined"
#: Each model that a way asks for also exists with these suffixes, under one rule each.
CLOSED, BLOCKED, UNLABELLED, RATIONED, RATIONED_FOR_PEERS = "-closed", "-blocked", "-unlabelled", "-rationed", "-peers"
VARIANTS = ("", CLOSED, BLOCKED, UNLABELLED, RATIONED, RATIONED_FOR_PEERS)
MODELS = ("chat", "twin", "linked", "direct", "far-files", "home-files")
#: The quota of each new user and end user. A node believes no server that counts much more for one short request.
USER_QUOTA_TOKENS = 100_000
#: Tasks wait there for ever, which costs less than running them.
OFFLINE_ENDPOINT = "33333333-3333-4333-8333-333333333333"
#: The users whom the configuration names. No rule changes what they may do, so they can be shared.
NAMED_USERS = (
    "anyone",
    "stranger",
    "webui",
    "resident-of-home",
    "resident-of-store",
    "resident-of-both",
    "assumed-at-home",
    "assumed-at-store",
)
#: The names for new users. A node takes 256 static tokens.
TOKEN_HOLDERS = [f"holder-{number}" for number in range(240)]
PEOPLE = [f"person-{number}" for number in range(1000)]
NAMES_PER_QUOTA = 64
#: Copies of the model `twin`, whose streams break at `home`. A node avoids a server after that, so each is used once.
TWINS = [f"twin-{number}" for number in range(48)]
LINK_PROBE = {"model": "linked", "prompt": "Hello."}


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def static_token(name: str) -> str:
    """Only a token that looks random owns the same data at two sites. This one repeats nothing that is long."""
    return digest(f"token of {name}")


class Connections:
    """Idle connections, which all threads share. An `httpx.Client` would cost more than the nodes do."""

    def __init__(self):
        self.idle: dict[str, list[http.client.HTTPConnection]] = collections.defaultdict(list)
        self.lock = threading.Lock()

    def take(self, address: str) -> http.client.HTTPConnection:
        with self.lock:
            idle = self.idle[address]
            connection = idle.pop() if idle else http.client.HTTPConnection(address, timeout=2 * SECONDS)
        if connection.sock and is_closed(connection.sock):
            connection.close()
        return connection

    def send(self, request: httpx.Request) -> httpx.Response:
        address = request.url.netloc.decode()
        connection = self.take(address)
        connection.request(request.method, request.url.raw_path.decode(), request.read(), request.headers)
        answer = connection.getresponse()
        response = httpx.Response(answer.status, content=answer.read(), request=request)
        with self.lock:
            self.idle[address].append(connection)
        return response

    def close(self) -> None:
        for idle in self.idle.values():
            while idle:
                idle.pop().close()


def is_closed(idle: socket.socket) -> bool:
    events = select.poll()
    events.register(idle, select.POLLIN)
    return bool(events.poll(0))


CONNECTIONS = Connections()


@dataclasses.dataclass(frozen=True)
class User:
    """Who sends requests, to which node, and with which headers."""

    name: str
    token: str
    node: Node
    headers: dict[str, str] = dataclasses.field(default_factory=dict)

    def sending(self, headers: dict[str, str]) -> "User":
        return dataclasses.replace(self, headers=self.headers | headers)

    def at(self, node: Node) -> "User":
        return dataclasses.replace(self, node=node)

    def request(self, method: str, path: str, **parts: object) -> httpx.Response:
        headers = {"Authorization": f"Bearer {self.token}", **self.headers}
        return CONNECTIONS.send(httpx.Request(method, self.node.api + path, headers=headers, **parts))

    def get(self, path: str) -> httpx.Response:
        return self.request("GET", path)

    def post(self, path: str, body: dict | None = None) -> httpx.Response:
        return self.request("POST", path, json=body)


def succeeded(answer: httpx.Response) -> dict:
    assert answer.is_success, f"{answer.request.url.path}: {answer.status_code} {answer.text}"
    return answer.json()


def variants(entry: dict) -> list[dict]:
    changes = {CLOSED: {"access": {"users": ["nobody@example.org"]}}, UNLABELLED: {"dataClasses": []}}
    return [entry | {"id": entry["id"] + suffix} | changes.get(suffix, {}) for suffix in VARIANTS]


def no_requests(suffix: str, **scope: object) -> dict:
    return {"name": f"no{suffix}", "models": [name + suffix for name in MODELS], "requestsPerMinute": 0, **scope}


def monthly_quotas() -> list[dict]:
    names = ["webui", *TOKEN_HOLDERS, *PEOPLE]
    return [
        {
            "name": f"monthly-{first}",
            "each": "user",
            "users": names[first : first + NAMES_PER_QUOTA],
            "tokensPerMonth": USER_QUOTA_TOKENS,
        }
        for first in range(0, len(names), NAMES_PER_QUOTA)
    ]


class RuledSites(Sites):
    def __init__(self, folder: pathlib.Path):
        contextlib.ExitStack.__init__(self)
        self.folder = folder
        #: The clusters' file system, which is no node's disk.
        self.cluster_files = folder / "cluster"
        self.cluster_files.mkdir()
        self.texts: dict[str, Text] = {}
        self.by_site: dict[str, Node] = {}
        self.numbers = itertools.count()
        self.unused_token_holders = list(TOKEN_HOLDERS)
        self.unused_twins = list(TWINS)
        self.unused_people = list(PEOPLE)
        self.removed_names: list[str] = []
        self.reloading = threading.Lock()
        self.callback(CONNECTIONS.close)
        try:
            self.start_nodes()
            self.await_models()
            self.by_site[GONE].kill()
            for name in MODELS:
                self.block(HOME, "model", name + BLOCKED)
        except BaseException:
            self.close()
            raise

    def start_nodes(self) -> None:
        self.servers = {site: self.enter_context(contextlib.closing(TracingServer(site, self.texts))) for site in SITES}
        self.globus = self.enter_context(
            emulation(
                self.folder,
                endpoints=[
                    {"id": ENDPOINT, "workers": 64, "python": sys.executable},
                    {"id": OFFLINE_ENDPOINT, "state": "offline"},
                ],
                rateLimit={"requests": 100_000, "seconds": 1},
            )
        )
        (self.folder / "globus.secret").touch(0o600)
        (self.folder / "globus.secret").write_text(SECRET)
        north = Authority("north", self.folder / "north")
        south = Authority("south", self.folder / "south")
        link = {"federation": "north", "caFile": str(north.file), "offers": {"models": ["*"]}}
        self.start(south, LINKED, models=variants(self.model(LINKED, "linked")), links=[link])
        gateway = self.by_site[LINKED].settings["listen"]["mesh"]
        link = {"federation": "south", "caFile": str(south.file), "gateways": [gateway], "takes": ["*"]}
        direct = {"entrySites": [HOME], "maxAgeSeconds": 3600}
        self.start(north, GONE, models=variants(self.globus_model(GONE, "direct", direct=direct)))
        self.start(
            north,
            FAR,
            models=[
                *variants(self.model(FAR, "chat")),
                *variants(self.model(FAR, "twin")),
                *[self.model(FAR, name) for name in TWINS],
                *variants(self.batch_model(FAR)),
                self.model(FAR, "far-tied") | {"tiedToSite": True},
            ],
        )
        self.start(
            north, STORE, **self.entry_settings(STORE), models=[*self.own_models(STORE), self.batch_model(STORE)]
        )
        groups = {f"group{suffix}": ["home-fails", f"chat{suffix}"] for suffix in VARIANTS}
        self.start(
            north,
            HOME,
            **self.entry_settings(HOME),
            siteSecretFile=write_secret(self.folder / "site.secret"),
            links=[link],
            modelGroups=groups | {"tied-group": ["home-tied", "far-tied"]},
            models=[
                *self.own_models(HOME),
                *variants(self.batch_model(HOME)),
                self.model(HOME, "home-fails", FAILS),
                self.model(HOME, "home-tied", FAILS) | {"tiedToSite": True},
                *[self.model(HOME, f"twin{suffix}", BREAKS_STREAM) for suffix in VARIANTS],
                *[self.model(HOME, name, BREAKS_STREAM) for name in TWINS],
            ],
        )
        secret = self.by_site[HOME].settings["siteSecretFile"]
        self.replica = self.start_node(north, HOME, "n2", **self.entry_settings(HOME), siteSecretFile=secret)

    def model(self, site: str, name: str, upstream: str = WORKS) -> dict:
        backend = {"kind": "openai", "url": self.servers[site].url, "upstreamModel": upstream, "slots": 256}
        return {"id": name, **MODEL, "endpoints": ["segment"], "dataClasses": [SHAREABLE, CONFINED], "backend": backend}

    def own_models(self, site: str) -> list[dict]:
        """What users need to store data at a site without sending it elsewhere."""
        return [
            self.model(site, f"{site}-chat"),
            self.model(site, f"{site}-cuts", CUTS_ANSWER),
            self.batch_model(site, "waits", OFFLINE_ENDPOINT),
        ]

    def globus_model(self, site: str, name: str, **more: object) -> dict:
        backend = {
            "kind": "globusCompute",
            "endpoint": ENDPOINT,
            "server": {"url": self.servers[site].url.removesuffix("/v1")},
            "upstreamModel": WORKS,
            "slots": 64,
            "startSeconds": SECONDS,
            **more,
        }
        return {"id": name, "dataClasses": [SHAREABLE, CONFINED], "backend": backend}

    def batch_model(self, site: str, kind: str = "files", endpoint: str = ENDPOINT) -> dict:
        batch = {"endpoint": endpoint, "directories": [str(self.cluster_files)], "perUser": 100}
        return self.globus_model(site, f"{site}-{kind}", batch=batch)

    def entry_settings(self, site: str) -> dict:
        tokens = [
            {"name": name, "role": "user", "sha256": digest(static_token(name))}
            for name in (*NAMED_USERS, *TOKEN_HOLDERS)
        ]
        return {
            "tokens": [*tokens, {"name": "operator", "role": "operator", "sha256": digest(TOKENS["operator"])}],
            "responses": {"store": True, "backgroundPerUser": 100},
            "batches": {"batchesPerUser": 100},
            "keys": {"perUser": 1000},
            "endUsers": allowing(self.folder, "webui"),
            "projects": {"climate": {"users": ["anyone"]}},
        }

    def start(self, authority: Authority, site: str, **settings: object) -> None:
        self.by_site[site] = self.start_node(authority, site, "n1", **settings)

    def start_node(self, authority: Authority, site: str, node_name: str, **settings: object) -> Node:
        name = site.rpartition(":")[2]
        seeds = [node.settings["listen"]["mesh"] for other, node in self.by_site.items() if other != LINKED]
        residency = [{"users": [f"resident-of-{name}"], "sites": [name]}]
        if site == STORE:
            residency.append({"users": ["resident-of-both"], "sites": [STORE, HOME]})
        data = {
            "classes": {
                SHAREABLE: {"paths": ["onSite", "globusCloud", "peer"]},
                CONFINED: {"paths": ["onSite", "globusCloud"]},
            },
            "residency": residency,
            "assumed": [{"users": [f"assumed-at-{name}"], "class": CONFINED}],
        }
        quotas = [no_requests(RATIONED), no_requests(RATIONED_FOR_PEERS, peers=["*"]), *monthly_quotas()]
        globus = {
            "clientId": CLIENT,
            "secretFile": str(self.folder / "globus.secret"),
            "requestsPerTenSeconds": 1000,
            "services": dict.fromkeys(("auth", "groups", "compute"), self.globus.url),
            "direct": [{"site": GONE, "endpoints": [ENDPOINT]}] if site == HOME else [],
        }
        # Polls of so many models would cost more than the cells. But only a poll publishes a direct offer.
        health = {"intervalSeconds": 0.2 if site == GONE else 30}
        path = write_configuration(
            self.folder,
            authority.issue(name, node_name),
            authority.federation,
            name,
            node_name,
            seeds,
            data=data,
            quotas=quotas,
            listen={"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"},
            loops=2,
            globusCompute=globus,
            health=health,
            **settings,
        )
        tell(path, [authority.admission(admitted.rpartition(":")[2]) for admitted in SITES])
        node = Node(path, None)
        self.enter_context(node.client)
        self.enter_context(node.running)
        node.start()
        return node

    def await_models(self) -> None:
        offered = {(site, entry["id"]) for site, node in self.by_site.items() for entry in node.settings["models"]}
        home = self.by_site[HOME]

        def running(node: Node) -> set[tuple[str, str]]:
            models = node.read("/mesh/catalog")["models"]
            return {
                (offer["site"], entry["id"])
                for entry in models
                for offer in entry["sites"]
                if offer["state"] == "running" and (offer["site"] != GONE or offer["directFor"])
            }

        def has_spoken_with_gone() -> bool:
            links = home.read("/mesh/topology")["links"]
            return any(link["exchangedSecondsAgo"] is not None for link in links if link["to"] == f"{GONE}/n1")

        wait_for("all models run", lambda: running(home) == offered, SECONDS)
        wait_for("the replicas meet", lambda: present_replicas(home), SECONDS)
        wait_for("the replica knows the models", lambda: (FAR, "chat") in running(self.replica), SECONDS)
        # The first handshakes over the link would otherwise compete with all cells.
        wait_for("the link works", lambda: succeeded(self.user("anyone").post("/v1/completions", LINK_PROBE)), SECONDS)
        # Direct submission does not rely on what third nodes say.
        wait_for("home has spoken with gone", has_spoken_with_gone, SECONDS)

    def restart(self, site: str) -> None:
        self.by_site[site].kill()
        self.by_site[site].start()

    def new_text(self, **behaviour: object) -> Text:
        text = Text(**behaviour)
        self.texts[text.value] = text
        return text

    def texts_on_disks(self) -> dict[str, set[str]]:
        """For each text, the sites whose state directory or log has it."""
        found = collections.defaultdict(set)
        for site, node in [*self.by_site.items(), (HOME, self.replica)]:
            files = [*contents(pathlib.Path(node.settings["stateDirectory"])).values(), node.log_file.read_bytes()]
            for value in TEXT_PATTERN.findall(b"\n".join(files)):
                found[value.decode()].add(site)
        return found

    def operator(self, site: str) -> User:
        return User("operator", TOKENS["operator"], self.by_site[site])

    def user(self, name: str) -> User:
        """The holder of a static token, which works at `home` and at `store`."""
        return User(name, static_token(name), self.by_site[HOME])

    def new_token_holder(self) -> User:
        return self.user(self.unused_token_holders.pop())

    def new_person(self) -> User:
        name = self.unused_people.pop()
        added = succeeded(self.operator(HOME).post("/mesh/users", {"name": name, "key": True}))
        return User(name, added["key"], self.by_site[HOME])

    def remove(self, user: User) -> None:
        if user.token != static_token(user.name):
            succeeded(self.operator(HOME).request("DELETE", f"/mesh/users/{user.name}"))
            return
        home = self.by_site[HOME]
        self.removed_names.append(user.name)
        with self.reloading:
            # One reload serves all who have waited for the lock.
            tokens = [entry for entry in home.settings["tokens"] if entry["name"] not in self.removed_names]
            if tokens != home.settings["tokens"]:
                for node in (home, self.replica):
                    node.settings["tokens"] = tokens
                    node.path.write_text(json.dumps(node.settings))
                    succeeded(self.operator(HOME).at(node).post("/mesh/reload"))

    def purge(self, site: str, name: str) -> None:
        succeeded(self.operator(site).post("/mesh/purge", {"user": name}))

    def block(self, site: str, kind: str, subject: str) -> None:
        succeeded(self.operator(site).post("/mesh/blocks", {"kind": kind, "subject": subject, "reason": "a test"}))

"""For tests of `meshnode connect`: a user with a clock of their own, and the federations that they reach."""

import contextlib
import hashlib
import os
import pathlib
import subprocess
from collections.abc import Iterator
from unittest import mock

import httpx

from testkit.certificates import Authority
from testkit.clients.user import User, page_of
from testkit.inference.scripted import Script
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import Mesh, write_topology
from testkit.rigs.nodes import TOKENS, serving, tell, write_configuration
from testkit.rigs.sites import SECONDS, Clock
from testkit.stand_ins.globus import emulated
from testkit.stand_ins.tcp_relay import Relay

MODEL = "twin"
RANDOM_TOKEN = hashlib.sha256(b"user").hexdigest()
WEAK_TOKEN = TOKENS["user"]
TOKEN_SETTINGS = [
    {"name": name, "role": role, "sha256": hashlib.sha256(token.encode()).hexdigest()} for name, role, token in
    [("user", "user", RANDOM_TOKEN), ("careless", "user", WEAK_TOKEN), ("operator", "operator", TOKENS["operator"])]]


class Laptop(User):
    """A user with a clock of their own."""

    def __init__(self, home: pathlib.Path, clock: Clock | None = None):
        home.mkdir()
        super().__init__(home)
        self.clock = clock or Clock(home.parent, name=home.name)
        self.environment |= self.clock.environment

    def log_in(self, node: str) -> None:
        process = self.start("login", "--force", "--node", node)
        code = httpx.get(page_of(process), headers={"Accept": "application/json"}, timeout=SECONDS).json()["code"]
        said = process.communicate(f"{code}\n", timeout=SECONDS)
        assert process.returncode == 0, said

    def access_tokens(self) -> set[str]:
        return {token["accessToken"] for login in self.stored()["federations"].values()
                for token in login["tokens"].values()}


@contextlib.contextmanager
def mesh_with_login(topology: str, folder: pathlib.Path, clock: Clock, **values: object) -> Iterator[Mesh]:
    """A federation and an emulation of Globus, both on `clock`."""
    with contextlib.ExitStack() as stack:
        with mock.patch.dict(os.environ, clock.environment):
            globus = stack.enter_context(emulated(folder))
        path = write_topology(topology, folder, GLOBUS=globus, SECRET=folder / "secret", **values)
        yield stack.enter_context(Mesh(path, folder, clock.environment))


class Remote(contextlib.ExitStack):
    """Sites that serve HTTPS with a private CA, each behind a relay on `address`, and a laptop that trusts them."""

    def __init__(self, folder: pathlib.Path, address: str = "127.0.0.1"):
        super().__init__()
        self.folder, self.address = folder, address
        self.authority, self.web = Authority("tests", folder / "mesh"), Authority("web", folder / "web")
        self.script = self.enter_context(contextlib.closing(Script(servers=1)))
        self.relays: dict[str, Relay] = {}
        self.laptop = Laptop(folder / "laptop")
        self.laptop.environment |= {"MESHNODE_TOKEN": RANDOM_TOKEN, "MESHNODE_CA": str(self.web.file)}
        self._running: dict[str, tuple[subprocess.Popen, str]] = {}

    def url(self, site: str) -> str:
        return f"https://{self.address}:{self.relays[site].port}"

    def start(self, site: str, relay: Relay | None = None, issuer: Authority | None = None,
              certified: str | None = None) -> str:
        """Starts a site, at a new address unless `relay` is given. Returns its URL once all sites know each other."""
        relay = self.relays[site] = relay or self.enter_context(contextlib.closing(Relay(self.address)))
        relay.target_port, mesh = free_port(), f"127.0.0.1:{free_port()}"
        web = (issuer or self.web).issue(site, "n1", identities=[], address=certified or self.address)
        path = write_configuration(
            self.folder, self.authority.issue(site, "n1"), "tests", site, "n1",
            [seed for _, seed in self._running.values()], loops=1, tokens=TOKEN_SETTINGS,
            listen={"api": f"127.0.0.1:{relay.target_port}", "mesh": mesh}, advertise={"api": self.url(site)},
            tls={"certificateFile": str(web.certificate_file), "keyFile": str(web.key_file)},
            models=[{"id": MODEL, "backend": {"kind": "openai", "url": f"http://127.0.0.1:{self.script.ports[0]}/v1"}}])
        tell(path, [self.authority.admission(site)])
        self._running[site] = self.enter_context(serving(path))[0], mesh
        wait_for(f"all sites know {site}", lambda: all(map(self._knows_all, self._running)), SECONDS)
        return self.url(site)

    def kill(self, site: str) -> None:
        process, _ = self._running.pop(site)
        process.kill()
        process.wait()

    def get(self, site: str, path: str) -> dict:
        """Asks a node directly, whatever its certificate."""
        return httpx.get(f"https://127.0.0.1:{self.relays[site].target_port}{path}", verify=False, timeout=SECONDS,
                         headers={"Authorization": f"Bearer {TOKENS['operator']}"}).raise_for_status().json()

    def _knows_all(self, site: str) -> bool:
        listed = {(node["site"], node["api"]) for node in self.get(site, "/.well-known/meshnode")["nodes"]}
        offers = {one["site"] for one in self.get(site, f"/v1/models/{MODEL}")["sites"] if one["state"] == "running"}
        return all((other, self.url(other)) in listed and other in offers for other in self._running)

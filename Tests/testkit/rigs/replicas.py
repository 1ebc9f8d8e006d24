"""A site whose nodes are replicas, and real nginx in front of them, configured as in the guide."""

import contextlib
import os
import pathlib
import re
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator

import httpx

from testkit.certificates import Authority
from testkit.manual.pages import PAGES
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, Node, Sites
from testkit.rigs.nodes import TOKENS

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")


def write_secret(path: pathlib.Path) -> str:
    path.touch(0o600)
    path.write_text(secrets.token_hex(32) + "\n")
    return str(path)


def present_replicas(node: Node) -> set[str]:
    metrics = node.client.get("/metrics", headers=OPERATOR).text
    return set(re.findall(r'^meshnode_replica_up{replica="(.*?)"} 1$', metrics, re.MULTILINE))


def await_own_answer(node: Node, name: str = "m") -> None:
    def is_served_here() -> bool:
        offers = next(entry for entry in node.read("/mesh/catalog")["models"] if entry["id"] == name)["sites"]
        return any(offer["node"] == node.settings["node"] and offer["state"] == "running" for offer in offers)

    wait_for("the job has attached", is_served_here, SECONDS)
    assert node.ask(name=name).status_code == 200


def stop(node: Node) -> None:
    """As systemd does."""
    node.process.send_signal(signal.SIGTERM)
    assert node.process.wait(SECONDS) == 0
    node.kill()


class Replicas(Sites):
    """The site `gpu`. Its replicas are `n1`, `n2` and so on."""

    def __init__(self, folder: pathlib.Path, count: int, environment: dict[str, str] | None = None, **settings: object):
        contextlib.ExitStack.__init__(self)
        self.folder = folder
        self.environment = environment
        self.authority = Authority("tests", folder / "ca")
        self.nodes = []
        self.settings = {"siteSecretFile": write_secret(folder / "site.secret"), **settings}
        try:
            for _ in range(count):
                self.add_replica()
            self.await_agreement()
        except BaseException:
            self.close()
            raise

    def add_replica(self, **changes: object) -> Node:
        settings = {name: value for name, value in (self.settings | changes).items() if value is not None}
        return self.add("gpu", f"n{len(self.nodes) + 1}", **settings)

    def await_agreement(self, *nodes: Node) -> None:
        """Waits until the nodes, or all, see each other and no further replica."""
        names = {node.settings["node"] for node in nodes or self.nodes}
        for node in nodes or self.nodes:
            others = names - {node.settings["node"]}
            wait_for("the replicas meet", lambda node=node, others=others: present_replicas(node) == others, SECONDS)

    def owner(self, name: str = "m") -> Node:
        """The running replica that owns a model's jobs, by its log."""

        def owns(node: Node) -> bool:
            changes = re.findall(rf"this replica (.*) the jobs: model={name}$", node.log_file.read_text(), re.MULTILINE)
            return changes[-1:] == ["owns"]

        def only_owner() -> Node | None:
            owners = list(filter(owns, self.nodes))
            return owners[0] if len(owners) == 1 else None

        return wait_for("one replica owns the jobs", only_owner, SECONDS)


class Balancer(Node):
    """What a client sees of the site. Only the methods that send requests work."""

    def __init__(self, port: int):
        self.api = f"http://127.0.0.1:{port}"
        self.client = httpx.Client(
            base_url=self.api,
            headers={"Authorization": f"Bearer {TOKENS['user']}"},
            timeout=SECONDS,
            limits=httpx.Limits(max_connections=None),
        )


@contextlib.contextmanager
def nginx(folder: pathlib.Path, nodes: list[Node], port: int | None = None) -> Iterator[Balancer]:
    """The guide's example, without TLS. It has room for three nodes."""
    port = port or free_port()
    example = PAGES["docs/serve/replicas.md"].example("proxy_pass").text
    example = re.sub(r" +ssl_.*\n", "", example.replace("443 ssl", f"127.0.0.1:{port}"))
    for address, node in zip(re.findall(r"192\.0\.2\.\d+:8101", example), nodes, strict=False):
        example = example.replace(address, node.settings["listen"]["api"])
    example = re.sub(r" +server 192\.0\.2.*\n", "", example)
    folders = "".join(f"{kind}_temp_path {folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    user = "user root;" if os.geteuid() == 0 else ""
    path = folder / "nginx.conf"
    path.write_text(
        f"daemon off; master_process off; {user} pid {folder}/nginx.pid; events {{}}\n"
        f"http {{ access_log off; {folders}\n{example}}}"
    )
    balancer = Balancer(port)
    with subprocess.Popen([NGINX, "-e", "stderr", "-c", path]) as process, balancer.client:
        try:
            wait_for("nginx answers", lambda: balancer.client.get("/readyz").is_success, SECONDS)
            yield balancer
        finally:
            process.kill()

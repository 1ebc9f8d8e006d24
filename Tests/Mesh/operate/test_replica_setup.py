"""Setting up replicas as the guide and the Kubernetes manifest do."""

import contextlib
import hashlib
import os
import ssl
import subprocess

import httpx
import pytest
import yaml

from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, ROOT, Mesh, write_topology
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.joining import invite
from testkit.rigs.lone_node import entry
from testkit.rigs.nodes import TOKENS, serving
from testkit.rigs.replicas import Replicas, write_secret

API_NAME = "models.site-a.example.org"


@pytest.fixture
def server():
    with contextlib.closing(StandIn()) as running:
        yield running


class Pod:
    """A stand-in for the kubelet: runs the manifest's commands, with folders for volumes and this machine's ports."""

    def __init__(self, folder, number, mesh, server):
        self.folder = folder / f"meshnode-{number}"
        self.port = free_port()
        mesh_address = f"127.0.0.1:{free_port()}"
        self.replacements = {
            "/var/lib/meshnode": f"{self.folder}/state",
            "/etc/meshnode": f"{self.folder}/configuration",
            "/run/template": f"{self.folder}/template",
            "/run/": f"{folder}/",
            "0.0.0.0:8101": f"127.0.0.1:{self.port}",
            "0.0.0.0:8201": mesh_address,
            "@NODE@.site-a.example.org:8201": mesh_address,
            "$node.site-a.example.org:8201": mesh_address,
            "mesh.site-b.example.org:8201": mesh.nodes[0].mesh.removeprefix("https://"),
            "mesh.example.org": mesh.federation,
            "…": hashlib.sha256(TOKENS["operator"].encode()).hexdigest(),
            '"http://vllm:8000/v1"': f'"{server.url}", upstreamModel: "{NAME}"',
            "join -": f"join - --server {server.url}",
            "meshnode federation": f"{PROGRAM} federation",
        }
        for volume in ("state", "configuration", "template"):
            (self.folder / volume).mkdir(parents=True)

    def localized(self, text):
        for old, new in self.replacements.items():
            text = text.replace(old, new)
        return text

    @contextlib.contextmanager
    def running(self):
        settings, workload, *_ = yaml.safe_load_all((ROOT / "deploy/kubernetes/meshnode.yaml").read_text())
        (self.folder / "template/node.json5").write_text(self.localized(settings["data"]["node.json5"]))
        spec = workload["spec"]["template"]["spec"]
        command = [self.localized(word) for word in spec["initContainers"][0]["command"]]
        subprocess.run(command, env=os.environ | {"POD": self.folder.name}, check=True, timeout=SECONDS)
        configuration = self.folder / self.localized(spec["containers"][0]["args"][-1])
        trust = ssl.create_default_context(cafile=self.folder / "state/node/ca.pem")
        with serving(configuration) as (_, log), httpx.Client(verify=trust, timeout=SECONDS) as self.client:
            try:
                wait_for("the pod is ready", lambda: self.request("GET", "/readyz").is_success, SECONDS)
                yield
            finally:
                print(log.read_text())

    def request(self, method, path, **options):
        """Checks the certificate for the API's name, as an ingress does."""
        url = f"https://127.0.0.1:{self.port}{path}"
        return self.client.request(method, url, extensions={"sni_hostname": API_NAME}, **options)


def test_the_pods_of_the_manifest_are_replicas(tmp_path, server):
    with Mesh(write_topology("fragile.json5", tmp_path), tmp_path) as mesh:
        for secret in ("invitation", "site"):
            (tmp_path / secret).mkdir()
        write_secret(tmp_path / "site/secret")
        (tmp_path / "site/secret").chmod(0o644)
        first, second = (Pod(tmp_path, number, mesh, server) for number in range(2))
        (tmp_path / "invitation/a1").write_text(invite(mesh, "site-a"))

        with first.running():
            made = first.request("POST", "/mesh/users", json={"name": "alice", "key": True}, headers=OPERATOR)
            alice = bearer(made.json()["key"])
            (tmp_path / "invitation/a2").write_text(invite(mesh, "site-a", "--add-nodes"))
            with second.running():
                assert second.request("GET", "/v1/models", headers=alice).status_code == 200

        (tmp_path / "invitation/a2").unlink()
        with second.running():
            question = {"model": "llama-8b", "messages": [{"role": "user", "content": "Hello."}]}
            answer = second.request("POST", "/v1/chat/completions", json=question, headers=alice)
            assert answer.status_code == 200, answer.text


def test_a_public_node_needs_no_models(tmp_path, server):
    with Replicas(tmp_path, 0) as site:
        inner = site.add_replica(siteSecretFile=None, models=[entry(server)])
        public, other = (site.add_replica() for _ in range(2))
        made = public.client.post("/mesh/users", json={"name": "alice", "key": True}, headers=OPERATOR)
        alice = bearer(made.json()["key"])
        for node in (public, other):
            wait_for("it serves the model", lambda node=node: node.ask(headers=alice).is_success, SECONDS)
            assert "replica" not in node.command("status").stdout
        assert inner.ask(headers=alice).status_code == 401

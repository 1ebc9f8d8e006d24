"""Servers and gateways behind real nginx, which demands a client certificate."""

import contextlib
import datetime
import shutil
import socket
import ssl
import subprocess

import pytest

from testkit.certificates import DAY, Authority
from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import run
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.first_gateway import CLUSTER, FRAMEWORK, MODEL, PREFIX, FirstGateway

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
pytestmark = pytest.mark.skipif(NGINX is None, reason="there is no nginx")


class Facility(contextlib.ExitStack):
    """nginx before a server and a FIRST gateway. It tells them whose certificate it has seen."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.authority = Authority("facility", folder / "facility")
        self.files = {"certificateFile": str(folder / "client.pem"), "keyFile": str(folder / "client.key")}
        self.server = self.enter_context(contextlib.closing(StandIn()))
        self.server.script = lambda handler, _: handler.answer(200, completion(subject=handler.headers["X-Subject"]))
        self.gateway = self.enter_context(contextlib.closing(FirstGateway()))
        self.port = free_port()
        self.start_nginx()

    def start_nginx(self):
        identity = self.authority.issue("facility", "nginx", identities=[])
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        path = self.folder / "nginx.conf"
        path.write_text(f"""
            daemon off; master_process off; user root; pid {self.folder}/nginx.pid; events {{}}
            http {{
                access_log off; {"".join(f"{kind}_temp_path {self.folder};" for kind in kinds)}
                server {{
                    listen 127.0.0.1:{self.port} ssl;
                    ssl_certificate {identity.certificate_file}; ssl_certificate_key {identity.key_file};
                    ssl_client_certificate {self.authority.file}; ssl_verify_client on;
                    proxy_set_header X-Subject $ssl_client_s_dn;
                    location {PREFIX} {{ proxy_pass {self.gateway.origin}; }}
                    location / {{ proxy_pass {self.server.url.removesuffix("/v1")}; }}
                }}
            }}""")
        nginx = self.enter_context(subprocess.Popen([NGINX, "-e", "stderr", "-c", path]))
        self.callback(nginx.kill)
        wait_for("nginx listens", lambda: socket.create_connection(("127.0.0.1", self.port)).close() or True, SECONDS)

    def issue(self, name, authority=None, **times):
        """Writes the files one after the other, as a renewal does."""
        identity = (authority or self.authority).issue("client", name, identities=[], **times)
        identity.certificate_file.rename(self.files["certificateFile"])
        identity.key_file.rename(self.files["keyFile"])

    def entry(self, kind="openai", has_certificate=True):
        url = f"https://127.0.0.1:{self.port}"
        backend = {"url": f"{url}/v1", "upstreamModel": NAME}
        if kind == "first":
            token = self.folder / "token"
            token.write_text("a-token")
            token.chmod(0o600)
            backend = {"url": url + PREFIX, "cluster": CLUSTER, "framework": FRAMEWORK, "upstreamModel": MODEL}
            backend["tokenFile"] = str(token)
        certificate = {"clientCertificate": self.files} if has_certificate else {}
        return {"id": "m", "backend": {"kind": kind, "caFile": str(self.authority.file), **backend, **certificate}}


@pytest.fixture
def facility(tmp_path):
    with Facility(tmp_path) as running:
        yield running


def subject(node):
    return node.chat(TOKENS["user"]).raise_for_status().json()["subject"]


def doctor(node):
    return "\n".join(line for line in run("doctor", "--config", node.path).stdout.splitlines() if "backend" in line)


def test_a_new_certificate_is_used_without_a_restart(facility, tmp_path):
    facility.issue("old")
    with lone_node(tmp_path, models=[facility.entry()]) as node:
        node.await_state("running")
        assert subject(node) == "CN=client/old"
        facility.authority.issue("client", "half").certificate_file.rename(facility.files["certificateFile"])
        wait_for("half a renewal is noticed", lambda: "is not used yet" in node.log, SECONDS)
        assert subject(node) == "CN=client/old"
        facility.issue("new")
        wait_for("the new one is presented", lambda: subject(node) == "CN=client/new", SECONDS)
        assert "is valid until" in doctor(node) and "FAIL" not in doctor(node)


def test_a_gateway_gets_the_certificate_too(facility, tmp_path):
    facility.issue("site")
    with lone_node(tmp_path, models=[facility.entry("first")]) as node:
        node.await_state("running")
        assert node.chat(TOKENS["user"]).status_code == 200
        assert {request["headers"]["X-Subject"] for request in facility.gateway.requests} == {"CN=client/site"}


@pytest.mark.parametrize("kind", ["openai", "first"])
def test_a_missing_certificate_is_named(facility, tmp_path, kind):
    with lone_node(tmp_path, models=[facility.entry(kind, has_certificate=False)]) as node:
        node.await_state("failed")
        assert "demands a client certificate" in node.chat(TOKENS["user"], headers={"Mesh-Deadline": "1"}).text
        assert "demands a client certificate" in doctor(node)


def test_an_expired_certificate_is_named_and_its_renewal_brings_the_model_back(facility, tmp_path):
    facility.issue("old", begins_in=-2 * DAY, ends_in=-datetime.timedelta(hours=1))
    with lone_node(tmp_path, models=[facility.entry()]) as node:
        node.await_state("failed")
        assert f"{facility.files['certificateFile']} expired at" in doctor(node)
        facility.issue("new")
        node.await_state("running")
        assert subject(node) == "CN=client/new"


def test_a_certificate_of_another_authority_is_named(facility, tmp_path):
    facility.issue("stranger", Authority("elsewhere", tmp_path / "elsewhere"))
    with lone_node(tmp_path, models=[facility.entry()]) as node:
        node.await_state("failed")
        assert "rejects this site's client certificate" in doctor(node)


def test_a_server_that_refuses_in_the_handshake_is_understood_too(facility, tmp_path):
    identity = facility.authority.issue("facility", "python", identities=[])
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=facility.authority.file)
    context.load_cert_chain(identity.certificate_file, identity.key_file)
    context.verify_mode = ssl.CERT_REQUIRED
    with contextlib.closing(StandIn()) as server:
        server.server.get_request = lambda: accept_lazily(server.server.socket, context)
        facility.port = server.server.server_address[1]
        with lone_node(tmp_path, models=[facility.entry(has_certificate=False)]) as node:
            assert "demands a client certificate" in doctor(node)


def accept_lazily(listener, context):
    connection, address = listener.accept()
    return context.wrap_socket(connection, server_side=True, do_handshake_on_connect=False), address


def test_check_names_a_file_that_cannot_be_used(facility, tmp_path):
    facility.issue("site")
    key = tmp_path / "client.key"
    with lone_node(tmp_path, models=[facility.entry()]) as node:
        key.chmod(0o644)
        assert str(key) in run("check", node.path).stderr
        locked = subprocess.check_output(["openssl", "pkey", "-in", key, "-aes256", "-passout", "pass:words"])
        key.chmod(0o600)
        key.write_bytes(locked)
        assert "has a passphrase" in run("check", node.path).stderr
        key.unlink()
        assert "clientCertificate.keyFile" in run("check", node.path).stderr
        assert str(key) in doctor(node)
        plain = facility.entry()
        plain["backend"]["url"] = facility.server.url
        assert "clientCertificate: is set with an http:// url" in node.configure(models=[plain]).stderr

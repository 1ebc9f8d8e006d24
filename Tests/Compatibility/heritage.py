"""The nodes of the federation `heritage`, in which a release writes the state that the tests open."""

import contextlib
import datetime
import hashlib
import json
import pathlib
import shutil
import sys
import tarfile
from collections.abc import Iterator

import httpx
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from federations import Member

from testkit.clients.chat import chat_body
from testkit.inference.stub import CHAT_MODEL, MEDIA_MODEL
from testkit.rigs.harness import PROGRAM, ROOT, run

SECONDS = 120
TEN_YEARS_DAYS = 3650
ROLES = {"olga": "operator", "vera": "viewer", **dict.fromkeys(["alice", "bob", "carol", "dave", "mallory"], "user")}
TOKEN_HOLDERS = [
    {"name": user, "role": role, "sha256": hashlib.sha256(f"heritage-token-of-{user}".encode()).hexdigest()}
    for user, role in ROLES.items()]
# These addresses are part of the stored data, so a restored node dials them. No test listens below port 12000.
MESH_ADDRESSES = {"site-a": "127.0.0.1:11401", "site-b": "127.0.0.1:11402", "delta": "127.0.0.1:11404",
                  "r1": "127.0.0.1:11405", "r2": "127.0.0.1:11406"}
ISSUER_PORT = 11403
# Batches and backups store absolute paths, so this folder has one name on every machine.
SITE_FILES = pathlib.Path("/tmp/heritage")
#: A model that a start command has loaded, and that its server still has when the state is opened.
STARTED_MODEL = "started"
#: A model that has no entry of its own. Its server is away when the state is opened.
DISCOVERED_MODEL = MEDIA_MODEL


class Node(Member):
    """A node with the tokens of `ROLES`. A user is a name of those, or a whole token."""

    def call(self, user: str, method: str, path: str, headers: dict | None = None, **body: object) -> httpx.Response:
        token = f"heritage-token-of-{user}" if user in ROLES else user
        headers = {"Authorization": f"Bearer {token}", **(headers or {})}
        return self.client.request(method, path, headers=headers, **body)

    def get(self, path: str, role: str = "olga") -> httpx.Response:
        return self.call(role, "GET", path)

    def ask(self, user: str, path: str, **body: object) -> dict:
        """GET, or POST if there is a body."""
        answer = self.call(user, "POST" if body else "GET", path, **body)
        assert answer.is_success, f"{path}: {answer.status_code} {answer.text}"
        return answer.json()

    def infer(self, user: str, model: str, **fields: object) -> httpx.Response:
        return self.call(user, "POST", "/v1/chat/completions", json=question(model, **fields))

    def offer(self, model: str) -> dict:
        models = self.ask("olga", "/mesh/catalog")["models"]
        return next(entry["sites"][0] for entry in models if entry["id"] == model)

    def own_state(self, model: str) -> str:
        """The model's state at this replica."""
        [entry] = [entry for entry in self.ask("olga", "/mesh/catalog")["models"] if entry["id"] == model]
        name = json.loads(self.configuration.read_text())["node"]
        return next(offer["state"] for offer in entry["sites"] if offer["node"] == name)

    def plan(self, model: str) -> dict:
        return next(plan for plan in self.ask("olga", "/mesh/jobs")["models"] if plan["id"] == model)

    def request_id(self, user: str, model: str, **fields: object) -> str:
        return self.infer(user, model, **fields).raise_for_status().headers["x-request-id"]

    def command(self, user: str, *arguments: object) -> str:
        return command(*arguments, "--node", self.client.base_url, token=f"heritage-token-of-{user}")

    def configure(self, **fields: object) -> None:
        self.configuration.write_text(json.dumps(json.loads(self.configuration.read_text()) | fields, indent=2))


def command(*arguments: object, token: str | None = None) -> str:
    done = run(*arguments, token=token, environment={"MESHNODE_PASSPHRASE": "the passphrase of heritage"})
    assert done.returncode == 0, done
    return done.stdout.strip()


def extend_certificate(folder: pathlib.Path, federation: str) -> None:
    """A node's certificate lasts a week. Signs the same one for ten years, with the federation's issuer."""
    leaf, *chain = x509.load_pem_x509_certificates((folder / "node.pem").read_bytes())
    begin = leaf.not_valid_before_utc
    builder = x509.CertificateBuilder(
        leaf.issuer, leaf.subject, leaf.public_key(), x509.random_serial_number(), begin.replace(tzinfo=None),
        begin.replace(tzinfo=None) + datetime.timedelta(days=TEN_YEARS_DAYS), list(leaf.extensions))
    key = serialization.load_pem_private_key(pathlib.Path(federation, "issuer.key").read_bytes(), None)
    certificates = [builder.sign(key, hashes.SHA256()), *chain]
    (folder / "node.pem").write_bytes(b"".join(one.public_bytes(serialization.Encoding.PEM) for one in certificates))


def backend(server: str, upstream: str = CHAT_MODEL) -> dict:
    return {"kind": "openai", "url": f"http://{server}/v1", "upstreamModel": upstream}


def question(model: str, text: str = "Hello.", **fields: object) -> dict:
    return chat_body(model, text, max_tokens=8) | fields


@contextlib.contextmanager
def site_files() -> Iterator[pathlib.Path]:
    if SITE_FILES.exists():
        sys.exit(f"{SITE_FILES} exists: remove it, unless another run is using it")
    SITE_FILES.mkdir()
    try:
        yield SITE_FILES
    finally:
        shutil.rmtree(SITE_FILES)


def write_archive(target: pathlib.Path, top: str, names: list[str | pathlib.Path]) -> None:
    """Packs files and folders of the current directory into the folder `top`. No file may name a local path."""
    local_paths = (pathlib.Path.cwd(), ROOT, PROGRAM, pathlib.Path(sys.executable))

    def checked(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        path = pathlib.Path(entry.name).relative_to(top)
        for local in local_paths:
            assert entry.isdir() or bytes(local) not in path.read_bytes(), f"{path} contains the local path {local}"
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        return entry

    with tarfile.open(target, "w:gz") as archive:
        for name in names:
            archive.add(name, f"{top}/{name}", filter=checked)

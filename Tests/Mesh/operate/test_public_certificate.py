"""The two ways of docs/serve/lab.md to a public certificate. A root of the tests stands for a public one."""

import json
import re
import shutil
import ssl
import subprocess

import httpx
import pytest

from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import chunk
from testkit.manual.pages import PAGES
from testkit.processes import wait_for
from testkit.rigs.lab import PORT, SECONDS, Lab, question, stand_in_ollama

NAME = "llm.example.org"
PAGE = PAGES["docs/serve/lab.md"]
NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")


@pytest.fixture
def lab(tmp_path):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol") as lab.ollama:
        lab.workstation.run("share", "--systemd")
        subprocess.run(
            [
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "rsa:2048",
                "-nodes",
                "-subj",
                f"/CN={NAME}",
                "-addext",
                f"subjectAltName=DNS:{NAME}",
                "-out",
                "fullchain.pem",
                "-keyout",
                "privkey.pem",
            ],
            cwd=lab.workstation.shared,
            check=True,
            capture_output=True,
        )
        lab.public_root = lab.workstation.shared / "fullchain.pem"
        lab.aliases.append(NAME)
        lab.write_hosts()
        yield lab


def apply_settings(lab, marker):
    """Puts the manual's lines in place of those with the same keys."""
    path = lab.workstation.shared / "node.json5"
    for line in PAGE.example(marker).text.splitlines():
        setting = rf"^  {line.partition(':')[0]}: (.*,|{{(\n    .*)+\n  }},)\n"
        path.write_text(re.sub(setting, "", path.read_text(), flags=re.MULTILINE))
        lab.workstation.add_setting(line.removesuffix(","))


def test_a_certificate_in_files(lab):
    apply_settings(lab, "certificateFile")
    assert f"https://{NAME}:{PORT}" in lab.workstation.start("share")
    key = lab.workstation.run("users", "add", "alice", "--key", MESHNODE_CA=str(lab.public_root))
    lab.await_answer(key, "smol", name=NAME, root=lab.public_root)
    assert lab.ask("/page/site", name=NAME, root=lab.public_root).json().get("certificate") is None


def start_nginx(lab):
    block = PAGE.example("proxy_pass").text.replace(f"/etc/letsencrypt/live/{NAME}", str(lab.workstation.shared))
    folders = "".join(
        f"{kind}_temp_path {lab.folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    path = lab.folder / "nginx.conf"
    path.write_text(
        f"daemon off; master_process off; user root; pid {lab.folder}/nginx.pid; events {{}}\n"
        f"http {{ access_log off; {folders}\n{block}}}"
    )
    nginx = subprocess.Popen([*lab.workstation.prefix(), NGINX, "-e", "stderr", "-c", path])
    lab.callback(nginx.wait)
    lab.callback(nginx.kill)


@pytest.mark.skipif(NGINX is None, reason="there is no nginx")
def test_behind_nginx(lab):
    def script(handler, _):
        def events():
            yield chunk("One")
            lab.ollama.released.wait()
            yield from ({"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}, "[DONE]")

        handler.events(events())

    apply_settings(lab, "trustedProxies")
    lab.workstation.start("share")
    start_nginx(lab)
    added = lab.workstation.attempt("users", "add", "alice")
    assert added.stdout.startswith(f"https://{NAME}/") and "SHA-256" not in added.stderr
    with (
        lab.laptop.host.entered(),
        httpx.Client(
            base_url=f"https://{lab.workstation.host.address}",
            headers={"Host": NAME},
            timeout=SECONDS,
            verify=ssl.create_default_context(cafile=lab.public_root),
            event_hooks={"request": [lambda request: request.extensions.update(sni_hostname=NAME)]},
        ) as client,
    ):
        assert wait_for("nginx answers", lambda: client.get("/page/site").json(), SECONDS).get("certificate") is None
        login = client.post("/page/link", json={"secret": added.stdout.strip().partition("#link=")[2]}).json()["token"]
        made = client.post("/v1/keys", headers=bearer(login), json={"name": "k", "networks": [lab.laptop.host.address]})
        client.headers.update(bearer(key := made.json()["key"]))
        lab.await_answer(key, "smol")
        assert "BEGIN CERTIFICATE" not in client.get("/page/setup?model=smol").text

        line = json.dumps(
            {
                "custom_id": "1",
                "method": "POST",
                "url": "/v1/chat/completions",
                "body": question("smol", user="x" * 2_000_000),
            }
        )
        client.post("/v1/files", files={"file": ("in.jsonl", line)}, data={"purpose": "batch"}).raise_for_status()
        lab.ollama.script = script
        with client.stream("POST", "/v1/chat/completions", json=question("smol", stream=True)) as stream:
            lines = stream.iter_lines()
            assert "One" in next(lines)
            lab.ollama.released.set()
            assert "[DONE]" in "".join(lines)

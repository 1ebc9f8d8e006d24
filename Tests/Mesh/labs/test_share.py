"""`meshnode share` at a workstation, seen from a colleague's laptop. Tests/Servers/test_share.py has real Ollama."""

import datetime
import ipaddress
import json
import re
import socket
import ssl
import stat
import subprocess

import httpx
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from testkit.clients.browser import PROGRAM as CHROMIUM
from testkit.clients.chat import bearer
from testkit.manual import lab_story
from testkit.processes import wait_for
from testkit.rigs.lab import PORT, SECONDS, URL, WORKSTATION, Lab, question, stand_in_ollama
from testkit.rigs.sites import Clock

DAY = 86_400


def warnings(output):
    """Without those of `doctor` about the machine's clock and limits."""
    return [line for line in output.splitlines() if re.match(r"warn(?! +(clock|limits) )", line)]


@pytest.fixture
def bare_lab(tmp_path):
    with Lab(tmp_path) as lab:
        yield lab


@pytest.fixture
def lab(bare_lab):
    with stand_in_ollama(bare_lab, "smol") as bare_lab.ollama:
        yield bare_lab


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """For tests that leave it as it is."""
    with Lab(tmp_path_factory.mktemp("lab")) as lab, stand_in_ollama(lab, "smol"):
        lab.output = lab.workstation.start("share")
        lab.key = lab.workstation.run("users", "add", "alice", "--key")
        lab.await_answer(lab.key, "smol")
        yield lab


@pytest.mark.long
@pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium")
@pytest.mark.timeout(300)
def test_from_two_commands_to_a_federation(lab):
    lab_story.tell(lab, "smol", lambda name: lab.ollama.cards.append({"id": f"{name}:latest"}))


def test_it_names_its_private_files_and_prints_no_secret(shared):
    folder = shared.workstation.shared
    assert str(folder / "root.passphrase") in shared.output
    for name in ("root.passphrase", "operator.token", "api-root.key", "federation/root.key"):
        assert stat.S_IMODE((folder / name).stat().st_mode) == 0o600
        assert (folder / name).read_text().strip() not in shared.workstation.log.read_text()
    root_key, passphrase = (folder / "federation/root.key").read_bytes(), (folder / "root.passphrase").read_bytes()
    assert b"ENCRYPTED" in root_key and serialization.load_pem_private_key(root_key, passphrase.strip())


def test_nobody_gets_in_without_a_key(shared):
    assert shared.ask("/v1/chat/completions", json=question("smol")).status_code == 401
    with shared.workstation.host.entered():
        assert httpx.get(f"http://127.0.0.1:{PORT}/v1/models").status_code == 401


@pytest.mark.parametrize(
    "command",
    [
        "status",
        "models",
        "check",
        "doctor",
        "audit verify",
        "usage",
        "backup copy",
        "federation rollover status",
        "federation members",
    ],
)
def test_other_commands_find_the_node(shared, command):
    result = shared.workstation.attempt(*command.split())
    assert (result.returncode, warnings(result.stdout + result.stderr)) == (0, [])


def test_share_twice(shared):
    before = (shared.workstation.shared / "node.json5").read_bytes()
    again = shared.workstation.attempt("share")
    assert again.returncode == 1 and f"shared already, at {URL}" in again.stderr
    other = shared.workstation.attempt("share", "--server", "http://127.0.0.1:8000")
    assert other.returncode == 2 and "change models in" in other.stderr
    assert (shared.workstation.shared / "node.json5").read_bytes() == before


def test_without_a_server_it_starts_and_points_to_add(bare_lab):
    output = bare_lab.workstation.start("share")
    assert "11434" in output and "add URL --key-file FILE" in output
    assert "--queue" not in output and "ssh" not in output
    assert bare_lab.models(bare_lab.workstation.run("users", "add", "alice", "--key")) == []


def test_a_port_in_use(lab):
    with lab.workstation.host.entered(), socket.create_server(("0.0.0.0", PORT)):
        result = lab.workstation.attempt("share", "--listen-api", f"0.0.0.0:{PORT}")
        assert result.returncode == 1 and f":{PORT}" in result.stderr and "--listen-api" in result.stderr
        assert not lab.workstation.shared.exists()
        assert f"https://{WORKSTATION}:{PORT + 1}" in lab.workstation.start("share")
        assert f":{PORT + 1}/" in lab.workstation.run("users", "add", "alice")


def test_on_loopback_there_is_no_tls(lab):
    assert "the page is at http://127.0.0.1:9000" in lab.workstation.start("share", "--listen-api", "127.0.0.1:9000")
    assert lab.workstation.run("users", "add", "alice").startswith("http://127.0.0.1:9000/")


def test_one_address_of_the_machine(lab):
    address = lab.workstation.host.address
    lab.workstation.start("share", "--listen-api", f"{address}:{PORT}")
    lab.await_answer(lab.workstation.run("users", "add", "alice", "--key"), "smol", name=address)


def test_systemd_gets_a_unit_that_serves(lab):
    output = lab.workstation.run("share", "--systemd")
    [unit] = lab.workstation.shared.glob("*.service")
    assert str(unit) in output and URL in output
    lab.workstation.start(*re.search(r'^ExecStart="[^"]+" (\w+) (--config) "(.*)"', unit.read_text(), re.M).groups())
    lab.await_answer(lab.workstation.run("users", "add", "alice", "--key"), "smol")


@pytest.mark.parametrize("lost", ["node.json5", "node.json5 federation/federation.json node.pem"])
def test_an_interrupted_setup_is_completed(lab, lost):
    lab.workstation.run("share", "--systemd")
    for name in lost.split():
        (lab.workstation.shared / name).unlink()
    lab.workstation.start("share")
    lab.await_answer(lab.workstation.run("users", "add", "alice", "--key"), "smol")


def test_reload_prints_the_outcome(lab):
    workstation = lab.workstation
    workstation.start("share")
    assert workstation.run("reload") == "nothing has changed"
    workstation.add_setting('page: { title: "Ours" }, loops: 1')
    assert {"applied: page.title", "not applied, needs a restart: loops"} <= set(workstation.run("reload").splitlines())
    workstation.add_setting("oops: [")
    result = workstation.attempt("reload")
    assert result.returncode == 2 and "node.json5:" in result.stderr and "not reloaded" in result.stderr
    assert lab.ask("/page/site").json()["title"] == "Ours"


# Certificates


def forged(lab, name):
    """What `openssl verify` says of a certificate for `name` that the root's own key has signed."""
    folder = lab.workstation.shared
    root = x509.load_pem_x509_certificate((folder / "api-root.pem").read_bytes())
    key = serialization.load_pem_private_key((folder / "api-root.key").read_bytes(), None)
    now = datetime.datetime.now(datetime.timezone.utc)
    leaf = (
        x509.CertificateBuilder()
        .issuer_name(root.subject)
        .public_key(key.public_key())
        .serial_number(1)
        .subject_name(x509.Name.from_rfc4514_string("CN=a test"))
        .not_valid_before(now - datetime.timedelta(1))
        .not_valid_after(now + datetime.timedelta(1))
        .add_extension(x509.SubjectAlternativeName([name]), False)
        .sign(key, hashes.SHA256())
    )
    return subprocess.run(
        ["openssl", "verify", "-CAfile", folder / "api-root.pem"],
        text=True,
        input=leaf.public_bytes(serialization.Encoding.PEM).decode(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ).stdout


@pytest.mark.parametrize(
    "name",
    [
        x509.DNSName("bank.example"),
        x509.DNSName("lab.example"),
        x509.DNSName(f"www.{WORKSTATION}"),
        x509.DNSName("bank.gpu1"),
        x509.DNSName("localhost"),
        x509.IPAddress(ipaddress.ip_address("127.0.0.1")),
        x509.IPAddress(ipaddress.ip_address("2001:db8::1")),
        x509.RFC822Name("alice@lab.example"),
    ],
    ids=lambda n: str(n.value),
)
def test_the_root_vouches_for_no_other_name(shared, name):
    assert "OK" in forged(shared, x509.DNSName(WORKSTATION))
    assert "subtree violation" in forged(shared, name)


def test_the_page_has_the_root_that_users_add_names(shared):
    root = x509.load_pem_x509_certificate(shared.ask("/page/certificate").content)
    fingerprint = root.fingerprint(hashes.SHA256()).hex()
    assert shared.ask("/page/site").json()["certificate"]["sha256"] == fingerprint
    assert fingerprint in shared.workstation.attempt("users", "link", "alice").stderr


def test_the_lines_for_curl_bring_the_root(shared):
    setup = shared.ask("/page/setup?model=smol", shared.key).json()
    [step] = next(client for client in setup["clients"] if client["name"] == "curl")["steps"]
    result = shared.laptop.execute("sh", "-ec", step["code"].replace(setup["keyPlaceholder"], shared.key))
    assert json.loads(result.stdout)["choices"], result.stderr


@pytest.mark.parametrize("variable", ["MESHNODE_TOKEN", "MESHNODE_KEY"])
def test_setup_with_a_key_alone(shared, variable):
    arguments = ["setup", "openai", "--model", "smol", "--node", URL]
    assert "MESHNODE_CA" in shared.laptop.attempt(*arguments, **{variable: shared.key}).stderr
    shared.laptop.run(*arguments, MESHNODE_CA=str(shared.workstation.shared / "api-root.pem"), **{variable: shared.key})
    assert shared.key in (shared.laptop.home / ".config/meshnode/clients.env").read_text()


def test_plain_http_from_the_network(shared):
    url, host = f"http://{shared.workstation.host.address}:{PORT}", {"Host": f"{WORKSTATION}:{PORT}"}
    with shared.laptop.host.entered():
        program = httpx.post(
            f"{url}/v1/chat/completions", headers=host | bearer(shared.key), json=question("x" * 99_999)
        )
        browser = httpx.get(f"{url}/page", headers=host | {"Accept": "text/html"})
    assert program.status_code == 400 and URL in program.json()["error"]["message"]
    assert (browser.status_code, browser.headers["location"]) == (307, f"{URL}/page")


def test_a_new_name_leaves_the_old_one_working(lab):
    workstation = lab.workstation
    workstation.start("share")
    key = workstation.run("users", "add", "alice", "--key")
    old_root = lab.folder / "old.pem"
    old_root.write_bytes(lab.ask("/page/certificate").content)
    lab.move_workstation()
    for name in ("llm.lab.example", workstation.host.address):
        with pytest.raises(httpx.ConnectError, match="CERTIFICATE_VERIFY_FAILED"):
            lab.ask("/healthz", name=name)
        workstation.run("hostname", name.upper())
        assert workstation.run("users", "link", "alice").startswith(f"https://{name}:{PORT}/")
        new_root = lab.folder / "new.pem"
        new_root.write_bytes(lab.ask("/page/certificate", name=name).content)
        lab.await_answer(key, "smol", name=name, root=new_root)
        lab.await_answer(key, "smol", root=old_root)
    assert "nothing has changed" in workstation.run("hostname", workstation.host.address)
    assert workstation.attempt("hostname", "a name,permitted;DNS:com").returncode == 2


def test_the_certificate_outlasts_a_restart_and_renews_itself(lab):
    def presented():
        with lab.laptop.host.entered():
            text = ssl.get_server_certificate((lab.workstation.host.address, PORT))
        return x509.load_pem_x509_certificate(text.encode())

    clock = Clock(lab.folder)
    lab.workstation.environment |= clock.environment
    lab.workstation.start("share")
    first = presented()
    lab.workstation.stop()
    lab.workstation.start("share")
    assert presented() == first
    clock.set(200 * DAY)
    wait_for("a later one", lambda: presented().not_valid_after_utc > first.not_valid_after_utc, SECONDS)


def test_an_authority_that_presents_its_node_certificate_gets_a_new_name(lab):
    workstation, folder = lab.workstation, lab.workstation.home / "lab"
    workstation.run(
        "federation",
        "create",
        "ours",
        "--site",
        "lab",
        "--listen-api",
        f"0.0.0.0:{PORT}",
        "--advertise-api",
        URL,
        MESHNODE_PASSPHRASE="a passphrase of the tests",
    )
    assert warnings(workstation.run("doctor", "--config", folder / "node.json5")) == []
    (folder / "node.json5").write_text((folder / "node.json5").read_text().replace(WORKSTATION, "gpu1"))
    assert "meshnode federation renew" in workstation.attempt("doctor", "--config", folder / "node.json5").stdout
    workstation.start("serve", "--config", folder / "node.json5")
    workstation.run(
        "federation",
        "renew",
        "--node",
        URL,
        "--token-file",
        folder / "operator.token",
        MESHNODE_CA=str(folder / "ca.pem"),
    )
    wait_for("the commands trust it", lambda: workstation.attempt("status").returncode == 0, SECONDS)
    lab.await_answer(workstation.run("users", "add", "alice", "--key"), "smol", name="gpu1", root=folder / "ca.pem")


def test_a_wrong_name_is_told_its_cure(tmp_path):
    with Lab(tmp_path) as lab:
        lab.workstation.start("share")
        added = lab.workstation.attempt("users", "add", "alice", "--key")
        root = str(lab.workstation.shared / "api-root.pem")
        command, _, fingerprint = added.stderr.splitlines()[0].partition("(")[2].partition(" FILE) is ")
        assert fingerprint in lab.laptop.execute(*command.split(), root).stdout.replace(":", "").lower()
        lab.aliases.append("other.example")
        lab.write_hosts()
        variables = {"MESHNODE_CA": root, "MESHNODE_KEY": added.stdout.strip()}
        for name, cure in [("other.example", "meshnode hostname NAME"), ("localhost", "or http://")]:
            assert cure in lab.workstation.attempt("models", "--node", f"https://{name}:{PORT}", **variables).stderr
        assert "meshnode hostname NAME" in lab.ask("/page/certificate", headers={"Host": "other.example"}).text

"""`meshnode add URL`, and `meshnode add NAME --member`."""

import contextlib
import json
import shlex
import signal
import socket
import ssl
import subprocess

import pytest

from testkit.certificates import Authority
from testkit.clients.chat import bearer
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.job_sites import Federation
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS, write_configuration
from testkit.rigs.sudden_end import killed_at
from testkit.stand_ins import first_gateway
from testkit.stand_ins.connect_proxy import ConnectProxy
from testkit.stand_ins.hosted_service import KEY, HostedService

ME = TOKENS["operator"]
# An address for documentation (RFC 5737). Only the test's proxy knows it.
REMOTE = "192.0.2.7"


@pytest.fixture
def node(tmp_path):
    with lone_node(tmp_path, models=[]) as node:
        yield node


@pytest.fixture
def file(tmp_path):
    return write_configuration(tmp_path, Authority("tests", tmp_path / "ca").issue("other", "o1"), "tests")


@pytest.fixture
def start():
    with contextlib.ExitStack() as stack:
        yield lambda *arguments: stack.enter_context(contextlib.closing(HostedService(*arguments)))


@pytest.fixture
def key(tmp_path):
    path = tmp_path / "llm.env"
    path.write_bytes(f'\ufeff# ours\r\nexport LLM_API_KEY="{KEY}"\r\n'.encode())
    path.chmod(0o644)
    return path


def add(file, *arguments, **options):
    result = run("add", *arguments, "--config", file, **options)
    assert result.returncode == 0, result.stderr
    assert KEY not in result.stdout + result.stderr + file.read_text()
    return result.stdout + result.stderr


def refusal(file, *arguments, **options):
    before = file.read_bytes()
    result = run("add", *arguments, "--config", file, **options)
    assert result.returncode != 0 and file.read_bytes() == before
    assert KEY not in result.stderr and "\x1b" not in result.stderr
    return result.stderr


def await_answer(node, name):
    wait_for(f"{name} answers", lambda: node.ask(name=name, headers=bearer(ME)).is_success, SECONDS)


def proposals(output):
    return [shlex.split(line)[2:-2] for line in output.splitlines() if " --member " in line]


def test_any_path_in_any_form(node, start, key):
    forms = [
        ("/v1/inference", "http://{}/v1/inference/"),
        ("/v1beta/openai", "http://{}/v1beta/openai/chat/completions"),
        ("/openai/v1", "http://{}/openai/v1/models"),
        ("/api", "http://{}"),
        ("", "{}"),
    ]
    for number, (path, form) in enumerate(forms):
        service = start(path, (f"m{number}",))
        assert f'url: "{service.url}"' in add(node.path, form.format(f"127.0.0.1:{service.port}"), "--key-file", key)
        await_answer(node, f"m{number}")
        assert service.count("POST") == 1


def test_the_same_twice_and_a_new_key(node, start, key):
    service = start()
    service.required = {"api-key": KEY, "X-Team": "a: b"}
    arguments = [service.url, "--key-header", "api-key", "--header", "X-Team: a: b", "--key-file"]
    add(node.path, *arguments, key, "--dry-run")
    assert not (node.path.parent / "added-keys").exists()
    add(node.path, *arguments, key)
    written = node.path.read_text()
    assert "nothing has changed" in add(node.path, *arguments, key)
    service.required["api-key"] = "another-key"
    command = [PROGRAM, "add", *arguments, "-", "--config", node.path]
    subprocess.run(command, input=b"another-key\n", check=True, timeout=SECONDS)
    [stored] = (node.path.parent / "added-keys").iterdir()
    assert stored.stat().st_mode & 0o777 == 0o600 and node.path.read_text() == written
    await_answer(node, "chat")
    assert run("remove", service.url, "--config", node.path).returncode == 0 and not stored.exists()


def test_one_model_of_a_service_without_a_list(node, start, key):
    service = start()
    service.listing = "none"
    assert "--model NAME" in refusal(node.path, service.url, "--key-file", key)
    assert "no such model" in refusal(node.path, service.url, "--key-file", key, "--model", "chta")
    add(node.path, service.url, "--key-file", key, "--model", "chat", "--name", "mine")
    await_answer(node, "mine")


def test_an_entry_that_comes_first_is_named(file, start, key):
    service = start()
    add(file, service.url, "--key-file", key, "--offer", "site")
    assert "comes first" in add(file, service.url, "--key-file", key, "--model", "ch*")


def test_bad_input(file, start, key):
    service = start()
    for arguments, words in [
        ([service.url], "requires a key"),
        ([f"127.0.0.1:{free_port()}"], "cannot reach"),
        ([f"{service.url}/else"], "no list of models"),
        ([json.loads(file.read_text())["listen"]["api"]], "this node itself"),
        ([service.url.replace("//", f"//me:{KEY}@")], "--key-file"),
        ([f"{service.url}?key={KEY}#part"], "--key-file"),
        ([service.url, "--key-file", KEY], "cannot be read"),
        ([service.url, "--key-file", "-"], "is empty"),
        ([service.url, "--key-file", file], "more than a key"),
        ([service.url, "--header", f"X-Api-Key: {KEY}"], "--key-header X-Api-Key"),
        ([service.url, "--header", "A: b\r\nC: d"], "--header"),
        ([service.url, "--header", "Transfer-Encoding: chunked"], "only the node"),
        ([service.url, "--key-file", key, "--model", "x*"], "but chat"),
        ([service.url, "--gpus", "1"], "is a service"),
    ]:
        assert words in refusal(file, *arguments), arguments
    service.required = {"Authorization": "Bearer another"}
    for service.listing in ("private", "public"):
        assert "refuses the key" in refusal(file, service.url, "--key-file", key)
    other = start()
    service.refuse = lambda _: (307, {"Location": f"{other.url}/models"})
    assert f"redirects to {other.url}" in refusal(file, service.url, "--key-file", key)
    assert not other.seen and not (file.parent / "added-keys").exists()


def test_a_remote_service_behind_a_proxy(file, start, key, tmp_path, monkeypatch):
    identity = Authority("private", tmp_path / "private").issue("a", "b", address=REMOTE)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.certificate_file, identity.key_file)
    service = start()
    service.server.socket = context.wrap_socket(service.server.socket, server_side=True)
    connect = socket.create_connection
    monkeypatch.setattr(socket, "create_connection", lambda target, seconds: connect(("127.0.0.1", target[1]), seconds))
    with ConnectProxy() as proxy:
        arguments = [f"{REMOTE}:{service.port}{service.path}", "--key-file", key]
        environment = {"HTTPS_PROXY": proxy.url}
        assert "--ca FILE" in refusal(file, *arguments, environment=environment)
        output = add(file, *arguments, "--ca", identity.ca_file, environment=environment)
        assert 'path: "peer"' in output and proxy.url in output and "unencrypted" not in output
        assert "accepts the key" in run("doctor", "--config", file).stdout
        output = add(file, start().url.replace("127.0.0.1", REMOTE), "--key-file", key)
        assert "unencrypted" in output and proposals(output)


def test_a_key_serves_no_other_person_and_no_other_site(tmp_path, start, key):
    service = start()
    public = start("/v1", ("open",))
    with Federation(tmp_path, None, [], [], []) as sites:
        add(sites.a.path, service.url, "--key-file", key)
        for node in (sites.a, sites.b):
            add(node.path, "group", "--member", "chat")
        add(sites.a.path, public.url, "--key-file", key, "--offer", "federation")
        await_answer(sites.b, "open")
        await_answer(sites.a, "group")
        for node, token in [(sites.a, TOKENS["user"]), (sites.b, TOKENS["user"]), (sites.b, ME)]:
            for name in ("chat", "chat@a", "service/chat", "group"):
                assert node.ask(name=name, headers=bearer(token)).status_code in (403, 404)
            assert [card["id"] for card in node.client.get("/v1/models", headers=bearer(token)).json()["data"]] == [
                "open"
            ]
        assert service.count("POST") == 1


def test_two_services_under_common_names(node, start, key):
    first = start("/v1", ("same", "meta-llama/Meta-Llama-3.1-8B-Instruct", "Qwen/Qwen3-8B", "gemma-3-1b", "$(x);y"))
    second = start("/api", ("same", "llama3.1:8b-instruct-q4_K_M", "qwen3:8b", "gemma-31b", "$(x);y", "\x1b[2J"))
    add(node.path, first.url, "--key-file", key, "--name", "one")
    output = add(node.path, second.url, "--key-file", key, "--name", "two")
    commands = proposals(output)
    assert [command[0] for command in commands] == ["same", "meta-llama-3.1-8b-instruct", "qwen3-8b", "$(x);y"]
    assert "\x1b" not in output
    await_answer(node, "two/same")
    await_answer(node, "same")
    assert first.count("POST") == second.count("POST") == 1
    for command in commands:
        add(node.path, *command)
    assert not proposals(add(node.path, second.url, "--key-file", key))
    assert "nothing has changed" in add(node.path, *commands[0])
    assert "--replace" in refusal(node.path, "same", "--member", "two/same")
    assert "--name" in refusal(node.path, second.url, "--key-file", key, "--model", "same", "--name", "gemma-3-1b")
    first.refuse = lambda _: (500, {})
    for command in commands:
        await_answer(node, command[0])


def test_first_gateways(node, start, key):
    second = start("/federated/v1", ("new",))
    with contextlib.closing(first_gateway.FirstGateway()) as first:
        assert "version 1" in add(node.path, first.origin, "--key-file", key)
        assert "version 2" in add(node.path, f"127.0.0.1:{second.port}", "--key-file", key)
        for url in (first.url, f"{first.url}/sophia/vllm/v1/chat/completions", second.url):
            assert "nothing has changed" in add(node.path, url, "--key-file", key)
        await_answer(node, "new")
        await_answer(node, first_gateway.MODEL)
        second.models.append(first_gateway.MODEL)
        first.models.append("later")
        await_answer(node, f"first/{first_gateway.MODEL}")
        wait_for("the new model", lambda: "later" in node.call(ME, "/mesh/catalog").text, SECONDS)


def test_an_address_may_have_a_query_which_stays_secret(node, start):
    secret = "made-up-code-0123456789"
    service = start("/openai/deployments/chat")
    service.listing = "none"
    service.required = {}
    service.query = f"api-version=2024-10-21&code={secret}"
    node.path.chmod(0o644)
    shown = add(node.path, f"{service.url}/chat/completions?{service.query}")
    await_answer(node, "chat")
    assert node.path.stat().st_mode & 0o007 == 0
    service.refuse = lambda method: (400, {}) if method == "POST" else None
    shown += node.ask(name="chat", headers=bearer(ME)).text
    assert "code=[key]" in shown
    shown += run("doctor", "--config", node.path).stdout + run("check", node.path).stdout + node.log
    assert secret not in shown


def test_it_says_whether_a_link_can_spend_the_key(file, start, key):
    links = [{"federation": "north", "caFile": "north.pem", "offers": {"models": ["*"]}}]
    file.write_text(json.dumps(json.loads(file.read_text()) | {"links": links}))
    arguments = [start().url, "--key-file", key, "--dry-run"]
    assert "no linked federation can spend the key" in add(file, *arguments)
    assert "north can spend the key" in add(file, *arguments, "--offer", "federation")


@pytest.mark.parametrize("renames", [2, 3])
def test_the_next_command_deletes_the_key_of_a_killed_add(file, start, key, tmp_path, renames):
    environment = killed_at("rename", renames, tmp_path)
    command = [PROGRAM, "add", start().url, "--key-file", key, "--config", file]
    assert subprocess.run(command, env=environment, capture_output=True).returncode == -signal.SIGKILL
    assert list((tmp_path / "added-keys").iterdir())
    run("remove", "nothing", "--config", file)
    assert not list((tmp_path / "added-keys").iterdir())

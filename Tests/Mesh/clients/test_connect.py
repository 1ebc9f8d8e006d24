"""`meshnode connect`: one local address, whatever becomes of nodes, the network and the login."""

import concurrent.futures
import functools
import http.server
import json
import os
import pathlib
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator

import anthropic
import httpx
import pytest
from batches.test_batches import line

from testkit.clients.local_proxy import MESSAGES, SECONDS, Local, connected
from testkit.clients.user import User, page_of
from testkit.processes import free_port, wait_for, wait_until_gone
from testkit.rigs.harness import Mesh, Node, write_topology
from testkit.rigs.sites import COMPILER, DAY, Clock
from testkit.stand_ins.globus import settings
from testkit.stand_ins.globus_emulation import emulation

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def user(tmp_path: pathlib.Path) -> User:
    return User(tmp_path)


@pytest.fixture
def sites(tmp_path: pathlib.Path, user: User) -> Iterator[Mesh]:
    with Mesh(write_topology("connect.json5", tmp_path), tmp_path) as mesh:
        user.environment["MESHNODE_TOKEN"] = mesh.tokens["user"]
        yield mesh


@pytest.fixture
def local(sites: Mesh, user: User) -> Iterator[Local]:
    with connected(user, "--node", sites.node("alpha").api) as one:
        yield one


def test_both_dialects_and_files(local: Local):
    assert local.first
    assert local.openai.chat.completions.create(model="quick", messages=MESSAGES, max_tokens=4).choices
    with local.anthropic.messages.stream(model="quick", messages=MESSAGES, max_tokens=4) as stream:
        assert stream.get_final_text()
    assert list(local.openai.responses.create(model="quick", input="Hi.", stream=True))[-1].response.output
    content = "\n".join(line(number, user="x" * 100_000) for number in range(30)).encode()
    file = local.openai.files.create(file=("large.jsonl", content), purpose="batch")
    assert local.openai.files.content(file.id).content == content
    assert local.chat("nothing").json()["error"]["code"] == "model_not_found"
    assert local.status()["requests"][0]["status"] == 404
    assert "quick" in local.user.succeed("connect", "status").stdout


def test_the_key_is_good_for_its_user_on_this_machine(sites: Mesh, local: Local):
    assert httpx.get(f"{local.url}/v1/models").status_code == 401
    assert local.http.get(f"{sites.nodes[0].api}/v1/models").status_code == 401
    assert local.http.post("/v1/keys", json={"name": "out"}).status_code == 404
    assert local.http.get("/mesh/topology").status_code == 404
    assert "is already running" in local.user.fail("connect")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_another_user_is_refused_even_with_the_key(local: Local):
    said = subprocess.check_output(["curl", "-s", "-H", "@-", f"{local.url}/v1/models"], user=65534,
                                   input=f"Authorization: Bearer {local.key}", text=True)
    assert json.loads(said)["error"]["code"] == "other_user"


def test_a_thousand_requests_while_each_node_is_killed(tmp_path: pathlib.Path, user: User):
    def pid(node: Node) -> int:
        return int(subprocess.check_output(["pgrep", "-f", f"serve --config {mesh.state}/.*{node.site}"]))

    def is_whole() -> bool:
        return all(list(mesh.states(node, "quick").values()) == ["running"] * 3 for node in mesh.nodes)

    def chat_and_count_tries() -> httpx.Response:
        """The status lists few requests, so each client looks as soon as another node answers it."""
        answer = local.chat()
        if (entry := answer.headers.get("x-mesh-entry")) != entries.get(threading.get_ident()):
            entries[threading.get_ident()] = entry
            tries.update(request["tries"] for request in local.status()["requests"])
        return answer

    entries, tries = {}, set()
    with Mesh(write_topology("connect.json5", tmp_path), tmp_path, restarts=True) as mesh:
        user.environment["MESHNODE_TOKEN"] = mesh.tokens["user"]
        with connected(user, "--node", mesh.nodes[0].api) as local, concurrent.futures.ThreadPoolExecutor(4) as pool:
            for victim in [mesh.node(local.entry()), *mesh.nodes]:
                doomed = pid(victim)
                answers = [pool.submit(chat_and_count_tries) for _ in range(100)]
                killed = pool.submit(os.kill, doomed, signal.SIGKILL)
                answers += [pool.submit(chat_and_count_tries) for _ in range(150)]
                killed.result()
                assert [answer.result().text for answer in answers if answer.result().is_error] == []
                wait_for("it is back", is_whole, SECONDS)
    assert max(tries) > 1, "no kill met a request"


def test_it_leaves_a_node_that_drains_or_refuses_the_user(sites: Mesh, local: Local):
    drained = local.entry()
    sites.post(sites.node(drained), "/mesh/drain", "operator").raise_for_status()
    wait_for("another node", lambda: local.entry() != drained, SECONDS)
    strict = local.entry()
    block = {"kind": "key", "subject": "user", "reason": "a test"}
    httpx.post(f"{sites.node(strict).api}/mesh/blocks", headers=sites.headers("operator"),
               json=block).raise_for_status()
    assert local.entry() != strict
    assert local.states()[strict] == "refuses this user"


def test_it_leaves_a_node_that_is_cut_off(sites: Mesh, local: Local):
    alone = local.entry()
    for other in {node.site for node in sites.nodes} - {alone}:
        block = {"kind": "peer", "subject": other, "reason": "a test"}
        sites.post(sites.node(alone), "/mesh/blocks", "operator", json=block).raise_for_status()
    wait_for("it says so", lambda: "disconnected" in local.states()[alone], SECONDS)
    assert local.entry() != alone


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=["node dies", "network is silent"])
def test_a_stream_goes_on_at_another_node(sites: Mesh, local: Local, how: signal.Signals):
    ask = functools.partial(local.openai.chat.completions.create, model="slow", messages=MESSAGES, temperature=0)
    began = time.monotonic()
    # It would last for minutes, and is not read to its end.
    stream = ask(max_tokens=2000, stream=True, extra_headers={"Mesh-Resume": "continue"})
    victim = sites.node(stream.response.headers["x-mesh-entry"].partition("/")[0])
    chunks = [next(stream) for _ in range(5)]
    os.kill(victim.pid, how)
    # More than the model, at ten tokens a second, can have written until now.
    chunks += [next(stream) for _ in range(int((time.monotonic() - began) * 10) + 5)]
    stream.close()
    assert len({chunk.id for chunk in chunks}) == 1
    assert wait_for("its end is listed", lambda: local.status()["requests"], SECONDS)[0]["tries"] > 1
    text = "".join(chunk.choices[0].delta.content or "" for chunk in chunks)
    assert ask(max_tokens=len(chunks)).choices[0].message.content.startswith(text)


def test_any_other_stream_says_that_it_broke(sites: Mesh, local: Local):
    stream = local.anthropic.messages.create(model="slow", messages=MESSAGES, max_tokens=200, stream=True)
    next(stream)
    sites.kill(sites.node(stream.response.headers["x-mesh-entry"].partition("/")[0]))
    with pytest.raises(anthropic.APIStatusError, match="mesh_stream_interrupted"):
        list(stream)


def test_a_captive_portal_gets_no_token(tmp_path: pathlib.Path, sites: Mesh, user: User):
    seen = []

    class Portal(http.server.SimpleHTTPRequestHandler):
        def send_head(self):
            seen.append(self.path + str(self.headers))
            return self.list_directory(self.directory)

    with connected(user, "--node", sites.node("alpha").api):
        sites.kill(sites.node("alpha"))
    wait_until_gone([sites.node("alpha").pid], SECONDS)
    place = "127.0.0.1", httpx.URL(sites.node("alpha").api).port
    with http.server.ThreadingHTTPServer(place, functools.partial(Portal, directory=tmp_path)) as portal:
        threading.Thread(target=portal.serve_forever, daemon=True).start()
        with connected(user) as local:
            assert local.entry() != "alpha"
            for site in ("beta", "gamma"):
                sites.kill(sites.node(site))
            answer = local.chat()
            assert answer.status_code == 503 and "login in a browser" in answer.text
        portal.shutdown()
    assert seen and sites.tokens["user"] not in "".join(seen)


def test_a_token_and_data_stay_where_they_belong(sites: Mesh, user: User):
    with connected(user, "--node", sites.node("gamma").api) as local:
        assert "data rules of gamma" in local.states()["alpha"]
        sites.kill(sites.node("gamma"))
        assert local.chat().status_code == 503
    alpha = sites.node("alpha").api
    user.environment["MESHNODE_TOKEN"] = user.succeed("keys", "create", "mine", "--node", alpha).stdout.strip()
    with connected(user, "--node", alpha) as local:
        assert "it does not know this token" in local.states()["beta"] and local.entry() == "alpha"
    assert "does not know this token" in user.fail("connect", "--node", sites.node("beta").api)


def test_the_port_is_kept_unless_somebody_has_taken_it(sites: Mesh, user: User):
    def configured() -> str:
        return "".join(path.read_text() for path in user.home.glob(".config/*/*")
                       if path.suffix in (".yaml", ".json", ".env") and path.name != "connect.json")

    with connected(user, "--node", sites.nodes[0].api) as first:
        user.succeed("setup", "llm", "--model", "quick")
    with connected(user) as second:
        assert (second.url, second.key) == (first.url, first.key) and first.url in configured()
    with socket.create_server(("127.0.0.1", httpx.URL(first.url).port)), connected(user) as third:
        assert third.chat().is_success and third.url in configured() and third.key in configured()
        assert first.url not in configured() and first.key not in configured()


def test_the_port_is_free_once_stop_has_returned(tmp_path: pathlib.Path, sites: Mesh, user: User):
    """Also on a busy machine, where a process takes long to end."""
    slow_exit = ("#include <unistd.h>\n#include <sys/syscall.h>\n"
                 "void _exit(int code) { sleep(2); syscall(SYS_exit_group, code); }")
    subprocess.run([COMPILER, "-w", "-shared", "-fPIC", "-xc", "-", "-o", tmp_path / "slow.so"], input=slow_exit,
                   text=True, check=True)
    user.succeed("connect", "--background", "--ready-file", user.home / "local.json", "--node", sites.nodes[0].api,
                 LD_PRELOAD=str(tmp_path / "slow.so"))
    port = httpx.URL(Local(user).url).port
    user.succeed("connect", "stop")
    socket.create_server(("127.0.0.1", port)).close()


def test_it_follows_a_port_change_on_a_machine_with_the_same_home(local: Local):
    shared = local.user.home / ".config/meshnode/connect.json"
    # While the port is held here, it cannot follow.
    port = free_port()
    with socket.create_server(("127.0.0.1", port)):
        shared.write_text(json.dumps({"port": port, "key": "mlocal_new", "clientFiles": []}))
        assert local.status()["url"] == local.url
    url = f"http://127.0.0.1:{port}"
    wait_for("the new address", lambda: local.status()["url"] == url, SECONDS)
    assert httpx.get(f"{url}/v1/models", headers={"Authorization": "Bearer mlocal_new"}, timeout=SECONDS).is_success
    assert local.chat().status_code == 401


def test_the_login_is_renewed_until_it_ends(tmp_path: pathlib.Path, user: User, monkeypatch: pytest.MonkeyPatch):
    world, laptop = Clock(tmp_path, name="world"), Clock(tmp_path, name="laptop")
    user.environment |= laptop.environment
    for name, value in world.environment.items():
        monkeypatch.setenv(name, value)
    people = settings([])
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(people["clients"][0]["secret"])
    with emulation(tmp_path, endpoints=[], **people) as globus, Mesh(
            write_topology("globus-login.json5", tmp_path, GLOBUS=globus.url, SECRET=tmp_path / "secret"),
            tmp_path) as mesh:

        def log_in() -> None:
            process = user.start("login", "--node", mesh.node("alpha").api)
            code = httpx.get(page_of(process), headers={"Accept": "application/json"}).json()["code"]
            process.communicate(f"{code}\n", timeout=SECONDS)

        log_in()
        with connected(user) as local:
            mesh.post(mesh.node("alpha"), "/mesh/drain", "operator").raise_for_status()
            wait_for("beta, with its own token", lambda: local.entry("guarded") == "beta", SECONDS)
            mesh.kill(mesh.node("beta"))
            assert local.http.get("/v1/models").is_success
            # First by a laptop's clock that has stood still.
            for clock in (world, laptop):
                before = user.stored()
                clock.set(3 * DAY)
                assert local.http.get("/v1/models").is_success and user.stored() != before
            # No file can be written, as on a full disk.
            subprocess.run(["prlimit", "--fsize=0:", "--pid", str(local.status()["pid"])], check=True)
            before = user.stored()
            laptop.set(6 * DAY)
            assert local.http.get("/v1/models").is_success and user.stored() == before
            user.succeed("logout")
            laptop.set(9 * DAY)
            with pytest.raises(anthropic.AuthenticationError, match="meshnode login --node"):
                local.anthropic.messages.create(model="open", messages=MESSAGES, max_tokens=4)
            log_in()
            wait_for("the new login", lambda: local.http.get("/v1/models").is_success, SECONDS)

"""Servers that dial out to their node. They are attached by hand here; Tests/Cluster has them in jobs of real Slurm."""

import concurrent.futures
import contextlib
import functools
import hashlib
import json
import os
import signal
import stat
import subprocess

import httpx
import pytest

from testkit.certificates import Authority
from testkit.clients.browser import Browser, Page
from testkit.processes import descendants, free_port, listening_ports, wait_for, wait_until_gone
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS, SERVER, Sites, Traffic, model
from testkit.rigs.nodes import TOKENS, write_configuration
from testkit.stand_ins.connect_proxy import ConnectProxy


def write_script(sites, name="m"):
    path = sites.folder / f"attach-{len(list(sites.folder.glob('attach-*')))}.sh"
    result = sites.gpu.command("jobs", "attach", name, "--out", path)
    assert result.returncode == 0, result.stderr
    return path


@contextlib.contextmanager
def running(script, *arguments, **environment):
    with subprocess.Popen(["bash", script, *map(str, arguments)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, start_new_session=True, env={**os.environ, **environment}) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def content(response):
    assert response.status_code == 200, response.text
    return response.json()["choices"][0]["message"]["content"]


@pytest.fixture
def sites(tmp_path):
    with Sites(tmp_path, [model(scheduler="none", slots=64)]) as sites:
        yield sites


def test_everything_that_works_by_url_works_through_an_attachment(sites):
    assert sites.entry.offer()["stateReason"] == "no server is attached"
    script = write_script(sites)
    assert stat.S_IMODE(script.stat().st_mode) == 0o600
    with running(script) as process:
        sites.entry.await_state("running")
        assert not any(map(listening_ports, descendants(process.pid) | {process.pid}))
        text = os.urandom(4 << 20).hex()
        assert content(sites.entry.ask(text)) == f"server {text}"
        audio = os.urandom(6 << 20)
        response = sites.entry.client.post("/v1/audio/transcriptions", data={"model": "m"}, files={"file": audio})
        assert response.json() == {"text": hashlib.sha256(audio).hexdigest()}
        # More at once than there are spare connections, and than the server's backlog holds.
        with concurrent.futures.ThreadPoolExecutor(64) as threads:
            streams = list(threads.map(lambda _: sites.entry.ask(stream=True).text, range(64)))
        assert [stream.count('"server "') for stream in streams] == [8] * 64
        [job] = sites.gpu.jobs("serving")
        # The lines come with the job's next report.
        read_log = functools.partial(sites.gpu.command, "jobs", "log", job["name"])
        wait_for("the server's first line", lambda: "loading m as server" in read_log().stdout, SECONDS)
        assert job["name"] in sites.gpu.command("jobs", "--wide").stdout


def test_a_server_on_a_port_has_a_key_that_only_the_node_knows(sites):
    with running(write_script(sites), *SERVER, "{port}", "--label", "own") as process:
        sites.entry.await_state("running")
        assert content(sites.entry.ask("Hi.")) == "own Hi."
        [port] = set().union(*map(listening_ports, descendants(process.pid)))
        assert httpx.get(f"http://127.0.0.1:{port}/v1/models").status_code == 401


def test_a_server_can_take_its_key_from_a_file_of_options(sites):
    reading = r"""VLLM_API_KEY=$(sed -n 's/^api-key: "\(.*\)"$/\1/p' "$0" | grep .) && exec "$@" """
    with running(write_script(sites), "sh", "-c", reading, "{keyConfig}", *SERVER, "{port}"):
        sites.entry.await_state("running")
        assert content(sites.entry.ask("Hi.")) == "server Hi."


def test_a_server_that_already_runs_is_attached_and_left_running(sites):
    port = free_port()
    reuses = "import socketserver, runpy, sys; socketserver.TCPServer.allow_reuse_address = True; sys.argv.pop(0); " \
             "runpy.run_path(sys.argv[0], run_name='__main__')"
    with subprocess.Popen([SERVER[0], "-c", reuses, SERVER[1], str(port)], env={"VLLM_API_KEY": "k"}) as server:
        try:
            with running(write_script(sites), "--port", port, MESHNODE_SERVER_KEY="k") as process:
                sites.entry.await_state("running")
                assert content(sites.entry.ask("Hi.")) == "server Hi."
                process.send_signal(signal.SIGINT)
                assert process.wait(SECONDS) == 0
            sites.entry.await_state("stopped")
            assert server.poll() is None and sites.gpu.plan()["jobs"] == []
        finally:
            server.kill()


@pytest.mark.parametrize("how", ["signal", "jobs cancel"])
def test_a_server_that_is_ended_finishes_its_streams_while_another_takes_over(sites, how):
    with running(write_script(sites), *SERVER, "{socket}", "--label", "first") as first:
        [job] = sites.gpu.await_jobs("serving")
        family = descendants(first.pid)
        with running(write_script(sites), *SERVER, "{socket}", "--label", "second"):
            sites.gpu.await_jobs("serving", 2)
            with Traffic(sites.entry).clients(4) as traffic:
                traffic.await_answer_of("first")
                if how == "signal":
                    os.killpg(first.pid, signal.SIGTERM)
                else:
                    assert sites.gpu.command("jobs", "cancel", job["name"]).returncode == 0
                assert first.wait(SECONDS) == 0
                traffic.await_answer_of("second")
            assert traffic.failures == []
        wait_until_gone(family, SECONDS)


def test_a_script_works_once_and_its_server_outlives_the_node(sites):
    script = write_script(sites)
    with running(script):
        sites.gpu.await_jobs("serving")
        sites.gpu.kill()
        sites.gpu.start()
        with running(script) as second:
            assert "already in use by another process" in second.communicate(timeout=SECONDS)[0]
        sites.gpu.await_jobs("serving")
        sites.gpu.await_state("running")
        assert content(sites.gpu.ask("Hi.")) == "server Hi."
        assert "a server may not attach" in sites.gpu.log


def test_a_job_gives_its_token_to_no_other_node(sites):
    script = write_script(sites)
    ports = [node.settings["listen"]["mesh"].rpartition(":")[2] for node in (sites.gpu, sites.entry)]
    script.write_text(script.read_text().replace(f'"port":{ports[0]},', f'"port":{ports[1]},'))
    with running(script) as process:
        said = process.communicate(timeout=SECONDS)[0]
    assert "the certificate is not that of spiffe://tests/site/gpu/node/n1" in said
    assert "may not attach" not in sites.entry.log


def test_a_job_trusts_no_other_issuer(sites, tmp_path):
    (tmp_path / "other").mkdir()
    script = write_script(sites)
    with Sites(tmp_path / "other", []) as impostor:
        line = next(line for line in script.read_text().splitlines() if line.startswith('{"host"'))
        port = int(impostor.gpu.settings["listen"]["mesh"].rpartition(":")[2])
        script.write_text(script.read_text().replace(line, json.dumps({**json.loads(line), "port": port})))
        with running(script) as process:
            assert "is not the node" in process.communicate(timeout=SECONDS)[0]
        assert "may not attach" not in impostor.gpu.log


def test_a_proxy_may_stand_between(tmp_path):
    with ConnectProxy() as proxy, Sites(tmp_path, [model(scheduler="none", proxy=proxy.url)]) as sites, \
            running(write_script(sites)):
        sites.entry.await_state("running")
        assert content(sites.entry.ask("Hi.")) == "server Hi."
        assert proxy.asked_for(int(sites.gpu.settings["listen"]["mesh"].rpartition(":")[2])) >= 2


def test_a_client_that_leaves_frees_the_server(sites):
    with running(write_script(sites)) as process:
        sites.entry.await_state("running")
        [server] = descendants(process.pid)

        def connections():
            return len(os.listdir(f"/proc/{server}/task")) - 1

        request = {"model": "m", "messages": [{"role": "user", "content": "Hi."}], "stream": True, "max_tokens": 9999}
        with contextlib.ExitStack() as streams:
            for _ in range(8):
                streams.enter_context(sites.entry.client.stream("POST", "/v1/chat/completions", json=request))
            assert connections() >= 8
        # The node's polls keep one.
        wait_for("the server's connections are closed", lambda: connections() <= 1, SECONDS)


def test_the_console_shows_a_server_and_ends_it(sites, tmp_path_factory):
    with running(write_script(sites)) as process, Browser(tmp_path_factory.mktemp("chromium")) as browser:
        [job] = sites.gpu.await_jobs("serving")
        page = Page(browser)
        page.go(f"{sites.gpu.api}/mesh/console#/model/m")
        page.wait("document.querySelector('input[name=token]') !== null")
        page.evaluate(f"document.querySelector('input[name=token]').value = '{TOKENS['operator']}';"
                      "document.querySelector('form').requestSubmit()")
        page.wait(f"['{job['name']}', '0 of 64'].every(word => document.body.innerText.includes(word))")
        page.evaluate("[...document.querySelectorAll('main button')].find(one => one.innerText === 'Cancel').click()")
        page.evaluate("document.querySelector('dialog form').requestSubmit()")
        assert process.wait(SECONDS) == 0 and page.errors == []


def test_bad_commands_say_what_to_do(sites):
    assert "no model other that runs as jobs" in sites.gpu.command("jobs", "attach", "other").stderr
    assert "this node has no job 7" in sites.gpu.command("jobs", "log", "7").stderr
    assert sites.gpu.client.post("/mesh/jobs/attach", json={"model": "m"}).status_code == 403
    with running(write_script(sites), "vllm", "serve") as process:
        assert "no command with {socket} or {port}" in process.communicate(timeout=SECONDS)[0]


@pytest.mark.parametrize(("change", "said"), [
    ({"options": ["--comment=a\nb"]}, "no control characters"),
    ({"options": ["--time=1:00:00"]}, "write walltimeSeconds instead"),
    ({"options": ["-p gpu"]}, "as two strings"),
    ({"command": ["vllm", "serve"]}, "has neither {socket} nor {port}"),
    ({"servers": {"min": 3, "max": 2}}, "less than a min of 3"),
    ({"servers": {"schedule": [{"min": 1}]}}, "timeZone: is required with schedule"),
    ({"servers": {"timeZone": "America/Chicgo"}}, "a time zone that this machine knows"),
    ({"start": {"command": ["true"]}}, "follows this model's jobs itself"),
])
def test_bad_settings_say_what_to_do(tmp_path, change, said):
    identity = Authority("tests", tmp_path / "ca").issue("other", "o1")
    checked = run("check", write_configuration(tmp_path, identity, "tests", models=[model(**change)]))
    assert checked.returncode == 2 and said in checked.stderr

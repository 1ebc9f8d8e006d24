"""`start.command` at a site whose scheduler holds, rejects or requeues the job, as a user of another site meets it."""

import subprocess

import pytest

from testkit.processes import free_port, wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS, SERVER, Sites


@pytest.fixture
def calls(tmp_path):
    (tmp_path / "calls").touch()
    return tmp_path / "calls"


def open_site(sites, calls, port=None, command=None):
    def note(word):
        return ["sh", "-c", f"echo {word} >>{calls}"]

    sites.gpu.reload(models=[{
        "id": "m", "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port or free_port()}/v1",
                               "keyEnvironment": "VLLM_API_KEY"},
        "start": {"command": command or note("command"), "stop": note("stop"), "sites": ["*"], "expectedSeconds": 1}}])
    wait_for("the offer", lambda: sites.entry.offer()["startsFor"] == ["*"], SECONDS)


@pytest.fixture
def sites(tmp_path):
    with Sites(tmp_path, [], {"VLLM_API_KEY": "key"}) as running:
        yield running


def test_a_job_that_stays_pending_is_logged_and_stopped_before_the_next(sites, calls):
    open_site(sites, calls)
    assert sites.gpu.command("pin", "m").returncode == 0
    wait_for("the timeout", lambda: "m could not be started: it did not answer" in sites.gpu.log, SECONDS)
    assert "is kept running" in sites.gpu.log and calls.read_text().split() == ["command"]
    assert sites.entry.await_state("stopped")
    assert "its last start failed: it did not answer" in sites.entry.ask().json()["error"]["message"]
    assert sites.gpu.command("pin", "m").returncode == 0
    wait_for("the next start", lambda: calls.read_text().split() == ["command", "stop", "command"], SECONDS)


def test_a_rejected_job_reaches_the_user_with_its_reason(sites, calls):
    open_site(sites, calls, command=["sh", "-c", "echo Invalid account >&2; exit 1"])
    message = wait_for("the failure", lambda: "failed" in (text := sites.entry.ask().text) and text, SECONDS)
    assert "Invalid account" in message and "409" not in message


def test_a_job_that_may_be_requeued_is_stopped_before_the_next(sites, calls):
    port = free_port()
    with subprocess.Popen([*SERVER, str(port)], env={"VLLM_API_KEY": "key"}, stdout=subprocess.DEVNULL) as server:
        try:
            open_site(sites, calls, port)
            sites.entry.await_state("running")
        finally:
            server.kill()
    assert str(port) not in sites.entry.client.post(
        "/v1/chat/completions", headers={"Mesh-Deadline": "2"},
        json={"model": "m", "messages": [{"role": "user", "content": "Hello."}]}).text
    assert sites.gpu.command("pin", "m").returncode == 0
    wait_for("the next start", lambda: calls.read_text().split() == ["stop", "command"], SECONDS)


def test_doctor_accepts_a_stopped_model_and_check_finds_a_wrong_command(sites, calls):
    open_site(sites, calls)
    found = run("doctor", "--config", sites.gpu.path, environment={"VLLM_API_KEY": "key"}).stdout
    assert not [line for line in found.splitlines() if line.startswith("FAIL") and " m" in line], found
    settings = sites.gpu.path.read_text()
    for command, said in (('"sbatchh"', "sbatchh"), ('"sbatch /srv/vllm.sh"', "sbatch /srv/vllm.sh")):
        sites.gpu.path.write_text(settings.replace('"command": ["sh"', f'"command": [{command}'))
        assert said in run("check", sites.gpu.path, environment={"VLLM_API_KEY": "key"}).stderr


def test_a_server_that_the_node_has_started_is_stopped_when_its_model_is_removed(sites, calls):
    open_site(sites, calls)
    assert sites.gpu.command("pin", "m").returncode == 0
    wait_for("the start", lambda: calls.read_text().split() == ["command"], SECONDS)
    sites.gpu.reload(models=[])
    wait_for("the stop", lambda: "m is removed, and its server is stopped" in sites.gpu.log, SECONDS)
    assert calls.read_text().split() == ["command", "stop"]

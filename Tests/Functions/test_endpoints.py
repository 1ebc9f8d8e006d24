"""The configurations of endpoints that we hand out: their jobs start a server, wait for it, and end with it."""

import contextlib
import os
import pathlib
import re
import signal
import subprocess

import pytest
import yaml

FOLDER = pathlib.Path(__file__).resolve().parents[2] / "deploy/globus"
SERVER = """#!/bin/sh
echo "$@" > "$HOME/asked"
{body}
"""


@pytest.fixture(params=["pbs.yaml", "slurm.yaml"])
def job(request: pytest.FixtureRequest, tmp_path: pathlib.Path):
    """Runs what the job runs before its workers, with programs of ours for vLLM and curl; returns how it ended."""
    provider = yaml.safe_load((FOLDER / request.param).read_text())["engine"]["provider"]
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/activate").write_text("")

    def start(server: str, curl: str, workers: str = 'echo "$MESHNODE_SERVERS $VLLM_API_KEY"') -> subprocess.CompletedProcess:
        for name, body in (("vllm", server), ("curl", curl)):
            (tmp_path / "bin" / name).write_text(SERVER.format(body=body) if name == "vllm" else f"#!/bin/sh\n{body}\n")
            (tmp_path / "bin" / name).chmod(0o755)
        script = provider["worker_init"].replace("ENVIRONMENT", str(tmp_path)) + workers
        with (tmp_path / "out").open("w+") as output:
            process = subprocess.Popen(["bash", "-c", script], stdout=output, stderr=output, start_new_session=True, env={
                "HOME": str(tmp_path), "PATH": f"{tmp_path}/bin:{os.environ['PATH']}"})
            process.wait(30)
            # As a scheduler does.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        return subprocess.CompletedProcess([], process.returncode, (tmp_path / "out").read_text())

    return start


def test_workers_begin_when_the_server_answers(job, tmp_path: pathlib.Path):
    ended = job("exec sleep 20", 'test -f "$HOME/asked"')
    assert re.fullmatch("unix:/proc/self/cwd/vllm.sock VLLM_API_KEY [0-9a-f]{48}\n", ended.stdout), ended
    assert (tmp_path / "asked").read_text().startswith("serve MODEL --uds /tmp/meshnode-")


def test_workers_learn_why_the_server_did_not_start(job):
    ended = job("echo no GPU; exit 3", "exit 7", workers='echo "$MESHNODE_FAILURE"')
    assert ended.stdout == "vLLM ended with status 3: no GPU\n"


def test_a_server_that_ends_later_ends_its_job_too(job):
    ended = job('until test -f "$HOME/working"; do sleep 0.05; done', "true", workers='touch "$HOME/working"; sleep 99; true')
    assert ended.returncode == -signal.SIGTERM

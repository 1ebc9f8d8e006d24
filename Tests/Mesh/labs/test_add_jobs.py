"""Models that `meshnode add` gives to a running node. Slurm and vLLM are stand-ins; Tests/Cluster has the real ones."""

import json
import re
import shlex
import socket
import sys

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import OPERATOR, SECONDS, SERVER, Sites
from testkit.rigs.lab import Lab, stand_in_ollama
from testkit.rigs.labs import Labs
from testkit.stand_ins.model_hub import model_files, write_model
from testkit.standalone import slurm_stand_in

#: A name that would run a command if a script took it for more than text.
ODD = "it's $(touch pwned) é"


def write_script(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.fixture
def model(tmp_path):
    """The arguments of `add` for a model named `tiny`. Its server ends unless it finds the weights."""
    folder = tmp_path / ODD
    write_script(folder / "bin/vllm", f'test -d "$2" && exec {shlex.join(SERVER)} "$6" --name "$4"')
    return [write_model(folder / "Tiny", model_files()), "--environment", folder]


@pytest.fixture
def lab(tmp_path):
    """The workstation is a login node, whose jobs run at the host `facility`."""
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        lab.slurm = tmp_path / "slurm"
        lab.workstation.environment["PATH"] += f":{lab.slurm}"
        lab.workstation.start("share")
        refusal = 'case "$*" in *--account=wrong*) echo "sbatch: error: Invalid account" >&2; exit 1; esac'
        for name in ("sbatch", "squeue", "scancel"):
            command = [*lab.facility.prefix(), sys.executable, slurm_stand_in.__file__, str(lab.slurm), name]
            write_script(lab.slurm / name, f'{refusal}\nexec {shlex.join(command)} "$@"')
        try:
            yield lab
        finally:
            for job in slurm_stand_in.read_jobs(lab.slurm):
                slurm_stand_in.cancel(job)


def test_a_job_on_another_host_answers_the_printed_request_without_a_restart(lab, model):
    login = lab.workstation
    add = ["add", *model, "--scheduler", "slurm"]
    before = (login.shared / "node.json5").read_text()
    assert "Invalid account" in login.attempt(*add, "--account", "wrong").stderr
    wait_for("the list is stored", lambda: "block model" in login.attempt("remove", "smol").stderr, SECONDS)
    assert "taken by a model on a server's list" in login.attempt(*add, "--name", "smol").stderr
    assert (login.shared / "node.json5").read_text() == before

    output = login.run(*add)
    assert "reloaded the node" in output and "restart" not in output
    request = re.search("ask it:\n(.*)\nor about", output, re.DOTALL)[1]
    answer = login.execute("sh", "-c", request)
    assert json.loads(answer.stdout)["choices"][0]["message"]["content"] == "1 Name the capital of France."
    assert not list(lab.folder.rglob("pwned"))
    assert "loopback" not in login.attempt("federation", "invite", "second").stderr

    login.run("remove", "tiny")
    wait_for("the job ends", lambda: slurm_stand_in.read_jobs(lab.slurm)[0]["state"] != "RUNNING", SECONDS)
    login.stop()
    assert "your node is not running" in login.execute("sh", "-c", request).stderr


def test_share_stop_ends_the_node_and_names_its_job(lab, model):
    login = lab.workstation
    request = re.search("ask it:\n(.*)\nor about", login.run("add", *model, "--scheduler", "slurm"), re.DOTALL)[1]
    assert "choices" in login.execute("sh", "-c", request).stdout
    assert "share stop" in login.attempt("share").stderr
    output = login.run("share", "stop")
    assert "has ended" in output and "job 1 of tiny goes on" in output
    assert login.run("share", "stop") == "the node is not running"


def test_a_model_with_a_batch_is_removed_only_by_force(lab, model):
    login = lab.workstation
    (lab.slurm / "gpu.full").touch()
    login.run("add", *model, "--scheduler", "slurm")
    (login.home / "table.csv").write_text("id,text\n1,Hello\n")
    login.run("batch", "submit", "table.csv", "--model", "tiny", "--prompt", "{text}")
    wait_for("a job is queued", lambda: slurm_stand_in.read_jobs(lab.slurm), SECONDS)
    assert "tiny is in use: the batch" in login.attempt("remove", "tiny").stderr
    login.run("remove", "tiny", "--force")
    wait_for("the job ends", lambda: slurm_stand_in.read_jobs(lab.slurm)[0]["state"] == "CANCELLED", SECONDS)


@pytest.mark.parametrize("has_token", [True, False])
def test_the_file_is_restored_if_the_node_refuses_it(lab, model, has_token):
    login = lab.workstation
    if not has_token:
        (login.shared / "operator.token").unlink()
    before = (login.shared / "node.json5").read_text()
    with login.host.entered(), socket.create_server((login.host.address, 8201)):
        result = login.attempt("add", *model, "--scheduler", "slurm")
    assert "cannot listen on 0.0.0.0:8201" in result.stderr
    assert (login.shared / "node.json5").read_text() == before


def test_any_nodes_file_takes_a_model_for_its_own_gpus_and_for_one_person(tmp_path, model):
    with Sites(tmp_path, []) as sites:
        node = sites.gpu
        result = run("add", *model, "--scheduler", "local", "--offer", "me", "--config", node.path)
        assert "reloaded the node" in result.stdout, result.stderr
        try:
            assert node.ask(name="tiny", headers=OPERATOR).status_code == 200
            assert node.ask(name="tiny").status_code == 403
            assert sites.entry.ask(name="tiny", headers=OPERATOR).is_client_error
        finally:
            assert run("remove", "tiny", "--config", node.path).returncode == 0
            wait_for("the job ends", lambda: not node.read("/mesh/jobs")["models"], SECONDS)


def test_a_job_is_replaced_when_its_node_joins_or_leaves(tmp_path, model):
    with Labs(tmp_path) as labs:
        host, guest, _ = labs.all
        host.share()
        guest.share()
        guest.run("add", *model, "--scheduler", "local")
        try:
            assert guest.ask("tiny").status_code == 200
            guest.join(host)
            assert guest.ask("tiny").status_code == 200
            guest.run("federation", "leave")
            assert guest.ask("tiny").status_code == 200
        finally:
            guest.run("remove", "tiny", "--force")
            wait_for("the jobs end", lambda: not guest.read("/mesh/jobs")["models"], SECONDS)

"""Servers that a daemon starts, with stand-ins for its clients. Tests/Cluster has real Slurm."""

import os
import socket
import subprocess

import pytest
from shared_job import SERVER, SharedJob
from strays import MARK_VARIABLE, find_container_client

IN_SLURM = {"SLURM_JOB_ID": "7", "SLURMD_NODENAME": "gpu01"}
#: Above the kernel's limit.
NO_PID = 1 << 23


def install(path, script):
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return str(path)


def swap(job):
    job.order("old", 0)
    job.await_event("server 4")
    job.orders.clear()
    job.order("new", 0)


@pytest.mark.parametrize("command, client", [
    ("docker run image run", "docker"), ("env A=b /bin/podman --root r run image", "env A=b /bin/podman --root r"),
    ("docker compose run x", None), ("docker exec c run", None), ("ssh h docker run x", None), ("uv run x", None)])
def test_only_a_clients_own_run_gets_an_option(command, client):
    assert find_container_client(command.split()) == (client and client.split())


@pytest.mark.parametrize("removal", ["true", "echo 'Error: No such container: c1'; false"])
def test_a_container_keeps_its_gpus_until_it_is_removed(tmp_path, removal):
    docker = install(tmp_path / "docker", f"""
        if [ "$1 $2" = "run --cidfile" ]; then printf c1 >"$3"; shift 3; exec "$@"; fi
        echo "$*" >>events
        [ -e daemon ] || exit 1
        {removal}""")
    with SharedJob(tmp_path, [docker, "run", *SERVER]) as job:
        swap(job)
        assert [server["name"] for server in job.await_event("rm -f c1", 2)["servers"]] == ["old"]
        (tmp_path / "daemon").touch()
        job.await_event("server 4", 2)


def test_only_steps_that_have_lost_their_srun_are_cancelled_and_awaited(tmp_path):
    steps = {"batch": "(null):0", "0": f"gpu01:{os.getpid()}", "1": f"elsewhere:{NO_PID}",
             "2": f"{socket.gethostname()}:{NO_PID}"}
    lines = [f"StepId=7.{step} State=RUNNING SrunHost:Pid={srun}\n" for step, srun in steps.items()]
    (tmp_path / "steps").write_text("".join(lines))
    install(tmp_path / "scontrol", "cat steps")
    install(tmp_path / "scancel", 'echo "$*" >>events')
    with SharedJob(tmp_path, environment=IN_SLURM) as job:
        swap(job)
        assert [server["name"] for server in job.await_event("--signal=KILL 7.2", 2)["servers"]] == ["old"]
        (tmp_path / "steps").write_text("".join(lines[:-1]))
        job.await_event("server 4", 2)


@pytest.mark.parametrize("launcher, repeated", [("srun", "listing"), ("other", "server 4")])
def test_only_a_server_with_srun_waits_for_slurms_controller(tmp_path, launcher, repeated):
    install(tmp_path / "scontrol", "echo listing >>events; false")
    started = install(tmp_path / launcher, 'trap exit INT; "$@" & wait')
    wrapper = install(tmp_path / "wrapper", f'exec {started} "$@"')
    with SharedJob(tmp_path, [wrapper, *SERVER], environment=IN_SLURM) as job:
        swap(job)
        job.until(lambda _: len(job.events) >= 3)
        assert job.events[:3] == ["server 4", "listing", repeated]


def test_a_process_outside_the_job_ends_with_the_server_whose_variables_it_has(tmp_path):
    with SharedJob(tmp_path, ["sh", "-c", f"echo ${MARK_VARIABLE} >>events; exec sleep 600", "{socket}"]) as job:
        job.order("a", 0)
        job.until(lambda _: job.events)
        with (subprocess.Popen("cat", stdin=subprocess.PIPE, env={MARK_VARIABLE: job.events[0]}) as own,
              subprocess.Popen("cat", stdin=subprocess.PIPE, env={MARK_VARIABLE: "another"}) as other):
            job.orders.clear()
            job.until(lambda inventory: "a" in inventory["ended"])
            assert own.poll() is not None and other.poll() is None

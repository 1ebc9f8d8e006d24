"""A faulty GPU, an administrator's hold, and steps that outlive their server, in shared jobs on real Slurm."""

import os
import signal

import pytest

from testkit.processes import wait_for
from testkit.real.slurm import NODES, Slurm
from testkit.rigs.facility import await_finding, fallible_tenant, refusal
from testkit.rigs.job_sites import SECONDS, Traffic
from testkit.rigs.shared_sites import SharedSites, tenant

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def slurm():
    with Slurm(gpus_per_node=4) as cluster:
        yield cluster


def open_sites(slurm, folder, models):
    return SharedSites(folder, models, slurm.environment, scheduler="slurm", options=["--gpus-per-node=4"], gpus=4)


def test_with_one_faulty_gpu_every_small_model_answers_within_three_loads(slurm, tmp_path, record_property):
    for host in NODES:
        (tmp_path / f"{host}-0.faulty").touch()
    sizes = {"a": 1, "b": 0.5, "c": 0.25, "d": 1}
    with open_sites(slurm, tmp_path, [fallible_tenant(tmp_path, name, gpus) for name, gpus in sizes.items()]) as sites:
        assert [sites.answer(name) for name in sizes] == [f"{name} Hello." for name in sizes]
        loads = {name: len(sites.starts(name)) for name in sizes}
        record_property("loads with one faulty GPU", loads)
        assert max(loads.values()) <= 3
        [job] = slurm.queue()
        host = slurm.run("squeue", "-h", "-j", job, "-o", "%N")
        await_finding(sites.entry, f"job {job} on {host} leaves out GPU 0 (")


def test_no_job_goes_around_one_that_is_requeued_and_held(slurm, tmp_path):
    with open_sites(slurm, tmp_path, [tenant(tmp_path, "m")]) as sites:
        sites.answer("m")
        [job] = slurm.queue()
        with Traffic(sites.gpu).clients(1) as traffic:
            traffic.await_answer_of("m")
            slurm.run("scontrol", "requeuehold", job)
            await_finding(sites.entry, f"job {job} is held")
            wait_for("only the held job is left", lambda: slurm.queue() == {job: "PENDING"}, SECONDS)
            wait_for("users read why", lambda: "its job is held" in refusal(sites.gpu, "m"), SECONDS)
        slurm.release(job)
        # Slurm delays a requeued job by two minutes.
        slurm.run("scontrol", "update", f"JobId={job}", "StartTime=now")
        wait_for("it serves again", lambda: not refusal(sites.gpu, "m"), 3 * SECONDS)
        assert slurm.queue() == {job: "RUNNING"} and {start["job"] for start in sites.starts()} == {job}


def test_a_hold_outlasts_a_moment_without_requests(slurm, tmp_path):
    with open_sites(slurm, tmp_path, [tenant(tmp_path, "m")]) as sites:
        sites.answer("m")
        [job] = slurm.queue()
        slurm.run("scontrol", "requeuehold", job)
        for words in ("job requeued", "it ended with its job"):
            wait_for(words, lambda words=words: words in sites.gpu.log, SECONDS)
        wait_for("users read why", lambda: "its job is held" in refusal(sites.gpu, "m"), SECONDS)
        wait_for("only the held job is left", lambda: slurm.queue() == {job: "PENDING"}, SECONDS)
        slurm.run("scancel", job)


def test_a_step_ends_before_its_gpus_are_given_again(slurm, tmp_path):
    # Without the mark, only Slurm knows which processes are the server's.
    wrapper = tmp_path / "wrapper"
    wrapper.write_text(f'env -u MESHNODE_SERVER_MARK srun --overlap "$@" &\necho $! >{tmp_path}/pid\nwait\n')
    direct = tenant(tmp_path, "direct", 2, habits=("--deaf", "--worker"))
    direct["backend"]["command"][:0] = ["srun", "--overlap"]
    wrapped = tenant(tmp_path, "wrapped", 2, habits=("--deaf",))
    wrapped["backend"]["command"][:0] = ["sh", str(wrapper)]
    with SharedSites(tmp_path, [direct, wrapped, tenant(tmp_path, "plain", 2)], slurm.environment, scheduler="slurm",
                     options=slurm.gpu_options, setup="srun --overlap --job-name=helper sleep 3600 &") as sites:
        for name in ("direct", "wrapped", "plain", "wrapped"):
            sites.answer(name)
            assert set(sites.running()) == {name}
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
        sites.answer("plain")
        assert set(sites.running()) == {"plain"} and len(sites.shared()["jobs"]) == 1
        assert sorted(slurm.run("squeue", "-h", "-s", "-o", "%j").split()) == ["batch", "helper"]

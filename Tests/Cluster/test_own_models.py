"""Models that `add` writes for real Slurm: on two hosts, in an image, and with GPUs that are given back."""

import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess

import pytest

from testkit.processes import command_line, wait_for
from testkit.real.programs import INSTALLED, OFFLINE, START_SECONDS, VLLM_ENVIRONMENT
from testkit.rigs.facility import findings
from testkit.rigs.harness import ROOT, run
from testkit.rigs.job_sites import SECONDS, SERVER, Sites, model


def add(sites, slurm, *arguments):
    result = run(
        "add",
        *arguments,
        "--name",
        "m",
        "--scheduler",
        "slurm",
        "--config",
        sites.gpu.path,
        "--start-for",
        "*",
        environment=slurm.environment,
    )
    assert result.returncode == 0, result.stderr
    wait_for("the other site knows the model", lambda: sites.entry.offer()["startsFor"], SECONDS)


def first_answer(sites):
    response = sites.entry.client.post(
        "/v1/chat/completions",
        timeout=START_SECONDS,
        headers={"Mesh-Deadline": str(START_SECONDS)},
        json={
            "model": "m",
            "temperature": 0,
            "max_tokens": 12,
            "messages": [{"role": "user", "content": "What is the capital of France?"}],
        },
    )
    assert response.status_code == 200, response.text + sites.gpu.command("jobs").stdout
    return response.json()["choices"][0]["message"]["content"]


def processes_on(host, slurm, job):
    found = []
    for pid in slurm.processes(job):
        with contextlib.suppress(OSError):
            if f"SLURMD_NODENAME={host}".encode() in pathlib.Path(f"/proc/{pid}/environ").read_bytes().split(b"\0"):
                found.append(pid)
    return found


def kill_worker_and_await_free_hosts(sites, slurm):
    [job] = sites.gpu.await_jobs("serving")
    worker_host = slurm.run("scontrol", "show", "hostnames", job["hosts"]).split()[1]
    [worker] = [pid for pid in processes_on(worker_host, slurm, job["id"]) if "--headless" in command_line(pid)]
    os.kill(worker, signal.SIGKILL)
    [failed] = sites.gpu.await_jobs("failed")
    assert f"its worker on {worker_host} has gone" in failed["detail"]
    slurm.await_idle()
    wait_for("no process is left", lambda: not slurm.processes(job["id"]), SECONDS)


def test_a_server_has_a_worker_on_its_second_host_and_fails_with_it(slurm, tmp_path):
    script = 'echo "rank $1 on $SLURMD_NODENAME meets $2"; [ "$3" != --headless ] || while sleep 1; do :; done'
    command = ["sh", "-c", f'{script}; exec "$0" {SERVER[1]} {{socket}}', SERVER[0], "{rank}", "{head}", "{headless}"]
    entry = model(
        command=command, options=["--nodes=2", "--ntasks-per-node=1", "--gpus-per-node=2", "--cpus-per-task=2"]
    )
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        assert sites.entry.ask().status_code == 200
        [job] = sites.gpu.await_jobs("serving")
        wait_for(
            "the worker's line",
            lambda: "rank 1 on gpu02 meets gpu01" in sites.gpu.command("jobs", "log", job["id"]).stdout,
            SECONDS,
        )
        kill_worker_and_await_free_hosts(sites, slurm)


def test_after_stop_or_scancel_only_a_request_brings_another_job(slurm, tmp_path):
    def stop(job):
        assert sites.gpu.command("stop", "m").returncode == 0

    with Sites(tmp_path, [model()], slurm.environment) as sites:
        for count, end in enumerate([stop, lambda job: slurm.run("scancel", job)], 1):
            assert sites.entry.ask().status_code == 200
            wait_for("the request is over", lambda: sites.gpu.jobs("serving")[0]["running"] == 0, SECONDS)
            end(sites.gpu.jobs("serving")[0]["id"])
            sites.gpu.await_jobs("ended", count)
            plan = sites.gpu.plan()
            assert (plan["wanted"], len(plan["jobs"]), slurm.queue()) == (0, count, {})
        assert sites.gpu.command("pin", "m").returncode == 0
        assert "meshnode pin m --off" in sites.gpu.command("stop", "m").stderr


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_real_vllm_serves_one_model_on_two_hosts(slurm, tmp_path):
    # Without --enforce-eager, since vLLM for CPUs then skips a warm-up that its pipeline needs.
    variables = OFFLINE | VLLM_ENVIRONMENT | {"VLLM_USE_AOT_COMPILE": "0", "VLLM_DISABLE_COMPILE_CACHE": "1"}
    setup = "export " + " ".join(f"{name}={value}" for name, value in variables.items())
    with Sites(tmp_path, [], slurm.environment) as sites, names_of_hosts(tmp_path):
        add(
            sites,
            slurm,
            INSTALLED / "chat-model",
            "--environment",
            INSTALLED / "vllm",
            "--nodes",
            2,
            "--gpus",
            2,
            "--time",
            "0:30:00",
            "--setup",
            setup,
            "--server-options",
            "--dtype float32 --max-num-seqs 2",
        )
        assert '"--max-model-len", "auto"' in re.sub(r"\s+", " ", sites.gpu.path.read_text())
        assert "Paris" in first_answer(sites)
        kill_worker_and_await_free_hosts(sites, slurm)


@contextlib.contextmanager
def names_of_hosts(folder):
    """Only in the tests' own namespace."""
    hosts = folder / "hosts"
    hosts.write_text(pathlib.Path("/etc/hosts").read_text() + "\n127.0.0.1 gpu01 gpu02 gpu03\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", "/etc/hosts"], check=True)


def build_image(folder, environment):
    """Has the server in /app, as llama.cpp's own images do, and nothing else but a shell."""
    root = folder / "root"
    shutil.copytree(INSTALLED / "llama-cpp/lib", root / "lib", symlinks=True)
    shutil.copytree(INSTALLED / "llama-cpp/bin", root / "app", symlinks=True)
    libraries = subprocess.check_output(["ldd", root / "app/llama-server", "/bin/sh"], text=True)
    for path in {"/bin/sh", *re.findall(r"\s(/\S+) \(0x", libraries)}:
        if not path.startswith(str(root)):
            (root / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, root / path[1:])
    image = folder / "llama.sif"
    subprocess.run(
        [INSTALLED / "apptainer/bin/apptainer", "build", "--mksquashfs-args", "-noD -noF", image, root],
        env=environment,
        check=True,
    )
    return image


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_real_llama_cpp_serves_a_gguf_file_from_an_apptainer_image(slurm, tmp_path):
    path = f"{INSTALLED}/apptainer/bin:{slurm.environment['PATH']}"
    image = build_image(tmp_path, os.environ | {"PATH": path})
    weights = next((ROOT / ".build-real-llm").rglob("*.gguf"))
    with Sites(tmp_path, [], slurm.environment) as sites:
        add(
            sites,
            slurm,
            weights,
            "--image",
            image,
            "--setup",
            f"export PATH={path} APPTAINER_NO_PRIVS=1",
            "--context",
            1024,
            "--server-options",
            "--threads 1",
        )
        assert "Paris" in first_answer(sites)
        [job] = sites.gpu.await_jobs("serving")
        assert sites.gpu.command("stop", "m").returncode == 0
        wait_for("no process is left", lambda: not slurm.queue() and not slurm.processes(job["id"]), SECONDS)


@pytest.mark.long
def test_with_default_settings_a_job_that_cannot_reach_its_node_ends_and_says_so(slurm, tmp_path):
    with Sites(
        tmp_path, [model(nodeAddress="127.0.0.1:9", start={"expectedSeconds": 600})], slurm.environment
    ) as sites:
        sites.gpu.ask(headers={"Mesh-Deadline": "1"})
        [job] = sites.gpu.await_jobs("failed", seconds=2 * SECONDS)
        assert slurm.used_seconds(job["id"]) < 120
        wait_for(
            "status has the cause",
            lambda: "cannot reach the node at 127.0.0.1:9" in sites.gpu.command("status", "--json").stdout,
            SECONDS,
        )


def test_the_finding_of_a_held_job_goes_with_the_command_that_it_names(slurm, tmp_path):
    with Sites(tmp_path, [model(options=["--hold"])], slurm.environment) as sites:
        sites.gpu.ask(headers={"Mesh-Deadline": "1"})
        sites.gpu.await_state("failed")
        [advice] = [finding["advice"] for finding in findings(sites.gpu) if "is held" in finding["what"]]
        assert sites.gpu.command(*advice.partition("meshnode ")[2].split()).returncode == 0
        wait_for("the finding goes", lambda: "is held" not in str(findings(sites.gpu)) and not slurm.queue(), SECONDS)

"""Shared jobs on the node's own machine, at a stand-in for PBS, and through Globus Compute. Tests/Cluster has Slurm."""

import concurrent.futures
import contextlib
import json
import os
import signal
import subprocess

import pytest

from jobs.test_pbs import pbs  # noqa: F401
from testkit.clients.browser import Browser, Page
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS, Traffic, model
from testkit.rigs.nodes import TOKENS
from testkit.rigs.shared_sites import PATIENT, SharedSites, tenant
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation


def test_servers_get_their_gpus_out_of_the_jobs(tmp_path):
    models = [tenant(tmp_path, name, gpus) for name, gpus in {"a": 0.25, "b": 0.75, "large": 2}.items()]
    with SharedSites(tmp_path, models, gpus=3, setup="export ROCR_VISIBLE_DEVICES=4,6,7") as sites:
        assert sites.entry.ask(name="a").status_code == 200
        assert [sites.answer(name) for name in ("b", "large")] == ["b Hello.", "large Hello."]
        assert [(start["share"], start["variables"]) for start in sites.starts()] == [
            (0.225, ["4", "4", "4", None]), (0.675, ["4", "4", "4", None]), (0.9, ["6,7", "6,7", "6,7", None])]
        [job] = sites.shared()["jobs"]
        # A server takes requests a moment before its planner has seen it answer.
        for entry in models:
            sites.gpu.await_jobs("serving", name=entry["id"])
        lines = sites.gpu.command("jobs").stdout.splitlines()
        assert lines[:4] == [
            "@gpus: wants 1 of at most 1 shared jobs", f"  job {job['id']} GPU 0: a 0.25 (serving), b 0.75 (serving)",
            f"  job {job['id']} GPU 1: large (serving)", f"  job {job['id']} GPU 2: large (serving)"]
        assert "loading b" in sites.gpu.command("jobs", "log", "b#1").stdout
        assert "starting b on GPUs 4" in sites.gpu.command("jobs", "log", job["id"]).stdout
        checked = run("doctor", "--config", sites.gpu.path, "--submit", environment={"HOME": str(tmp_path)}).stdout
        assert "gpus: probe passed" in checked


def test_the_console_draws_the_gpus_over_time(tmp_path):
    models = [tenant(tmp_path, name, gpus) for name, gpus in {"a": 0.25, "b": 0.5, "large": 2}.items()]
    with SharedSites(tmp_path, models) as sites, Browser(tmp_path) as browser:
        for name in ("large", "a", "b"):
            sites.answer(name)
        page = Page(browser)
        page.go(f"{sites.gpu.api}/mesh/console#/model/a")
        page.wait("document.querySelector('input[name=token]') !== null")
        page.evaluate(f"document.querySelector('input[name=token]').value = '{TOKENS['operator']}';"
                      "document.querySelector('form').requestSubmit()")
        page.wait("document.querySelector('.gpus') !== null")
        drawn = page.evaluate("[...document.querySelectorAll('.gpus .track')].map(track => [...track.children].map("
                              "turn => `${turn.textContent} ${turn.style.getPropertyValue('--offset')}`))")
        assert drawn == [["large 0", "a 0", "b 0.25"], ["large 0"]] and page.errors == []


def test_an_idle_model_makes_room_first_and_a_busy_one_is_never_cut(tmp_path):
    models = [tenant(tmp_path, "busy"), tenant(tmp_path, "idle"), tenant(tmp_path, "new"), tenant(tmp_path, "large", 2)]
    with SharedSites(tmp_path, models) as sites, concurrent.futures.ThreadPoolExecutor() as users:
        held = users.submit(sites.answer, "busy", f"hold {tmp_path}")
        wait_for("it is busy", (tmp_path / "busy").exists, SECONDS)
        sites.answer("idle")
        sites.answer("new")
        assert set(sites.running()) == {"busy", "new"}
        assert sites.entry.await_state("stopped", "idle")["stateReason"] == "released: it makes room for new"

        large = users.submit(sites.answer, "large")
        sites.gpu.await_jobs("draining", name="busy")
        offer = sites.entry.await_state("queued", "large")
        assert offer["etaSeconds"] > 0 and offer["stateReason"].startswith("it waits for the GPUs of busy")
        assert "large has waited" in sites.gpu.command("jobs").stdout
        (tmp_path / "released").touch()
        assert held.result().startswith("busy hold") and large.result() == "large Hello."


@pytest.mark.long
def test_users_of_more_models_than_fit_take_turns_without_a_failure(tmp_path):
    sizes = {"a": 1, "b": 1, "c": 0.5, "large": 2}
    with SharedSites(tmp_path, [tenant(tmp_path, name, gpus) for name, gpus in sizes.items()]) as sites:
        traffic = [Traffic(sites.gpu, name, tokens=10) for name in sizes]
        with contextlib.ExitStack() as users:
            for each in traffic:
                users.enter_context(each.clients(6))
            wait_for("each has had two turns", lambda: all(len(sites.starts(name)) >= 2 for name in sizes), 2 * SECONDS)
        assert [each.failures for each in traffic] == [[]] * len(sizes)
        assert all(each.served[each.name] > 6 * len(sites.starts(each.name)) for each in traffic)


def test_pinned_models_and_those_of_owners_stay(tmp_path):
    models = [tenant(tmp_path, "pinned", servers={"min": 1}), tenant(tmp_path, "own"), tenant(tmp_path, "other"),
              tenant(tmp_path, "large", 2)]
    with SharedSites(tmp_path, models) as sites:
        sites.answer("own")
        for refused in (sites.entry.ask(name="other"), sites.gpu.ask(name="other", service_tier="flex")):
            assert refused.status_code == 503 and "in use by models that come first" in refused.text
        sites.answer("other")
        assert "beside the pinned models" in sites.gpu.ask(name="large").text
        assert sites.await_problem("crowded")["what"] == "no job has room for large beside its pinned models"
        assert set(sites.running()) == {"pinned", "other"} and len(sites.starts("pinned")) == 1


@pytest.mark.parametrize("killed", ["pid", "keeper"])
def test_a_crash_leaves_the_others_alone_and_its_processes_end_before_the_next_start(tmp_path, killed):
    models = [tenant(tmp_path, "crashes", habits=("--worker",)), tenant(tmp_path, "stays", servers={"min": 1}),
              tenant(tmp_path, "next")]
    with SharedSites(tmp_path, models) as sites:
        sites.answer("crashes")
        sites.answer("stays")
        with Traffic(sites.gpu, "stays").clients(1) as traffic:
            os.kill(sites.starts("crashes")[0][killed], signal.SIGKILL)
            sites.gpu.await_jobs("failed", name="crashes")
            sites.answer("next")
        assert traffic.failures == [] and set(sites.running()) == {"stays", "next"}


def test_servers_that_ignore_signals_or_never_load_lose_their_gpus(tmp_path):
    models = [tenant(tmp_path, "deaf", habits=("--deaf", "--worker")), tenant(tmp_path, "next"),
              tenant(tmp_path, "slow", 1, "--load-seconds", "3600", habits=("--deaf",))]
    with SharedSites(tmp_path, models, gpus=1) as sites:
        sites.answer("deaf")
        assert "did not answer within 30 s" in sites.gpu.ask(name="slow", headers=PATIENT).text
        sites.answer("next")
        assert set(sites.running()) == {"next"}


def test_a_job_with_fewer_gpus_than_declared_uses_those_that_it_has(tmp_path):
    with SharedSites(tmp_path, [tenant(tmp_path, "a"), tenant(tmp_path, "b")],
                     setup="export CUDA_VISIBLE_DEVICES=GPU-5e1f") as sites:
        sites.answer("a")
        assert sites.await_problem("gpus")["what"].endswith("has 1 GPUs, not 2")
        listed = sites.gpu.command("jobs").stdout
        assert "GPU 0: a" in listed and "GPU 1:" not in listed
        wait_for("status says so", lambda: "has 1 GPUs, not 2" in sites.entry.command("status", "--json").stdout,
                 SECONDS)
        sites.answer("b")
        assert sites.running() == {"b": ["GPU-5e1f"]}
        checked = run("doctor", "--config", sites.gpu.path, "--submit", environment={"HOME": str(tmp_path)})
        assert checked.returncode == 1 and "has 1 of the 2 GPUs" in checked.stdout


def test_a_node_that_is_killed_during_a_swap_finds_its_servers_again(tmp_path):
    models = [tenant(tmp_path, "old", habits=("--deaf",)), tenant(tmp_path, "new"),
              tenant(tmp_path, "stays", servers={"min": 1})]
    with SharedSites(tmp_path, models) as sites, concurrent.futures.ThreadPoolExecutor() as users:
        sites.answer("stays")
        sites.answer("old")
        users.submit(sites.gpu.ask, name="new")
        sites.gpu.await_jobs("draining", name="old")
        sites.gpu.kill()
        sites.gpu.start()
        assert [sites.answer(name) for name in ("new", "stays")] == ["new Hello.", "stays Hello."]
        assert [start["model"] for start in sites.starts()] == ["stays", "old", "new"]
        assert len(sites.shared()["jobs"]) == 1


def test_a_local_job_ends_before_the_next_and_goes_with_its_last_model(tmp_path):
    kept = tenant(tmp_path, "kept", servers={"min": 1})
    with SharedSites(tmp_path, [kept]) as sites, concurrent.futures.ThreadPoolExecutor() as users:
        held = users.submit(sites.answer, "kept", f"hold {tmp_path}")
        wait_for("it is busy", (tmp_path / "kept").exists, SECONDS)
        sites.gpu.reload(models=[kept, tenant(tmp_path, "added")])
        sites.gpu.await_jobs("draining", name="kept")
        assert len(sites.shared()["jobs"]) == 1
        (tmp_path / "released").touch()
        assert held.result().startswith("kept hold")
        assert [sites.answer(name) for name in ("added", "kept")] == ["added Hello.", "kept Hello."]
        assert [job["state"] for job in sites.shared()["jobs"]] == ["ended", "serving"]
        sites.gpu.reload(models=[])
        wait_for("nothing is left", lambda: not any(sites.gpu.read("/mesh/jobs").values()), SECONDS)
        assert sites.running() == {}


def test_a_changed_gpu_setting_replaces_the_job(tmp_path):
    with SharedSites(tmp_path, [tenant(tmp_path, "a", servers={"min": 1})]) as sites:
        sites.answer("a")
        sites.gpu.reload(sharedJobs=[{**sites.job, "gpuMemoryFraction": 0.75}])
        wait_for("the new share", lambda: [start["share"] for start in sites.starts()] == [0.9, 0.75], SECONDS)
        check = "echo 'ECC error'\n[ $CUDA_VISIBLE_DEVICES = 0 ]"
        sites.gpu.reload(sharedJobs=[{**sites.job, "gpuMemoryFraction": 0.75, "gpuCheck": check}])
        checked = run("doctor", "--config", sites.gpu.path, "--submit", environment={"HOME": str(tmp_path)})
        assert "GPU 1 fails gpuCheck: exit code 1: ECC error" in " ".join(checked.stdout.split())
        wait_for("a third job", lambda: len({start["job"] for start in sites.starts()}) == 3, SECONDS)


def test_a_cancelled_job_finishes_its_requests_and_is_replaced(tmp_path):
    with SharedSites(tmp_path, [tenant(tmp_path, "a")]) as sites, concurrent.futures.ThreadPoolExecutor() as users:
        held = users.submit(sites.answer, "a", f"hold {tmp_path}")
        wait_for("it is busy", (tmp_path / "a").exists, SECONDS)
        assert sites.gpu.command("jobs", "cancel", sites.shared()["jobs"][0]["id"]).returncode == 0
        sites.gpu.await_jobs("draining", name="a")
        (tmp_path / "released").touch()
        assert held.result().startswith("a hold") and sites.answer("a") == "a Hello."
        assert [job["state"] for job in sites.shared()["jobs"]] == ["ended", "serving"]


def test_a_shared_job_takes_its_most_models(tmp_path):
    models = [tenant(tmp_path, f"{'long-name-' * 20}{number}", 0.5) for number in range(256)]
    with SharedSites(tmp_path, []) as sites:
        sites.gpu.reload(models=models)
        assert sites.answer(models[-1]["id"]).endswith("Hello.")
        sites.gpu.path.write_text(json.dumps({**sites.gpu.settings, "models": [*models, tenant(tmp_path, "more")]}))
        assert "has 257 models; allowed: at most 256" in run("check", sites.gpu.path).stderr


def test_arguments_do_not_skip_a_shared_jobs_setup(tmp_path, pbs):  # noqa: F811
    (pbs / "qsub").unlink()
    (pbs / "qsub").touch(0o755)
    (pbs / "qsub").write_text("#!/bin/sh\ncat >~/new && mv ~/new ~/script && echo 1.pbs01\n")
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    models = [tenant(tmp_path, "a", servers={"min": 1})]
    with SharedSites(tmp_path, models, environment, scheduler="pbs", setup="exec touch ~/prepared"):
        wait_for("the script", (tmp_path / "script").exists, SECONDS)
    subprocess.run(["bash", tmp_path / "script", "--port", "1"], env=environment, check=True, timeout=SECONDS)
    assert (tmp_path / "prepared").exists()


def test_a_successor_brings_the_models_up_before_it_takes_over(tmp_path, pbs):  # noqa: F811
    models = [tenant(tmp_path, "used"), tenant(tmp_path, "idle", 0.5)]
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    with SharedSites(tmp_path, models, environment, scheduler="pbs") as sites:
        sites.answer("idle")
        sites.answer("used")
        with Traffic(sites.entry, "used").clients(2) as traffic:
            sites.gpu.reload(sharedJobs=[{**sites.job, "setup": "echo changed"}])
            wait_for("the first job ends",
                     lambda: [job["state"] for job in sites.shared()["jobs"]] == ["ended", "serving"], SECONDS)
            traffic.await_answer_of("used")
        assert traffic.failures == [] and set(sites.running()) == {"used", "idle"}


# The planner's own waits take most of the default time limit.
@pytest.mark.long
@pytest.mark.timeout(6 * SECONDS)
def test_swapping_brings_a_second_job_which_goes_when_its_model_idles(tmp_path, pbs):  # noqa: F811
    models = [tenant(tmp_path, name, start={"idleSeconds": 5}) for name in "abc"]
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    with SharedSites(tmp_path, models, environment, scheduler="pbs", gpus=1, max=2) as sites:
        with Traffic(sites.gpu, "a").clients(1) as staying:
            with Traffic(sites.gpu, "b").clients(1), Traffic(sites.gpu, "c").clients(1):
                jobs = wait_for("a second job", lambda: (jobs := sites.shared()["jobs"])[1:] and jobs, 2 * SECONDS)
                assert jobs[1]["reason"] == "swapping costs more than another job"
                wait_for("it is used", lambda: len(sites.running()) == 2, SECONDS)
            [ended] = wait_for("one job ends", lambda: [
                job for job in sites.shared()["jobs"] if job["state"] == "ended"], 2 * SECONDS)
            assert ended["detail"] == "the models in use fit into fewer jobs"
        assert staying.failures == []


def test_a_model_moves_between_its_own_jobs_and_a_shared_one(tmp_path, pbs):  # noqa: F811
    own = model("m", "--label", "own", scheduler="pbs", servers={"min": 1})
    shared = tenant(tmp_path, "m", servers={"min": 1})
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    with SharedSites(tmp_path, [own], environment, scheduler="pbs") as sites:
        sites.entry.await_state("running")
        with Traffic(sites.entry).clients(2) as traffic:
            for ended, (entry, label) in enumerate([(shared, "m"), (own, "own")], start=1):
                sites.gpu.reload(models=[entry])
                traffic.await_answer_of(label)
                sites.gpu.await_jobs("ended", ended)
        assert traffic.failures == []
        wait_for("the shared job is gone", lambda: not sites.gpu.read("/mesh/jobs")["sharedJobs"], SECONDS)


def test_an_endpoint_fixes_the_commands(tmp_path, pbs):  # noqa: F811
    models = [tenant(tmp_path, name) for name in ("a", "b", "unknown")]
    commands = {entry["id"]: entry["backend"].pop("command") for entry in models}
    del commands["unknown"]
    recipe = {"commands": commands, "gpuMemoryFraction": 0.5, "gpuCheck": "echo $CUDA_VISIBLE_DEVICES >>~/checked"}
    (tmp_path / "gpus.json").write_text(json.dumps(recipe))
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path), "MESHNODE_JOBS": str(tmp_path),
                   "MESHNODE_SCHEDULER": "pbs"}
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET)
    with emulation(tmp_path, endpoints=[{"id": ENDPOINT, "name": "login", "environment": environment}]) as globus:
        compute = {"clientId": CLIENT, "secretFile": str(tmp_path / "secret"),
                   "services": dict.fromkeys(("auth", "groups", "compute"), globus.url)}
        with SharedSites(tmp_path, models, settings={"globusCompute": compute}, scheduler="globusCompute",
                         endpoint=ENDPOINT, gpus=1) as sites:
            assert [sites.answer(name) for name in "ab"] == ["a Hello.", "b Hello."]
            assert [start["share"] for start in sites.starts()] == [0.5, 0.5]
            assert (tmp_path / "checked").read_text().split().count("0") >= 2
            assert "its job has no command for it" in sites.gpu.ask(name="unknown").text
            assert "gpus.json in MESHNODE_JOBS has no command for unknown" in str(sites.shared()["problems"])
            log = sites.gpu.command("jobs", "log", sites.gpu.plan("a")["jobs"][0]["name"]).stdout
            assert "only on the login node" in log and "is attached" not in log

            # A removal replaces no job. A node that starts reads the recipe at once.
            del commands["a"]
            (tmp_path / "gpus.json").write_text(json.dumps(recipe))
            sites.gpu.reload(models=models[1:2])
            sites.gpu.kill()
            sites.gpu.start()
            sites.gpu.await_jobs("serving", name="b")
            assert sites.answer("b") == "b Hello." and len(sites.shared()["jobs"]) == 1


@pytest.mark.parametrize("job, backends, words", [
    ({}, [{"gpus": 3}], 'the model "m0" needs 3 GPUs, and a job of gpus has 2'),
    ({}, [{"gpus": 1.5}], "a whole number, or a share of one GPU"),
    ({}, [{"sharedJob": "gpu"}], 'names the shared job "gpu", which sharedJobs does not define'),
    ({}, [{"command": []}], "has no backend.command"),
    ({}, [{"gpus": 0.6}] * 3, "take 2 such jobs; raise max or gpus, or lower a min"),
    ({"gpuMemoryFraction": 90}, [{}], "a number from 0.1 to 1"),
    ({"scheduler": "globusCompute", "endpoint": ENDPOINT, "gpuCheck": "true"}, [{}], "belongs in the recipe"),
    ({"max": 2}, [{}], "a second local job would have the same GPUs"),
    ({"options": ["-p", "gpu"]}, [{}], "unknown key")])
def test_bad_settings_are_named(tmp_path, job, backends, words):
    models = [{"id": f"m{index}", "servers": {"min": 1},
               "backend": {"kind": "job", "sharedJob": "gpus", "command": ["server", "{socket}"], **backend}}
              for index, backend in enumerate(backends)]
    path = tmp_path / "node.json5"
    path.write_text(json.dumps({"sharedJobs": [{"name": "gpus", "scheduler": "local", "gpus": 2, **job}],
                                "models": models}))
    assert words in run("check", path).stderr


def test_check_warns_of_servers_that_may_escape_their_job(tmp_path):
    docker = ["docker", "run", "-e", "CUDA_VISIBLE_DEVICES"]
    cases = [
        (1, ["vllm", "serve", "-e"], None), (2, ["srun"], None), (1, docker, None), (1, ["env", "A=b", *docker], None),
        (1, ["apptainer", "exec", "--nv"], None),
        (1, ["sh", "-c", 'apptainer exec -e --env "CUDA_VISIBLE_DEVICES=${CUDA_VISIBLE_DEVICES}"'], None),
        (1, ["sh", "-c", "cd /w;/usr/bin/srun vllm"], "uses srun"), (2, ["mpiexec"], "uses mpiexec"),
        (1, ["ssh", "gpu01"], "uses ssh"), (1, ["apptainer", "exec", "--cleanenv"], "drops the GPU variables"),
        (1, ["sh", "-c", " ".join(docker)], "hides the container's id"),
        (1, [*docker, "--cidfile=id"], "hides the container's id"),
        (1, ["podman", "run", "-e", "CUDA_VISIBLE_DEVICES=0"], "no GPU variable")]
    models = [{"id": f"m{index}",
               "backend": {"kind": "job", "sharedJob": "gpus", "gpus": gpus, "command": [*command, "{socket}"]}}
              for index, (gpus, command, _) in enumerate(cases)]
    with SharedSites(tmp_path, []) as sites:
        sites.gpu.path.write_text(json.dumps({**sites.gpu.settings, "models": models}))
        checked = run("check", sites.gpu.path)
    assert checked.returncode == 0, checked.stderr
    for index, (_, command, words) in enumerate(cases):
        lines = [line for line in checked.stderr.splitlines() if f"models[{index}].backend.command" in line]
        assert len(lines) == bool(words) and all(words in line for line in lines), command

"""One fault in a shared job stays one fault: of a GPU, of a model, or of the setup."""

import concurrent.futures

from testkit.processes import wait_for
from testkit.rigs.facility import Facility, await_finding, fallible_tenant, refusal
from testkit.rigs.job_sites import SECONDS


def test_a_faulty_gpu_is_left_out_and_a_model_that_needs_it_gets_another_host(tmp_path):
    (tmp_path / "gpu01-0.faulty").touch()
    models = [fallible_tenant(tmp_path, name, gpus) for name, gpus in {"a": 1, "b": 1, "c": 1, "large": 4}.items()]
    with Facility(tmp_path, models, gpus=4) as sites:
        assert [sites.answer(name) for name in "ab"] == ["a Hello.", "b Hello."]
        words = "job 1 on gpu01 leaves out GPU 0 (a, b have failed to start there)"
        await_finding(sites.entry, words)
        sites.gpu.kill()
        sites.gpu.start()
        assert sites.await_problem("faulty")["what"] == words
        sites.answer("c")
        assert len(sites.starts("c")) == 1 and sites.states() == ["RUNNING"]

        sites.answer("large")
        assert [job["options"].get("--exclude") for job in sites.submitted()] == [None, "gpu01"]
        assert [start["job"] for start in sites.starts("large")] == ["2"]


def test_models_that_fail_everywhere_condemn_no_gpu(tmp_path):
    broken = [fallible_tenant(tmp_path, name, 1, "--crash-if", str(tmp_path)) for name in "ab"]
    with Facility(tmp_path, [*broken, fallible_tenant(tmp_path, "large", 2)]) as sites:
        for name in "ab":
            assert "failed" in refusal(sites.gpu, name, SECONDS - 5)
            assert {gpu for start in sites.starts(name) for gpu in start["gpus"]} == {"0", "1"}
        sites.answer("large")
        assert sites.states() == ["RUNNING"] and "leaves out" not in sites.gpu.log


def test_no_server_loads_or_stops_while_another_loads_on_its_gpu(tmp_path):
    sizes = {"old": 0.25, "first": 0.25, "second": 0.25, "apart": 1}
    models = [fallible_tenant(tmp_path, name, gpus, start={"expectedSeconds": 20}) for name, gpus in sizes.items()]
    (tmp_path / "first.hangs").touch()
    with concurrent.futures.ThreadPoolExecutor() as users, Facility(tmp_path, models) as sites:
        sites.answer("old")
        first = users.submit(sites.answer, "first")
        wait_for("it loads", lambda: sites.starts("first"), SECONDS)
        sites.gpu.reload(models=models[1:])
        sites.gpu.await_jobs("draining", name="old")
        # A start on the other GPU shows that the job has followed later orders. The pin keeps `second` away from it.
        assert sites.gpu.command("pin", "apart").returncode == 0
        sites.answer("apart")
        second = users.submit(sites.answer, "second")
        wait_for("it waits or loads", lambda: sites.starts("second")
                 or "waits for the GPUs of first" in sites.entry.offer("second")["stateReason"], SECONDS)
        assert sites.running() == {"old": ["0"], "first": ["0"], "apart": ["1"]}
        (tmp_path / "first.hangs").unlink()
        assert [first.result(), second.result()] == ["first Hello.", "second Hello."]
        wait_for("it stops after the loads", lambda: "old" not in sites.running(), SECONDS)


def test_a_setup_has_as_long_as_the_site_says(tmp_path):
    with Facility(tmp_path, [fallible_tenant(tmp_path, "m", servers={"min": 1})], setup="sleep 3600",
                  setupSeconds=10) as sites:
        wait_for("users read of the setup", lambda: "runs its setup" in sites.entry.offer()["stateReason"], SECONDS)
        wait_for("the job is cancelled", lambda: sites.states()[0] != "RUNNING", SECONDS)
        assert "within 10 s, the shared job's setupSeconds" in sites.shared()["jobs"][0]["detail"]

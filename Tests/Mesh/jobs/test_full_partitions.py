"""Changes of a shared job's models, and groups of models, while a partition has no room for another job."""

import re

from testkit.processes import wait_for
from testkit.rigs.facility import Facility, await_finding, refusal
from testkit.rigs.job_sites import SECONDS, Traffic, model
from testkit.rigs.shared_sites import tenant
from testkit.standalone.slurm_stand_in import QUEUE_SECONDS


def is_estimate_of_queue(message):
    found = re.search(r"expected in (\d+) s", message)
    return found is not None and int(found[1]) > QUEUE_SECONDS / 2


def test_changed_models_run_by_their_old_commands_until_the_successor_runs(tmp_path):
    kept = tenant(tmp_path, "kept")
    with Facility(tmp_path, [kept, tenant(tmp_path, "changed"), tenant(tmp_path, "grown")], gpus=4) as sites:
        sites.answer("kept")
        sites.fill()
        sites.gpu.reload(models=[kept, tenant(tmp_path, "changed", 1, "--label", "new"),
                                 tenant(tmp_path, "grown", 2, "--label", "new")])
        sites.await_states("RUNNING", "PENDING")
        assert [sites.answer(name) for name in ("changed", "grown")] == ["changed Hello.", "grown Hello."]
        with Traffic(sites.gpu, "changed").clients(1) as changed, Traffic(sites.gpu, "grown").clients(1) as grown:
            sites.free()
            changed.await_answer_of("new")
            grown.await_answer_of("new")
            wait_for("the first job ends", lambda: sites.states()[0] != "RUNNING", SECONDS)
        assert changed.failures + grown.failures == []
        assert [(start["job"], len(start["gpus"])) for start in sites.starts("grown")] == [("1", 1), ("2", 2)]


def test_a_new_model_waits_for_the_successor_and_a_removed_one_needs_none(tmp_path):
    models = [tenant(tmp_path, name) for name in ("kept", "later", "removed")]
    with Facility(tmp_path, models) as sites:
        sites.answer("kept")
        sites.fill()
        sites.gpu.reload(models=[*models, tenant(tmp_path, "new")])
        message = refusal(sites.gpu, "new")
        assert is_estimate_of_queue(message), message
        await_finding(sites.entry, "no running job has the command of new, and job 2 is still queued")

        sites.gpu.reload(models=models)
        sites.await_states("RUNNING", "CANCELLED")
        sites.gpu.reload(models=models[:2])
        # This start shows that the node has planned with the new settings.
        sites.answer("later")
        assert sites.states() == ["RUNNING", "CANCELLED"] and sites.shared()["problems"] == []
        assert [start["isRunning"] for start in sites.starts("kept")] == [True]


def test_a_group_answers_by_the_member_whose_partition_has_room(tmp_path):
    members = [model(name, "--label", name, options=[f"--partition={name}"]) for name in ("first", "second")]
    with Facility(tmp_path, members, {"modelGroups": {"any": ["first", "second"]}}) as sites:
        sites.fill("first")
        assert sites.answer("any") == "second Hello."


def test_a_group_starts_one_of_two_equally_slow_members(tmp_path):
    members = [model(name, "--load-seconds", "600", start={"expectedSeconds": 600}) for name in ("first", "second")]
    with Facility(tmp_path, members, {"modelGroups": {"any": ["first", "second"]}}) as sites:
        assert "first is being started" in refusal(sites.gpu, "any")
        sites.entry.await_state("starting", "first")
        assert "first is being started" in refusal(sites.gpu, "any")
        assert sites.states() == ["RUNNING"] and sites.gpu.plan("second")["jobs"] == []

"""A lab's workstation in the federation of a released program, which knows no people by name."""

import shlex

import pytest
from releases import RELEASES

from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS, Lab, stand_in_ollama


@pytest.mark.slow_per_release
@pytest.mark.timeout(300)
def test_a_person_uses_the_models_of_a_release(tmp_path, released, release):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        workstation = lab.workstation
        lab.start_facility(released)
        workstation.start("share")
        key = workstation.run("users", "add", "alice", "--key")
        workstation.run("federation", "join", "-", "--offer-models", stdin=lab.invitation())
        workstation.stop()
        workstation.start("share")
        assert lab.await_answer(key, "big").headers["x-mesh-site"] == "hpc"
        lab.await_answer(key, "smol")
        wait_for("the release uses a discovered model", lambda: lab.ask_at_facility("smol").is_success, SECONDS)

        printed = workstation.run("federation", "leave")
        if release in RELEASES[4:]:
            assert "the other sites know" in printed and "federation revoke" not in printed
        else:
            # These releases cannot be told of a departure, so their operator gets a command.
            assert "it runs a release before" in printed
            [command] = [line for line in printed.splitlines() if "federation revoke" in line]
            assert "revoked physics" in lab.facility.run(*shlex.split(command)[1:])
        assert lab.await_answer(key, "smol").headers["x-mesh-site"] == "gpu1"


@pytest.mark.parametrize("release", RELEASES[3:])
def test_a_backup_of_a_release_is_restored_on_a_new_machine(tmp_path, released):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        lab.workstation.start("share", program=released)
        key = lab.workstation.run("users", "add", "alice", "--key")
        assert lab.workstation.execute(released, "backup", tmp_path / "backup").returncode == 0
        new = lab.replace_workstation()
        said = new.run("restore", tmp_path / "backup")
        assert ("lacks the root key" in said) != (new.shared / "federation/root.key").exists()
        new.start("share")
        assert "alice" in new.run("users", "list")
        lab.await_answer(key, "smol")

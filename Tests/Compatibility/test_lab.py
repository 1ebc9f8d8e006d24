"""A lab's workstation in the federation of the last release."""

from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS, Lab, stand_in_ollama


def test_a_person_uses_the_models_of_a_release(tmp_path, released):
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
        assert "the other sites know" in printed and "federation revoke" not in printed
        assert lab.await_answer(key, "smol").headers["x-mesh-site"] == "gpu1"

"""From a joined node to answers at another site, by commands alone. docs/assess/comparison.md counts them."""

import json
import re

from facility import SECONDS, Facility

from testkit.processes import wait_for
from testkit.rigs.harness import ROOT, run
from testkit.rigs.job_sites import Node
from testkit.stand_ins.model_hub import model_files, write_model


class Operator:
    """Counts the commands that it runs."""

    def __init__(self, facility: Facility, node: Node):
        self.facility, self.node = facility, node
        self.commands = 0

    def meshnode(self, *arguments: object) -> str:
        self.commands += 1
        result = run(*arguments, "--config", self.node.path, seconds=SECONDS)
        print(result.stdout, result.stderr)
        assert result.returncode == 0
        return result.stdout + result.stderr

    def add(self, name: str, *options: object) -> str:
        weights = write_model(self.facility.folder / "weights" / name, model_files())
        return self.meshnode("add", weights, "--start-for", "hub", *options)

    def install_recipe(self, printed: str) -> None:
        self.commands += 1
        [command] = re.findall(r"install -D .*", printed)
        self.facility.shell(command)

    def ask_at_hub(self, model: str) -> str:
        """Returns the job that has answered."""
        wait_for("the offer", lambda: self.facility.hub.offer(model)["startsFor"] == ["hub"], SECONDS)
        # The request that `add` prints has this field too.
        answer = self.facility.chat(model=model, headers={"Mesh-Deadline": "3600"})
        assert answer.headers.get("X-Mesh-Site") == "gpu" and answer.is_success, answer.text
        return answer.json()["choices"][0]["message"]["content"].split()[0]


def documented_commands(row: str) -> int:
    return int(re.search(rf"\| {row} \| \*\*(\d+)", (ROOT / "docs/assess/comparison.md").read_text())[1])


def test_shared_and_own_jobs_answer_at_another_site():
    with Facility("job", is_bare=True) as facility, facility.node("gpu") as gpu:
        printed = facility.run_setup("--config", gpu.path, "--scheduler", "slurm", "--login-domain", "anl.gov")
        print(printed)
        [endpoint] = re.findall(r'"endpoint_id": "(.{36})"', facility.start_endpoints(printed.split("\n\n")[2]))
        gpu.kill()
        gpu.start()
        job = ["--endpoint", endpoint, "--scheduler", "slurm", "--account", "0123", "--queue", "gpu",
               "--environment", facility.home / "environment", "--mem", "1G"]

        operator = Operator(facility, gpu)
        operator.add("first", *job, "--shared-job", "a100", "--job-gpus", "1", "--gpus", "0.5")
        operator.install_recipe(operator.add("second", "--shared-job", "a100", "--gpus", "0.5"))
        operator.meshnode("globus", "check")
        [shared] = {operator.ask_at_hub(model) for model in ("first", "second")}
        assert facility.jobs() == [shared]
        assert operator.commands == documented_commands("Two models in a shared job")

        operator = Operator(facility, gpu)
        operator.install_recipe(operator.add("third", *job))
        operator.meshnode("globus", "check")
        assert {shared, operator.ask_at_hub("third")} == set(facility.jobs())
        assert operator.commands == documented_commands("A model with its own jobs")

        # The operator forgets to install the recipe.
        operator.add("fourth", "--shared-job", "a100", "--gpus", "0.5")
        fault = "a100.json in MESHNODE_JOBS has no command for fourth"
        wait_for("the finding", lambda: fault in " ".join(facility.hub.command("status").stdout.split()), SECONDS)
        doctor = run("doctor", "--config", gpu.path, "--submit", "--json", seconds=SECONDS)
        said = str(json.loads(doctor.stdout)["findings"])
        assert doctor.returncode == 1 and fault in said and "job of third: probe passed" in said

        # After a restart, a server's log comes from the endpoint.
        gpu.kill()
        gpu.start()
        log = gpu.command("jobs", "log", gpu.plan("first")["jobs"][-1]["name"]).stdout
        assert "loading first" in log and "only on the login node" in log

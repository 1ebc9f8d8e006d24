"""A researcher's first day, without root, Swift or an editor: the wheel, `share`, `add`, and a table on real vLLM.

The cluster has no internet, so the model is in the user's cache of Hugging Face, as `add` advises.
"""

import contextlib
import csv
import json
import math
import pathlib
import pwd
import shutil
import subprocess
import tempfile
import time

import pytest

from testkit.processes import wait_for
from testkit.real.programs import INSTALLED, OFFLINE, START_SECONDS, VLLM_ENVIRONMENT
from testkit.rigs.login_nodes import on_nfs
from testkit.rigs.wheel import pack

pytestmark = pytest.mark.long

USER = pwd.getpwnam("nobody")
REPOSITORY = "HuggingFaceTB/SmolLM2-135M-Instruct"
MODEL = "smollm2-135m-instruct"
WALLTIME_SECONDS = 240
TRIAL_ROWS = 20
#: The login node's address in the cluster's network, which exists only in this test.
ADDRESS = "192.0.2.10"


class Account(contextlib.ExitStack):
    """A user whose home seems to be on NFS. All its mounts are in the tests' own namespace."""

    def __init__(self, slurm):
        super().__init__()
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="first-day-")))
        self.folder.chmod(0o755)
        self.home = self.folder / "home"
        self.home.mkdir()
        shutil.chown(self.home, USER.pw_uid, USER.pw_gid)
        self.mount("-t", "tmpfs", "tmpfs", "/var/tmp")
        environment = slurm.environment | on_nfs(self.home, self.folder)
        environment["PATH"] = f"{self.home}/venv/bin:{environment['PATH']}"
        self.login = {"user": USER.pw_uid, "group": USER.pw_gid, "extra_groups": [], "cwd": self.home,
                      "env": environment, "stdin": subprocess.DEVNULL, "text": True}

    def mount(self, *arguments):
        subprocess.run(["mount", *arguments], check=True)
        self.callback(subprocess.run, ["umount", "--lazy", arguments[-1]], check=True)

    def provide(self, name, source):
        """Software of the facility. The checkout, and its Python, may be in a home that others cannot enter."""
        (self.folder / name).mkdir()
        self.mount("--bind", "--read-only", source, self.folder / name)
        return self.folder / name

    def run(self, *command):
        result = subprocess.run(command, capture_output=True, timeout=3 * START_SECONDS, **self.login)
        print("$", *command, f"\n{result.stdout}{result.stderr}", flush=True)
        assert result.returncode == 0
        return result.stdout.strip()

    def share(self):
        log = self.folder / "share.log"
        with log.open("w") as output:
            node = subprocess.Popen(["meshnode", "share"], stdout=output, stderr=output, **self.login)
        self.callback(node.wait)
        self.callback(node.kill)
        self.callback(lambda: print(log.read_text()))
        wait_for("the node starts", lambda: node.poll() is not None or "users add" in log.read_text(), START_SECONDS)
        assert node.poll() is None
        return log


def provide_vllm(account):
    interpreter = (INSTALLED / "vllm/bin/python").resolve()
    python = account.provide("python", interpreter.parents[1])
    packages = account.provide("packages", next(INSTALLED.glob("vllm/lib/*/site-packages")))
    program = account.folder / "vllm/bin/vllm"
    program.parent.mkdir(parents=True)
    variables = VLLM_ENVIRONMENT | {"LD_LIBRARY_PATH": python / "lib", "PYTHONPATH": packages, "LD_PRELOAD": ""}
    program.write_text(
        f'#!/bin/sh\n{exports(variables)}\nexec {python}/bin/{interpreter.name} -m vllm.entrypoints.cli.main "$@"\n')
    program.chmod(0o755)
    return program.parents[1]


def provide_weights(account):
    cache = account.home / ".cache/huggingface/hub" / f"models--{REPOSITORY.replace('/', '--')}"
    commit = "0" * 40
    account.run("mkdir", "-p", cache / "refs", cache / "snapshots")
    (cache / "refs/main").write_text(commit)
    (cache / "snapshots" / commit).symlink_to(account.provide("weights", INSTALLED / "chat-model"))


def exports(variables):
    return "export " + " ".join(f"{name}={value}" for name, value in variables.items())


def submit(account, rows):
    (account.home / "towns.csv").write_text("town\n" + "".join(f"Town {row}\n" for row in range(rows)))
    return account.run("meshnode", "batch", "submit", "towns.csv", "--model", MODEL, "--temperature", "0",
                       "--choices", "yes,no", "--prompt", "Is {town} by the sea?")


def finished_rows(account, batch):
    status = subprocess.check_output(["meshnode", "batch", "status", batch, "--json"], **account.login)
    return json.loads(status)["request_counts"]["completed"]


def rows_for_a_walltime(account):
    """The first trial starts the job, and the second shows how fast this machine is."""
    account.run("meshnode", "batch", "watch", submit(account, 1))
    began = time.monotonic()
    account.run("meshnode", "batch", "watch", submit(account, TRIAL_ROWS))
    return math.ceil(TRIAL_ROWS * WALLTIME_SECONDS / (time.monotonic() - began))


@pytest.mark.timeout(2400)
def test_from_the_wheel_to_a_table_across_a_walltime(slurm, record_property):
    with Account(slurm) as account:
        slurm.run("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
        account.callback(slurm.run, "ip", "address", "del", f"{ADDRESS}/32", "dev", "lo")
        environment = provide_vllm(account)
        provide_weights(account)

        account.run("python3", "-m", "venv", "venv")
        account.run("pip", "install", "--no-index", pack(account.folder))
        log = account.share()
        assert "  meshnode add ORG/MODEL --scheduler slurm" in log.read_text()
        added = account.run(
            "meshnode", "add", REPOSITORY, "--scheduler", "slurm", "--account", "ai4s", "--queue", "gpu",
            "--environment", environment, "--walltime", f"{WALLTIME_SECONDS}s", "--context", "512",
            "--setup", exports(OFFLINE), "--server-options", "--dtype float32 --enforce-eager --max-num-seqs 1")
        assert f"{ADDRESS}:8201" in added and "restart the node" not in added

        rows = rows_for_a_walltime(account)
        batch = submit(account, rows)
        wait_for("the first row", lambda: finished_rows(account, batch), START_SECONDS)
        first_job = min(slurm.queue(), key=int)
        wait_for("the first job ends", lambda: first_job not in slurm.queue(), START_SECONDS)
        done = finished_rows(account, batch)
        assert 0 < done < rows
        account.run("meshnode", "batch", "watch", batch)
        account.run("meshnode", "batch", "fetch", batch, "-o", "answers.csv")
        table = list(csv.DictReader((account.home / "answers.csv").read_text("utf-8-sig").splitlines()))
        assert [row["town"] for row in table] == [f"Town {row}" for row in range(rows)]
        assert all(row["answer"] in ("yes", "no") and not row["error"] for row in table)
        assert "nears its end" in log.read_text() and "job failed" not in log.read_text()
        record_property("rows at the end of the first job, and in all", f"{done}, {rows}")

        account.run("meshnode", "remove", MODEL, "--force")
        wait_for("no job is left", lambda: not slurm.queue(), START_SECONDS)

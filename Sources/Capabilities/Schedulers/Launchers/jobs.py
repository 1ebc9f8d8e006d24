"""Submits, lists and cancels the jobs of models on a login node, and reads their logs. Python 3.9, standard library.

A node registers this text with Globus Compute, with `TEXTS` filled in. What a job runs is in no order. It is in the
file `MODEL.json` of the folder that the endpoint's variable MESHNODE_JOBS names:
    {"setup": "<bash>", "command": ["vllm", "serve", "...", "{socket}"], "options": ["--gpus=4"],
     "walltimeSeconds": 3600}
A shared job has the file `NAME.json`, in which "commands": {"MODEL": [...]} takes the place of "command".
It may also have "gpuMemoryFraction" and "gpuCheck".
MESHNODE_SCHEDULER is `slurm` or `pbs`.

The orders, each with {"version": 1}, and their results:
    {"action": "list", "followed": "ID ID"}
        {"output", "scheduler", "time", "recipes": {"MODEL": "<digest>"}, "walltimes": {"MODEL": <seconds>},
         "parts": {"NAME": {"base": "<digest>", "commands": {"MODEL": "<digest>"}}}, "faults": {"MODEL": "<text>"},
         "served": {"MODEL": ["<name>"], "NAME": {"MODEL": ["<name>"]}},
         "files": {"MODEL": {"sha256": "<digest>", "modified": <this machine's time>}}}
    {"action": "submit", "model", "name", "contact": {...}, "replicas": [...], "notAfter": <this machine's time>,
     "minWalltimeSeconds", "maxWalltimeSeconds", "avoid": "<hosts>"}                                       {"output"}
    {"action": "rehearse", "model"}                                                     {"output", "walltimeSeconds"}
    {"action": "cancel", "id"}    {"action": "log", "name"}                                                {"output"}
Every failure that can be expected is the result {"error": "<text>"}, with "errorOutput" if a command has failed.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import pathlib
import re
import shlex
import signal
import subprocess
import tempfile
import time
from typing import Any

#: The job's script, and each scheduler's commands: the same texts that a node uses on a login node of its own.
TEXTS: dict[str, str] = {}

COMMAND_SECONDS = 45
LOG_BYTES = 16384
#: The walltime of a job that only tries to reach the node.
PROBE_SECONDS = 300
#: A submission's result is kept much longer than its order is valid.
RECEIPT_SECONDS = 86400
#: What the job's program logs before the first request.
ATTACHED = b"meshnode: the server answers, and is attached"
NAME = r"meshnode-[A-Za-z0-9-]{1,100}"
ID = r"[0-9][A-Za-z0-9._-]{0,200}"
#: The attributes that a node reads. Others, such as a job's environment, stay here.
PBS_ATTRIBUTES = (
    r" {4}(Job_Name|job_state|substate|stime|run_count|exec_host|comment|Hold_Types|Exit_status"
    r"|Execution_Time|resources_used\.walltime|(Resource_List|estimated)\.\w+) ="
)
HOSTS = r"[A-Za-z0-9._,\[\]-]{1,2000}"
#: A site that chooses the hosts itself, with one of these options, is not overruled.
HOST_OPTIONS = ("--nodelist", "-w", "--nodefile", "-F", "--exclude", "-x")
PBS_DEFAULTS = (("-o", "/dev/null"), ("-j", "oe"), ("-k", "doe"), ("-S", "/bin/bash"), ("-f",))
ERROR_OUTPUT_CHARACTERS = 8192
#: A shared job's settings for its GPUs, each with its name in the job's program.
GPU_SETTINGS = {"gpuMemoryFraction": "memory_fraction", "gpuCheck": "check"}
MIN_MEMORY_FRACTION = 0.1


class Refusal(Exception):
    """Why an order was not carried out."""

    def __init__(self, message: str, error_output: str = "") -> None:
        super().__init__(message)
        self.result: dict[str, object] = {"error": message, "errorOutput": error_output[-ERROR_OUTPUT_CHARACTERS:]}


def clock_text(seconds: int) -> str:
    return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"


def digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()


def field(order: dict[str, Any], key: str, pattern: str) -> str:
    value = order.get(key)
    if not isinstance(value, str) or not re.fullmatch(pattern, value):
        raise Refusal(f"the order has no valid {key}")
    return value


def run(commands: str, text: str = "") -> str:
    """Runs commands of `sh` with a text as their input, and returns their output."""
    # sbatch hands its environment to the job, and the agent's has the site's secret.
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("GLOBUS_", "PARSL_"))}
    environment["PATH"] = f"{environment.get('PATH', os.defpath)}:/opt/pbs/bin:/opt/slurm/bin"
    # Files rather than pipes: a grandchild that keeps a pipe open could not be waited for.
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            ["sh", "-c", commands],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=errors,
            env=environment,
            cwd=pathlib.Path.home(),
            start_new_session=True,
        )
        try:
            process.communicate(text.encode(), COMMAND_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            raise Refusal(f"the scheduler's command did not end within {COMMAND_SECONDS} s") from None
        stream = errors if process.returncode else output
        stream.seek(0)
        said = stream.read().decode(errors="replace")
    if process.returncode:
        last_lines = "; ".join(said.splitlines()[-2:])
        raise Refusal(last_lines or f"its command ended with exit code {process.returncode}", said)
    return said


def served_names(command: list[str]) -> list[str]:
    """The names under which a server will list its model. Empty if its command does not show them all."""
    options: dict[str, list[str]] = {}
    program: list[str] = []
    values = program
    for word in command:
        if word.startswith("-"):
            option, _, value = word.partition("=")
            values = options[option.replace("_", "-")] = [value] if value else []
        else:
            values.append(word)
    names = options.pop("--served-model-name", [])
    # Adapters, a file of options and an abbreviated option bring other names.
    if any(option.startswith(("--lora", "--config", "--served")) for option in options):
        return []
    return names or (program[2:3] if program[:2] == ["vllm", "serve"] else [])


class Recipe:
    """What the jobs of one model run, or those of one shared job."""

    def __init__(self, path: pathlib.Path) -> None:
        try:
            text = path.read_bytes()
            self.file = {"sha256": hashlib.sha256(text).hexdigest(), "modified": path.stat().st_mtime}
            fields = json.loads(text)
        except OSError as error:
            raise Refusal(f"{path.name} in MESHNODE_JOBS cannot be read: {error.strerror}") from None
        except ValueError as error:
            raise Refusal(f"{path.name} in MESHNODE_JOBS is not JSON: {error}") from None
        if not isinstance(fields, dict):
            raise Refusal(f"{path.name} in MESHNODE_JOBS is not a JSON object")
        self.setup: str = fields.pop("setup", "")
        self.is_shared = "commands" in fields
        self.command: list[str] | dict[str, list[str]] = fields.pop("commands" if self.is_shared else "command", None)
        self.options: list[str] = fields.pop("options", [])
        self.walltime_seconds: int = fields.pop("walltimeSeconds", 14400)
        self.gpu_settings = {name: fields.pop(key) for key, name in GPU_SETTINGS.items() if key in fields}
        problem = f"has the unknown field {json.dumps(min(fields))}" if fields else self.problem()
        if problem:
            raise Refusal(f"{path.name} in MESHNODE_JOBS {problem}")

    def problem(self) -> str | None:
        commands = {"command": self.command}
        if self.is_shared:
            if not isinstance(self.command, dict) or not self.command:
                return "needs an object with a command for each model as commands"
            commands = {f"the command of {model}": words for model, words in self.command.items()}
        for key, words in (*commands.items(), ("options", self.options)):
            if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
                return f"needs a list of strings as {key}"
        for key, words in commands.items():
            if not any("{socket}" in word or "{port}" in word for word in words):
                return f"has neither {{socket}} nor {{port}} in {key}"
        if not isinstance(self.setup, str):
            return "needs a string as setup"
        if not isinstance(self.walltime_seconds, int) or self.walltime_seconds < 60:
            return "needs a whole number of at least 60 as walltimeSeconds"
        return self.gpu_problem()

    def gpu_problem(self) -> str | None:
        if self.gpu_settings and not self.is_shared:
            return f"is no shared job's, so it cannot have {' or '.join(GPU_SETTINGS)}"
        fraction = self.gpu_settings.get("memory_fraction", 1)
        if type(fraction) not in (int, float) or not MIN_MEMORY_FRACTION <= fraction <= 1:
            return f"needs a number from {MIN_MEMORY_FRACTION} to 1 as gpuMemoryFraction"
        if not isinstance(self.gpu_settings.get("check", ""), str):
            return "needs a string as gpuCheck"
        return None

    def digest(self) -> str:
        # Settings that are unset add nothing, so that the jobs of earlier releases keep their digests.
        return digest([self.setup, self.command, self.options, *self.gpu_settings.items()])

    def served(self) -> object:
        if isinstance(self.command, dict):
            return {model: served_names(words) for model, words in self.command.items()}
        return served_names(self.command)

    def parts(self) -> dict[str, object]:
        """With a digest of each command, the node can keep a shared job that has more of them than it needs."""
        commands = self.command if isinstance(self.command, dict) else {}
        return {
            "base": digest([self.setup, self.options, *self.gpu_settings.items()]),
            "commands": {model: digest(words) for model, words in commands.items()},
        }


class LoginNode:
    def __init__(self) -> None:
        self.scheduler = os.environ.get("MESHNODE_SCHEDULER", "")
        if self.scheduler not in ("slurm", "pbs") or not os.environ.get("MESHNODE_JOBS"):
            raise Refusal("the endpoint runs no jobs: set MESHNODE_JOBS and MESHNODE_SCHEDULER in its worker_init")
        self.recipes = pathlib.Path(os.environ["MESHNODE_JOBS"]).expanduser()
        self.logs = pathlib.Path.home() / ".meshnode/jobs"

    def recipe(self, order: dict[str, Any]) -> Recipe:
        return Recipe(self.recipes / (field(order, "model", r"[A-Za-z0-9._-]{1,250}") + ".json"))

    def run(self, commands: str, text: str = "") -> str:
        return run(f"{TEXTS[f'{self.scheduler} setup']}\n{commands}", text)

    def jobs(self, followed: str = "") -> tuple[list[str], dict[str, str]]:
        """The time and the scheduler's errors, and what it says of each job that a node has submitted, by its id."""
        commands = f"followed={shlex.quote(followed)}\n{TEXTS[f'{self.scheduler} list']}"
        clock, _, listing = self.run(commands).partition("\n")
        head = [clock, *re.findall(r"^! .*", listing, re.MULTILINE)]
        if self.scheduler == "slurm":
            lines = re.finditer(rf"^([0-9]+) *\|{NAME} *\|.*", listing, re.MULTILINE)
            return head, {job[1]: job[0] for job in lines}
        jobs = {}
        for block in f"\n{listing}".split("\nJob Id: ")[1:]:
            job, *attributes = block.split("\n")
            if any(re.fullmatch(f"    Job_Name = {NAME}", line) for line in attributes):
                needed = [line for line in attributes if re.match(PBS_ATTRIBUTES, line)]
                jobs[job] = "\n".join([f"Job Id: {job}", *needed])
        return head, jobs

    def listing(self, order: dict[str, Any]) -> dict[str, object]:
        recipes = {}
        faults = {}
        for path in self.recipes.glob("*.json"):
            try:
                recipes[path.stem] = Recipe(path)
            except Refusal as refusal:
                faults[path.stem] = str(refusal)
        followed = [job for job in str(order.get("followed", "")).split() if re.fullmatch(ID, job)]
        head, jobs = self.jobs(" ".join(followed))
        return {
            "output": "\n".join([*head, *jobs.values()]),
            "scheduler": self.scheduler,
            "time": time.time(),
            "recipes": {model: recipe.digest() for model, recipe in recipes.items()},
            "parts": {name: recipe.parts() for name, recipe in recipes.items() if recipe.is_shared},
            "faults": faults,
            "served": {name: recipe.served() for name, recipe in recipes.items()},
            "files": {name: recipe.file for name, recipe in recipes.items()},
            "walltimes": {model: recipe.walltime_seconds for model, recipe in recipes.items()},
        }

    def arguments(self, name: str, options: list[str], seconds: int, order: dict[str, Any]) -> str:
        """An order can shorten the job and keep it off some hosts, and nothing else."""
        shortest, longest = order.get("minWalltimeSeconds"), order.get("maxWalltimeSeconds")
        minimum = None
        if isinstance(shortest, int) and isinstance(longest, int) and 0 < shortest <= longest:
            seconds = min(seconds, longest)
            minimum = clock_text(min(shortest, seconds))
        walltime = clock_text(seconds)
        if self.scheduler == "pbs":
            defaults = [
                word
                for default in PBS_DEFAULTS
                for word in default
                if not any(option.startswith(default[0]) for option in options)
            ]
            limits = f"min_walltime={minimum},max_walltime={walltime}" if minimum else f"walltime={walltime}"
            return shlex.join([*defaults, *options, "-N", name, "-l", limits])
        words = ["--output=/dev/null", *options, "--parsable", f"--job-name={name}", f"--time={walltime}"]
        if minimum:
            words.append(f"--time-min={minimum}")
        avoided = str(order.get("avoid", ""))
        if re.fullmatch(HOSTS, avoided) and not any(option.startswith(HOST_OPTIONS) for option in options):
            words.append(f"--exclude={avoided}")
        return shlex.join(words)

    def dry_run(self, recipe: Recipe) -> dict[str, object]:
        # qsub would wait for the held job to end.
        if any("block=" in option for option in recipe.options):
            return {"output": ""}
        arguments = self.arguments("meshnode-check", recipe.options, recipe.walltime_seconds, {})
        output = self.run(TEXTS[f"{self.scheduler} dry run"].replace("@ARGUMENTS@", arguments))
        return {"output": output, "walltimeSeconds": recipe.walltime_seconds}

    def submit_once(self, order: dict[str, Any]) -> dict[str, object]:
        """Globus may run a task twice. The first run leaves its result for the others."""
        name = field(order, "name", NAME)
        self.logs.mkdir(0o700, parents=True, exist_ok=True)
        for old in self.logs.glob("*.submitted"):
            with contextlib.suppress(OSError):
                if time.time() - old.stat().st_mtime > RECEIPT_SECONDS:
                    old.unlink()
        receipt = self.logs / f"{name}.submitted"
        try:
            # Unlike a lock, this works on every shared file system.
            file = receipt.open("x")
        except FileExistsError:
            return self.await_receipt(receipt)
        with file:
            result: dict[str, object]
            try:
                result = {"output": self.submit(name, order)}
            except Refusal as refusal:
                result = refusal.result
            with contextlib.suppress(OSError):
                os.write(file.fileno(), json.dumps(result).encode())
        return result

    def await_receipt(self, receipt: pathlib.Path) -> dict[str, object]:
        while True:
            with contextlib.suppress(ValueError):
                return dict(json.loads(receipt.read_bytes()))
            if time.time() - receipt.stat().st_mtime > COMMAND_SECONDS + 5:
                raise Refusal("an earlier run of its task has left no result")
            time.sleep(0.2)

    def submit(self, name: str, order: dict[str, Any]) -> str:
        recipe, contact, not_after = self.recipe(order), order.get("contact"), order.get("notAfter")
        if not isinstance(contact, dict) or not isinstance(not_after, (int, float)):
            raise Refusal("the order has no valid contact and notAfter")
        if not time.time() <= not_after:
            raise Refusal(f"its task reached the endpoint {time.time() - not_after:.0f} s too late")
        # In one pass, so that no value is searched for placeholders. JSON has no line end, which could end its place.
        values = {
            "@NAME@": name,
            "'@SETUP@'": shlex.quote(recipe.setup or ":"),
            "@CONTACT@": json.dumps(contact),
            '["@COMMAND@"]': json.dumps(recipe.command),
            "@GPU_SETTINGS@": json.dumps(recipe.gpu_settings),
            "@REPLICAS@": json.dumps(order.get("replicas", [])),
        }
        script = re.sub("|".join(map(re.escape, values)), lambda found: values[found[0]], TEXTS["script"])
        seconds = recipe.walltime_seconds if contact.get("token") else min(recipe.walltime_seconds, PROBE_SECONDS)
        program = "sbatch" if self.scheduler == "slurm" else "qsub"
        return self.run(f"{program} {self.arguments(name, recipe.options, seconds, order)}", script)

    def cancel(self, job: str) -> str:
        """The account's other jobs are none of a node's business."""
        head, jobs = self.jobs()
        if job in jobs:
            return self.run(TEXTS[f"{self.scheduler} cancel"].replace("@ID@", job))
        if head[1:] and not jobs:
            raise Refusal(head[-1].removeprefix("! "))
        return ""

    def log(self, name: str) -> str:
        """The log up to the server's first request. Later lines may quote prompts, which must not pass the cloud."""
        text = b""
        with (self.logs / f"{name}.log").open("rb") as file:
            while ATTACHED not in text and (more := file.read(1 << 20)):
                text = text[-LOG_BYTES:] + more
        before, attached, _ = text.partition(ATTACHED)
        rest = f"\nmeshnode: the rest is only on the login node, in {self.logs / name}.log\n" if attached else ""
        return (before + attached)[-LOG_BYTES:].decode(errors="replace") + rest

    def carry_out(self, order: dict[str, Any]) -> dict[str, object]:
        action = field(order, "action", "list|submit|rehearse|cancel|log")
        if action == "list":
            return self.listing(order)
        if action == "submit":
            return self.submit_once(order)
        if action == "rehearse":
            return self.dry_run(self.recipe(order))
        if action == "cancel":
            return {"output": self.cancel(field(order, "id", ID))}
        return {"output": self.log(field(order, "name", NAME))}


def meshnode_jobs(order: object) -> dict[str, object]:
    try:
        if not isinstance(order, dict) or order.get("version") != 1:
            raise Refusal("the function knows version 1 of the protocol only")
        return LoginNode().carry_out(order)
    except Refusal as refusal:
        return refusal.result
    except OSError as error:
        return {"error": f"{os.path.basename(error.filename or 'the endpoint')}: {error.strerror}"}

"""Clients that configure themselves from a node's lists: Codex by its catalog, and FIRST's `alcf-ai`."""

import contextlib
import json
import os
import subprocess

import pytest
import tomllib

from testkit.inference.strict_server import StrictServer, deltas, text
from testkit.rigs.harness import PROGRAM
from testkit.rigs.job_sites import Federation
from testkit.rigs.nodes import TOKENS

CONTEXT_TOKENS = 131_072
PATCH = "*** Begin Patch\n*** Update File: note.txt\n@@\n-teh note\n+the note\n*** End Patch\n"


def writes(body):
    if "Fix the typo." not in json.dumps(body):
        return deltas(body)
    has_tool = any(tool["function"]["name"] == "apply_patch" for tool in body["tools"])
    if not has_tool or body["messages"][-1]["role"] == "tool":
        return [{"content": "Done."}]
    function = {"name": "apply_patch", "arguments": json.dumps({"input": PATCH})}
    return [{"tool_calls": [{"index": 0, "id": "call_0", "type": "function", "function": function}]}]


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    with contextlib.closing(StrictServer(writes)) as server:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{server.port}/v1", "upstreamModel": "strict"}
        shared = {"backend": backend, "capabilities": ["chat", "tools"]}
        reasoning = {"reasoningLevels": ["low", "medium", "high"], "defaultReasoningLevel": "medium"}
        models = [
            {"id": "lab/coder", "contextTokens": CONTEXT_TOKENS, **shared, **reasoning},
            {"id": "small", "contextTokens": 40_000, **shared},
        ]
        settings = {"modelGroups": {"coder": ["lab/coder", "small"]}, "clusters": {"sophia": "a", "minerva": "b"}}
        with Federation(tmp_path_factory.mktemp("catalog"), None, models, [], [], **settings) as federation:
            federation.server = server
            for model in models:
                federation.b.await_state("running", model["id"])
            yield federation


class User:
    def __init__(self, home, installed):
        self.home = home
        (home / "tmp").mkdir()
        self.project = home / "project"
        subprocess.run(["git", "init", "-q", self.project], check=True)
        (self.project / "note.txt").write_text("teh note\n")
        self.codex = next(installed.glob("codex/lib/*/site-packages/codex_cli_bin/bin/codex"))
        self.path = f"{self.codex.parent}:{os.environ['PATH']}"

    def run(self, *command):
        # Codex warns if its home is inside the temporary folder.
        variables = {"HOME": str(self.home), "PATH": self.path, "TMPDIR": str(self.home / "tmp")}
        variables |= {"MESHNODE_TOKEN": TOKENS["user"], "MESHNODE_KEY": TOKENS["user"]}
        done = subprocess.run(
            command,
            cwd=self.project,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=240,
            env=variables,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done

    def set_up(self, node, model="lab/coder"):
        return self.run(PROGRAM, "setup", "codex", "--model", model, "--node", node.api)

    def run_codex(self, server, *options):
        """What Codex has printed, and the first request that the server got."""
        server.bodies.clear()
        done = self.run(self.codex, "exec", "--sandbox", "danger-full-access", *options, "Fix the typo.")
        return done.stdout + done.stderr, server.bodies[0]

    @property
    def settings_file(self):
        return self.home / ".codex/config.toml"


@pytest.fixture
def user(tmp_path, installed):
    return User(tmp_path, installed)


@pytest.mark.parametrize("model", ["lab/coder", "coder"])
def test_codex_applies_a_patch_through_two_nodes_without_a_warning(sites, user, model):
    user.set_up(sites.b, model)
    printed, _ = user.run_codex(sites.server)
    assert (user.project / "note.txt").read_text() == "the note\n", printed
    assert "warning" not in printed.lower() and "error" not in printed.lower(), printed


def test_codex_lists_the_models_with_their_context(sites, user):
    user.set_up(sites.b)
    listed = json.loads(user.run(user.codex, "debug", "models").stdout)["models"]
    contexts = {model["slug"]: model["context_window"] for model in listed}
    assert contexts == {"coder": 40_000, "lab/coder": CONTEXT_TOKENS, "small": 40_000}
    assert "model_context_window" not in tomllib.loads(user.settings_file.read_text())


def test_codex_keeps_the_instructions_that_it_has_without_a_catalog(sites, user):
    user.set_up(sites.b)
    _, with_catalog = user.run_codex(sites.server)
    lines = user.settings_file.read_text().splitlines(keepends=True)
    ours = ("model_catalog_url", "model_instructions_file")
    user.settings_file.write_text("".join(line for line in lines if not line.startswith(ours)))
    _, without = user.run_codex(sites.server, "--model", "small")
    instructions = (user.home / ".codex/meshnode-instructions.md").read_text().strip()
    assert len(instructions) > 10_000
    for body in (with_catalog, without):
        assert text(body["messages"][0]["content"]).startswith(instructions)


def test_without_codex_on_the_path_it_gets_the_nodes_short_instructions(sites, user):
    user.path = os.environ["PATH"]
    done = user.set_up(sites.b)
    assert "codex was not found" in done.stdout + done.stderr
    printed, body = user.run_codex(sites.server)
    assert text(body["messages"][0]["content"]).startswith("You are a coding agent in a terminal.")
    assert (user.project / "note.txt").read_text() == "the note\n", printed


def test_a_users_own_instructions_stay(sites, user):
    own = user.home / "own.md"
    own.write_text("Speak like a pirate.")
    user.settings_file.parent.mkdir()
    user.settings_file.write_text(f'model_instructions_file = "{own}"\n')
    user.set_up(sites.b)
    assert text(user.run_codex(sites.server)[1]["messages"][0]["content"]).startswith("Speak like a pirate.")


def test_alcf_ai_configures_an_agent_from_a_nodes_list(sites, user, installed):
    """Only its login at Globus is replaced."""
    program = (
        f"import alcf_tokens.auth; alcf_tokens.auth.get_access_token = lambda _: {TOKENS['user']!r}\n"
        "from alcf_ai.cli import cli; cli()"
    )
    arguments = ["--base-url", f"{sites.b.api}/resource_server/", "agent", "configure", "--include-experimental", "pi"]
    user.run(installed / "alcf-ai/bin/python", "-c", program, *arguments)
    [provider] = json.loads((user.home / ".pi/agent/models.json").read_text())["providers"].values()
    model = next(model for model in provider["models"] if model["id"] == "lab/coder")
    assert (model["contextWindow"], model["reasoning"]) == (CONTEXT_TOKENS, True)
    assert {level for level in model["thinkingLevelMap"].values() if level} == {"low", "medium", "high"}

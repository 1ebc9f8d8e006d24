"""What the guides tell people to type works: examples run as they stand, commands are the program's, links lead somewhere."""

import functools
import itertools
import pathlib
import re
import shlex
import shutil
import subprocess
import sys

import httpx
import pytest

from testkit.certificates import Authority
from testkit.clients.user import User, page_of
from testkit.inference.chat_server import ChatServer
from testkit.levels import FIRST_LEVEL_LIST, read_first_level
from testkit.manual.pages import PAGES
from testkit.processes import free_port
from testkit.rigs.harness import PROGRAM, ROOT, Mesh, run, write_topology
from testkit.rigs.nodes import write_configuration
from testkit.stand_ins.globus import emulated

SECONDS = 60
MODEL = "smollm2-135m-instruct"
# The server behind that model repeats what it was asked.
ANSWER = "1 messages, the last: Name the capital of France."
CLIENT = ("import os\nfrom openai import OpenAI\n"
          "client = OpenAI(base_url='https://inference.example.org/v1', api_key=os.environ['MESHNODE_KEY'])\n")
MESSAGES = "messages = [{'role': 'user', 'content': 'Hello.'}]\n"

# Page, words by which to find the example, what the page has said before, and what it prints.
EXAMPLES = [
    ("use/users", "stream=True", "", ANSWER),
    ("use/users", "curl -N", "", r"(data: \{.*\}\n\n)+data: \[DONE\]"),
    ("use/users", "await fetch", "", ANSWER),
    ("use/users", "meshnode keys create", "", r"\Amk_alpha_\S+\Z"),
    ("use/batches", "meshnode batch submit", "", r"^completed: 1 of 1 lines.*\nanswers.jsonl\Z"),
    ("use/tables", "meshnode batch submit", "printf 'id,Abstract\\n1,We drew lots.\\n' >papers.csv\n", r"\nanswers.csv\Z"),
    ("use/requests", "Idempotency-Key", CLIENT, r"\A\Z"),
    ("use/requests", "def ask", "", ANSWER),
    ("reference/compatibility", "client.messages.create", "", ANSWER),
    ("use/batches", "client.batches.create", "", ""),  # its answers, if they are there already
    ("reference/compatibility", "output_text", "", r"\S"),
    ("reference/compatibility", "previous_response_id", CLIENT, r"\A\Z"),
    ("use/requests", "Mesh-Resume", CLIENT + MESSAGES, r"\A\Z"),
    ("use/first", "chat/completions", "", r'"throughput_tokens_per_second"'),
    ("serve/join", "curl", "", r"X-Mesh-Site: gamma"),
    ("monitoring", "/metrics", "", r"^meshnode_"),
    ("monitoring", "/mesh/events", "", r"^event: node$"),
    ("rules/data", "curl", "", r'"allowed":true'),
    ("rules/usage", "curl", "", r"x-ratelimit-limit-tokens: 1200"),
]
USER_PAGES = {f"docs/{name}.md"
              for name in ("use/users", "use/requests", "use/batches", "use/tables", "reference/compatibility")}
NOT_RUN = {
    "meshnode login": "run before all others",
    "/eagle/batches": "on a cluster's own file system: test_first_batches.py",
}


class Reader(User):
    """Somebody who types what stands on the pages; only addresses, secrets and what is left out are their own."""

    def __init__(self, mesh: Mesh, home: pathlib.Path):
        super().__init__(home)
        (home / "bin").mkdir()
        (home / "bin/meshnode").symlink_to(PROGRAM.resolve())
        self.environment["PATH"] = f"{home}/bin:{self.environment['PATH']}"
        alpha = mesh.node("alpha").api
        self.own = {
            "https://inference.example.org": alpha, "http://127.0.0.1:8101": alpha, "http://127.0.0.1:55589": alpha,
            "https://NODE": alpha,
            # One that is dead, and one that takes its place.
            "https://near.example.org": f"http://127.0.0.1:{free_port()}", "https://far.example.org": mesh.node("beta").api,
            "[…]": '[{"role":"user","content":"Hello."}]', "/mesh/events": "/mesh/events?follow=false",
            "$MESHNODE_TOKEN": mesh.tokens["viewer"],
        }
        token = self.log_in()
        self.environment["TOKEN"] = token
        self.environment["MESHNODE_KEY"] = token
        self.environment["MESHNODE_FAR_KEY"] = self.type(
            "sh", 'MESHNODE_TOKEN="$TOKEN" meshnode keys create far --node https://far.example.org')

    def log_in(self) -> str:
        """By the page's own commands; gives the token."""
        text = self.filled_in(PAGES["docs/use/users.md"].example("meshnode login").text + 'echo "$MESHNODE_KEY"')
        process = subprocess.Popen(["sh", "-euc", text], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                   text=True, env=self.environment)
        code = httpx.get(page_of(process), headers={"Accept": "application/json"}).json()["code"]
        out, err = process.communicate(f"{code}\n", timeout=SECONDS)
        assert process.returncode == 0, err
        return out.split()[-1]

    def filled_in(self, text: str) -> str:
        for placeholder, value in self.own.items():
            text = text.replace(placeholder, value)
        return text

    def type(self, language: str, text: str) -> str:
        """Runs an example in the reader's home; gives what it printed."""
        program = {"python": [sys.executable, "-c"], "js": ["node", "--input-type=module", "-e"]}.get(language, ["sh", "-euc"])
        ended = subprocess.run([*program, self.filled_in(text)], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                               timeout=SECONDS, cwd=self.home, env=self.environment)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout.strip()


@pytest.fixture(scope="module")
def reader(tmp_path_factory: pytest.TempPathFactory):
    folder = tmp_path_factory.mktemp("guides")
    chat = ChatServer(MODEL)
    with emulated(folder) as globus:
        topology = write_topology("guides.json5", folder, GLOBUS=globus, SECRET=folder / "secret", CHAT_PORT=chat.port)
        with Mesh(topology, folder) as mesh:
            (folder / "home").mkdir()
            reader = Reader(mesh, folder / "home")
            (reader.home / "requests.jsonl").write_text(PAGES["docs/use/batches.md"].example('"custom_id"').text)
            yield reader
    chat.close()


@pytest.mark.parametrize(("name", "marker", "before", "printed"), EXAMPLES, ids=[f"{row[0]}: {row[1]}" for row in EXAMPLES])
def test_examples(reader: Reader, name: str, marker: str, before: str, printed: str):
    example = PAGES[f"docs/{name}.md"].example(marker)
    if example.language == "js" and not shutil.which("node"):
        pytest.skip("node is not installed")
    text = "\n".join(line for _, line in example.typed)
    shown = reader.type(example.language, before + text)
    assert re.search(printed, shown, re.MULTILINE), f"{example.place} printed:\n{shown}"


def test_every_example_is_run():
    """Those for users, and each call of a node by curl. test_tutorials.py runs those of the README and the tutorials."""
    left = []
    for page in PAGES.values():
        if page.name == "README.md" or page.name.startswith("docs/start/"):
            continue
        markers = [*NOT_RUN, *(marker for name, marker, _, _ in EXAMPLES if page.name == f"docs/{name}.md")]
        for example in page.examples:
            is_for_users = page.name in USER_PAGES and example.language in ("sh", "python", "js")
            if is_for_users or any(line.startswith("curl ") for _, line in example.typed):
                left += [] if any(marker in example.text for marker in markers) else [example.place]
    assert not left, f"no row of EXAMPLES has these: {left}"


def test_no_page_puts_a_key_into_openais_variable():
    """Some clients send that variable to OpenAI. The commands' help is one of the pages."""
    uses = [piece.place for page in PAGES.values() for piece in page.typed
            if "OPENAI_API_KEY" in piece.text and piece.text != "OPENAI_API_KEY"]
    uses += [page.name for page in PAGES.values() if "OPENAI_API_KEY=" in page.text]
    assert not uses


# Settings

SERVER = 'backend: { kind: "openai", url: "http://127.0.0.1:8000/v1" },'
# Page, words by which to find the example, and what is around it in a configuration.
SETTINGS = [
    ("serve/models", "VLLM_API_KEY", "EXAMPLE"),
    ("serve/models", "framework:", 'models: [{ id: "m", EXAMPLE }]'),
    ("serve/models", "version: 2", 'models: [{ id: "m", EXAMPLE }]'),
    ("serve/models", "coder:", "EXAMPLE"),
    ("serve/models", "defaults:", "EXAMPLE"),
    ("use/tasks", "endpoints:", "EXAMPLE"),
    ("serve/models", "idleSeconds", f'models: [{{ id: "m", {SERVER} EXAMPLE }}]'),
    ("serve/models", "tokenCommand", 'models: [{ id: "m", EXAMPLE }]'),
    ("serve/models", "discover:", "models: [EXAMPLE]"),
    ("use/clients", "endUsers", "EXAMPLE"),
    ("serve/models", "retires", "models: [EXAMPLE]"),
    ("serve/jobs", '"slurm"', "models: [EXAMPLE]"),
    ("serve/jobs", '"pbs"', "models: [EXAMPLE]"),
    ("serve/jobs", "schedule:", 'models: [{ id: "m", backend: { kind: "job", scheduler: "none" }, EXAMPLE }]'),
    ("rules/routing", "pinned", "EXAMPLE"),
]


@pytest.mark.parametrize(("name", "marker", "around"), SETTINGS, ids=[f"{row[0]}: {row[1]}" for row in SETTINGS])
def test_settings_are_valid(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, name: str, marker: str, around: str):
    monkeypatch.setenv("VLLM_API_KEY", "a-key")
    for secret in ("first.token", "webui.secret"):
        (tmp_path / secret).touch(mode=0o600)
        (tmp_path / secret).write_text("a-token")
    path = write_configuration(tmp_path, Authority("tests", tmp_path / "ca").issue("other", "o1"), "tests")
    settings = around.replace("EXAMPLE", PAGES[f"docs/{name}.md"].example(marker).text)
    path.write_text(f"{path.read_text().removesuffix('}')}, {settings}}}")
    checked = run("check", path)
    assert checked.returncode == 0, checked.stderr


# Commands

COMMAND = re.compile(r"(?:(?<=bin/)|(?<![\w./-]))meshnode (?=[a-z]|--[a-z])")
# What stands for a value that the program would look at.
VALUES = {"URL": "http://127.0.0.1:8101", "HOST:PORT": "mesh.example.org:8201", "S": "site-a", "N": "1", "A..B": "1..2"}
UNKNOWN = "--no-such-option"


@functools.cache
def fault_of(command: str) -> str | None:
    """What the program says against a command. None is run: it reads arguments in their order, and lacks the last."""
    reader = shlex.shlex(re.sub(r"[][]", "", command), posix=True, punctuation_chars=True)
    reader.whitespace_split = True
    words = itertools.takewhile(lambda word: not set(word) <= set("();<>|&"), reader)
    said = run(*[VALUES.get(word, word) for word in words if word != "--help"], UNKNOWN)
    return None if said.returncode == 2 and UNKNOWN in said.stderr else said.stderr.strip()


@pytest.mark.parametrize("command", [
    "stauts", "usage reprt", "keys crate", "status --withuot S", "events --kind ruote", "keys list --days 3", "peers x"])
def test_a_wrong_command_is_noticed(command: str):
    assert fault_of(command)


def test_commands_are_the_programs():
    faults = []
    for page in PAGES.values():
        for piece in page.typed:
            for found in COMMAND.finditer(piece.text):
                if fault := fault_of(command := piece.text[found.end():]):
                    faults.append(f"{piece.place}: meshnode {command}\n    {fault}")
    assert not faults, "\n".join(faults)


# Links and files


def test_links_lead_somewhere():
    faults = []
    for page in PAGES.values():
        for link in page.links:
            target, _, anchor = link.text.partition("#")
            if re.match(r"\w+:", target):
                continue
            path = (page.path.parent / target).resolve() if target else page.path
            if not path.exists():
                faults.append(f"{link.place}: there is no {link.text}")
            elif anchor and not any(other.path == path and anchor in other.anchors for other in PAGES.values()):
                faults.append(f"{link.place}: {path.relative_to(ROOT)} has no heading #{anchor}")
    assert not faults, "\n".join(faults)


def test_files_that_are_named_are_there():
    """But for those that stand for any file, such as `topology/NAME.json5`."""
    named = re.compile(r"(?<![\w/.~-])(?:docs|deploy|scripts|topology|Benchmarks|Sources|Tests)/(?![\w/]*[A-Z]{4})[\w./+-]+")
    faults = [f"{piece.place}: there is no {path}" for page in PAGES.values() for piece in page.typed
              for path in named.findall(piece.text) if not (ROOT / path).exists()]
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize(("script", "page"), [("command-docs", "commands"), ("metrics-docs", "metrics")])
def test_the_generated_page_is_up_to_date(script: str, page: str):
    """If not: `scripts/SCRIPT PROGRAM >docs/reference/PAGE.md`. metrics-docs starts a mesh of its own."""
    made = subprocess.run([sys.executable, ROOT / "scripts" / script, PROGRAM], capture_output=True, text=True, timeout=120)
    assert made.returncode == 0, made.stderr
    assert made.stdout == PAGES[f"docs/reference/{page}.md"].text


def test_the_manual_stays_short():
    """To make room, cut rules that only a test needs. Never compress a sentence."""
    assert sum(len(page.text.split()) for page in PAGES.values() if page.name.startswith("docs/")) <= 100_000


# The first level of scripts/test


def guides() -> list[str]:
    """The manual's contents list the tutorials and the guides before the section "Assess"."""
    contents = PAGES["docs/README.md"].text.partition("\n## Assess\n")[0]
    listed = re.findall(r"^- \[.*?\]\((.*?)\)", contents, re.MULTILINE)
    return [f"docs/{page}" for page in listed if page != "concepts.md"]


def is_test(name: str) -> bool:
    file, _, function = name.partition("::")
    path = FIRST_LEVEL_LIST.parent / file
    return path.is_file() and function in re.findall(r"^def (test_\w+)", path.read_text(), re.MULTILINE)


def gaps_in_first_level(text: str) -> list[str]:
    tests_by_page = read_first_level(text)
    gaps = [f"{page} has no test" for page in guides() if not tests_by_page.get(page)]
    for page, tests in tests_by_page.items():
        if page not in PAGES:
            gaps.append(f"{page} is no page")
        gaps += [f"{name} is no test" for name in tests if not is_test(name)]
    return gaps


def test_every_guide_has_a_test_in_the_first_level():
    assert gaps_in_first_level(FIRST_LEVEL_LIST.read_text()) == [], f"correct {FIRST_LEVEL_LIST}"


@pytest.mark.parametrize(("text", "gap"), [
    ("", "docs/start/first-request.md has no test"),
    ("docs/operate/fips.md\n", "docs/operate/fips.md has no test"),
    ("docs/gone.md\n", "docs/gone.md is no page"),
    ("README.md\n    manual/test_guides.py::test_gone\n", "manual/test_guides.py::test_gone is no test"),
    ("README.md\n    test_gone.py::test_examples\n", "test_gone.py::test_examples is no test")])
def test_a_gap_in_the_first_level_is_noticed(text: str, gap: str):
    assert gap in gaps_in_first_level(text)

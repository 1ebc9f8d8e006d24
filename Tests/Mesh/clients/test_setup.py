"""`meshnode setup`: the key, the clients' files as people have them, and the proof. Tests/Clients runs the clients."""

import contextlib
import json
import pathlib
import sqlite3
import ssl
import subprocess
from collections.abc import Callable, Iterator

import httpx
import pytest
import tomllib
import yaml

from testkit.inference.strict_server import StrictServer
from testkit.rigs.harness import Mesh, run, write_topology
from testkit.rigs.laptop import Remote

MODEL = "lab/coder"
KEY_FILE = ".config/meshnode/clients.env"
CLAUDE, CODEX, AIDER = ".claude/settings.json", ".codex/config.toml", ".aider.conf.yml"
LLM = ".config/io.datasette.llm/extra-openai-models.yaml"
CLIENTS = ["claude-code", "codex", "crush", "opencode", "aider", "llm", "open-webui", "langchain"]
Setup = Callable[..., subprocess.CompletedProcess]


@pytest.fixture(scope="module")
def agents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    folder, server = tmp_path_factory.mktemp("agents"), StrictServer()
    with Mesh(write_topology("agents.json5", folder, STRICT_PORT=server.port), folder) as running:
        yield running
    server.close()


@pytest.fixture
def setup(agents: Mesh, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Setup]:
    for name in ("XDG_CONFIG_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "CRUSH_GLOBAL_CONFIG", "LLM_USER_PATH"):
        monkeypatch.delenv(name, raising=False)
    yield lambda client, *more, model=MODEL: run(
        "setup", client, "--model", model, "--node", agents.node("alpha").api, *more,
        token=agents.tokens["user"], environment={"HOME": str(tmp_path)})
    if (tmp_path / KEY_FILE).exists():
        revoke(agents, key_in(tmp_path))


def key_in(home: pathlib.Path) -> str:
    return subprocess.check_output(["sh", "-c", '. "$0"; printenv MESHNODE_KEY', home / KEY_FILE], text=True).strip()


def revoke(mesh: Mesh, key: str) -> None:
    done = run("keys", "revoke", key.split("_")[2], "--node", mesh.node("alpha").api, token=mesh.tokens["user"])
    assert done.returncode == 0, done.stderr


def files(home: pathlib.Path) -> dict[pathlib.Path, bytes]:
    return {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}


def put(path: pathlib.Path, text: str) -> pathlib.Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode())
    return path


@pytest.mark.parametrize("client", CLIENTS)
def test_a_new_user(setup: Setup, tmp_path: pathlib.Path, client: str):
    shown = setup(client, "--print")
    assert shown.returncode == 0 and MODEL in shown.stdout and not files(tmp_path), shown.stderr
    done = setup(client)
    assert done.returncode == 0 and "at beta called a tool" in done.stdout, done.stderr
    key, written = key_in(tmp_path), files(tmp_path)
    assert key not in done.stdout + done.stderr
    assert all(path.stat().st_mode & 0o077 == 0 for path, text in written.items() if key.encode() in text)
    assert setup(client).returncode == 0 and files(tmp_path) == written


@pytest.mark.parametrize("client, name, text", [
    ("claude-code", CLAUDE, '{"theme":"dark","env":{"EDITOR":"vi"},"model":"old"}'),
    ("claude-code", CLAUDE, '\ufeff{\r\n\t"theme": "d\u00e4mmrig \U0001f319",\r\n\t"env": {}\r\n}\r\n'),
    ("codex", CODEX, '# mine\nmodel = "old" # why\n\n[mcp_servers.a]\nargs = [\n  "x", # ]\n]\n'),
    ("codex", CODEX, "\ufeffnotes = '''\r\n[model_providers.meshnode]\r\n'''"),
    ("codex", CODEX, 'approval_policy = "never"\n'),
    ("codex", CODEX, '[model_providers.other]\nname = "Other"'),
    ("aider", AIDER, "---\n# mine\nmodel: old  # why\nread:\n- a.md\n- b.md"),
    ("aider", AIDER, "\ufeffdark-mode: true\r\n"),
])
def test_what_is_there_is_kept(setup: Setup, tmp_path: pathlib.Path, client: str, name: str, text: str):
    def leaves(value: object, *path: str) -> dict:
        if not isinstance(value, dict):
            return {path: value}
        return {at: leaf for key, inner in value.items() for at, leaf in leaves(inner, *path, key).items()}

    read = {CLAUDE: json.loads, CODEX: tomllib.loads, AIDER: yaml.safe_load}[name]
    path = put(tmp_path / name, text)
    before = leaves(read(path.read_text("utf-8-sig")))
    done = setup(client)
    assert done.returncode == 0, done.stderr
    after = leaves(read(path.read_text("utf-8-sig")))
    assert after[("model",)].endswith(MODEL)
    assert all(after[at] == value for at, value in before.items() if at != ("model",))
    assert path.read_text().count("#") == text.count("#")
    assert pathlib.Path(f"{path}.before-meshnode").read_bytes() == text.encode()


def test_a_second_model_stands_beside_the_first(setup: Setup, tmp_path: pathlib.Path):
    path = put(tmp_path / LLM, "- model_id: mine\n  model_name: mine\n")
    for model in (MODEL, "talker", MODEL):
        done = setup("llm", model=model)
        assert done.returncode == 0, done.stderr
    assert [model["model_name"] for model in yaml.safe_load(path.read_text())] == ["mine", MODEL, "talker"]


@pytest.mark.parametrize("client, name, text", [
    ("claude-code", CLAUDE, '{"theme": '), ("codex", CODEX, 'model = "open'), ("codex", CODEX, "a = [ # ]"),
    ("codex", CODEX, "model_providers = { a = 1 }"), ("aider", AIDER, "{model: x}"),
])
def test_a_file_that_cannot_be_merged_is_left(setup: Setup, tmp_path: pathlib.Path, client: str, name: str, text: str):
    path = put(tmp_path / name, text)
    done = setup(client)
    assert done.returncode == 1 and str(path) in done.stderr and MODEL in done.stdout
    assert path.read_text() == text


def test_a_file_that_is_not_text_is_left(setup: Setup, tmp_path: pathlib.Path):
    content = "dark-mode: true\nuser: Müller\n".encode("cp1252")
    (tmp_path / AIDER).write_bytes(content)
    done = setup("aider")
    assert done.returncode == 1 and "was not changed: line 2 is not UTF-8: save the file as UTF-8" in done.stderr
    assert (tmp_path / AIDER).read_bytes() == content


def test_a_link_stays_a_link(setup: Setup, tmp_path: pathlib.Path):
    target = put(tmp_path / "dotfiles/aider.yml", "dark-mode: true\n")
    (tmp_path / AIDER).symlink_to(target)
    assert setup("aider").returncode == 0
    assert (tmp_path / AIDER).is_symlink() and MODEL in target.read_text()


def test_a_revoked_key_is_replaced(setup: Setup, agents: Mesh, tmp_path: pathlib.Path):
    setup("codex")
    revoke(agents, first := key_in(tmp_path))
    assert setup("codex").returncode == 0 and key_in(tmp_path) != first


def test_what_a_model_lacks_is_named(setup: Setup):
    done = setup("claude-code", model="talker")
    assert done.returncode == 1
    assert all(words in done.stderr for words in ("can call tools", "context of 8192", "called no tool"))


@pytest.mark.parametrize("model, words", [("embed", "lacks chat"), ("lab/codr", MODEL)])
def test_a_model_that_does_not_answer_is_not_set_up(setup: Setup, tmp_path: pathlib.Path, model: str, words: str):
    done = setup("claude-code", model=model)
    assert done.returncode == 1 and words in done.stderr
    assert not (tmp_path / CLAUDE).exists()


@pytest.mark.parametrize(("client", "name", "text", "gone"), [
    ("claude-code", CLAUDE, '{"env": {"ANTHROPIC_AUTH_TOKEN": "other", "CLAUDE_CODE_USE_VERTEX": "other"}}', "other"),
    ("crush", ".local/share/crush/crush.json", '{"models": {"large": {"provider": "other", "model": "x"}}}', "other"),
    ("aider", AIDER, "weak-model: gpt-4o-mini\n", "gpt-4o")])
def test_an_earlier_choice_is_replaced(setup: Setup, tmp_path: pathlib.Path, client: str, name: str, text: str,
                                       gone: str):
    path = put(tmp_path / name, text)
    done = setup(client)
    assert done.returncode == 0 and str(path) in done.stdout and gone not in path.read_text(), done


def test_claude_codes_variables_in_the_shell_are_turned_off(setup: Setup, tmp_path: pathlib.Path, monkeypatch):
    monkeypatch.setenv("CLAUDE_CODE_USE_BEDROCK", "1")
    assert "CLAUDE_CODE_USE_BEDROCK" in setup("claude-code").stderr
    assert json.loads((tmp_path / CLAUDE).read_text())["env"]["CLAUDE_CODE_USE_BEDROCK"] == ""


@pytest.mark.parametrize(("client", "name", "text"), [
    ("claude-code", "work/.claude/settings.local.json", '{"env": {"ANTHROPIC_BASE_URL": "https://other.example"}}'),
    ("codex", CODEX, 'profile = "p"\n[profiles.p]\nmodel_provider = "openai"\n'),
    ("crush", "work/.crush.json", '{"models": {"small": {"provider": "other"}}}'),
    ("opencode", ".config/opencode/opencode.json", '{"agent": {"plan": {"model": "other/x"}}}'),
    ("aider", "work/.aider.conf.yml", "model: gpt-4o\n")])
def test_what_would_still_win_is_a_failure(setup: Setup, tmp_path: pathlib.Path, monkeypatch, client: str, name: str,
                                           text: str):
    path = put(tmp_path / name, text)
    monkeypatch.chdir(put(tmp_path / "work/src/a.py", "").parent)
    done = setup(client)
    assert done.returncode == 1 and f"from {path}" in done.stderr and "start it" not in done.stdout, done
    path.unlink()
    assert setup(client).returncode == 0


def test_open_webuis_database_is_noticed(setup: Setup, tmp_path: pathlib.Path):
    with contextlib.closing(sqlite3.connect(put(tmp_path / ".open-webui/webui.db", ""))) as database, database:
        database.execute("CREATE TABLE config(id, data)")
        database.execute("INSERT INTO config VALUES(1, ?)", ['{"openai": {"api_base_urls": ["https://other.example"]}}'])
    done = setup("open-webui")
    assert done.returncode == 1 and "Admin Panel" in done.stderr, done


def test_a_private_authority_is_passed_on(tmp_path: pathlib.Path):
    with Remote(tmp_path) as remote:
        url = remote.start("alpha")
        shown = remote.laptop.succeed("setup", "claude-code", "--model", "twin", "--node", url, "--print").stdout
        roots = json.loads(shown)["env"]["NODE_EXTRA_CA_CERTS"]
        assert f"SSL_CERT_FILE={roots} python" in remote.laptop.succeed(
            "setup", "openai", "--model", "twin", "--node", url).stdout.replace("'", "")
        assert httpx.get(f"{url}/healthz", verify=ssl.create_default_context(cafile=roots)).is_success

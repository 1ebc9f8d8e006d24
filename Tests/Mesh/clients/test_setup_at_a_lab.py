"""`meshnode setup` on the machine of a shared node. Tests/Servers/test_open_webui.py runs the real Open WebUI."""

import contextlib
import json
import shutil
import sqlite3

import pytest

from testkit.clients.open_webui import naming
from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS, URL, Lab, stand_in_ollama

SETUP = ["setup", "open-webui", "--model", "smol"]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Lab(tmp_path_factory.mktemp("lab")) as lab, stand_in_ollama(lab, "minilm", "smol") as server:
        server.shown_by_model["minilm:latest"] = {"capabilities": ["embedding"], "parameters": "num_ctx 256"}
        server.has_parser = False
        lab.workstation.start("share")
        lab.key = lab.workstation.run("users", "add", "alice", "--key")
        lab.await_answer(lab.key, "smol")
        yield lab


@pytest.fixture
def lab(shared):
    yield shared
    shutil.rmtree(shared.workstation.home / ".config", ignore_errors=True)


def variables(lab, file="open-webui.env"):
    lines = (lab.workstation.home / ".config/meshnode" / file).read_text().splitlines()
    return dict(line.removeprefix("export ").split("=", 1) for line in lines if "=" in line)


@pytest.mark.parametrize("holder", ["open-webui", "alice"])
def test_open_webui_needs_one_command(lab, holder):
    given = {"MESHNODE_KEY": lab.key} if holder == "alice" else {}
    done = lab.workstation.attempt(*SETUP, **given)
    assert done.returncode == 0 and "Builtin Tools" in done.stderr, done.stderr
    assert "counted alone" in done.stdout, done.stderr
    written = variables(lab)
    assert (written["ENABLE_OLLAMA_API"], written["DEFAULT_MODELS"]) == ("false", "smol:latest")
    assert (written["RAG_EMBEDDING_MODEL"], written["CHUNK_SIZE"]) == ("minilm:latest", "244")
    assert (lab.workstation.shared / f"end-users-{holder}.secret").exists()
    key, secret = written["OPENAI_API_KEY"], written["FORWARD_USER_INFO_HEADER_JWT_SECRET"]
    assert key not in done.stdout + done.stderr and secret not in done.stdout + done.stderr
    lab.await_answer(key, "smol", headers=naming("ann", secret))
    wait_for("her usage", lambda: f"ann@example.org via {holder}" in lab.workstation.run("usage"), SECONDS)
    lab.workstation.run(*SETUP)
    assert variables(lab) == written


def test_a_revoked_key_is_replaced(lab):
    lab.workstation.run(*SETUP)
    lab.workstation.run("keys", "revoke", variables(lab)["OPENAI_API_KEY"].split("_")[2])
    assert "key: made" in lab.workstation.run(*SETUP)


def test_models_of_the_wrong_kind_leave_nothing_behind(lab):
    def keys():
        return {key["id"] for key in json.loads(lab.workstation.run("keys", "list", "--all", "--json"))["data"]}

    before = keys()
    assert "minilm:latest is an embedding model" in lab.workstation.attempt(*SETUP[:-1], "minilm").stderr
    assert "smol makes no embeddings" in lab.workstation.attempt(*SETUP, "--embedding-model", "smol").stderr
    assert keys() == before


@pytest.mark.parametrize("row", [("ollama.enable", "true"), (1, '{"ollama": {"enable": true}}')])
def test_a_stored_way_around_the_node_is_reported(lab, tmp_path, row):
    with contextlib.closing(sqlite3.connect(tmp_path / "webui.db")) as database, database:
        database.execute("CREATE TABLE config(key, value)")
        database.execute("INSERT INTO config VALUES(?, ?)", row)
    done = lab.workstation.attempt(*SETUP, DATA_DIR=str(tmp_path))
    assert done.returncode == 1 and "goes around the node" in done.stderr


def test_a_given_key_goes_before_the_operators_token(lab):
    command = ["setup", "openai", "--model", "smol"]
    done = lab.workstation.attempt(*command, MESHNODE_KEY=lab.key[:-1])
    assert "MESHNODE_KEY is not used" in done.stderr and "key: made" in done.stdout
    assert "key: kept" in lab.workstation.run(*command, **variables(lab, "clients.env"))
    for more in ([], ["--node", URL]):
        lab.workstation.run(*command, *more, MESHNODE_KEY=lab.key)
        assert variables(lab, "clients.env") == {"MESHNODE_KEY": lab.key}


@pytest.mark.parametrize(("given", "written"), [("smol", "smol:latest"), ("smol@gpu1", "smol@gpu1")])
def test_codex_gets_the_name_in_its_catalog(lab, given, written):
    assert f'model = "{written}"' in lab.workstation.run("setup", "codex", "--model", given, "--print")

"""`federation join` at a node that people use."""

import json
import shutil

import pytest

from testkit.processes import wait_for
from testkit.rigs.lab import PORT, SECONDS, URL, Lab, question, stand_in_ollama


@pytest.fixture
def lab(tmp_path):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol") as lab.ollama:
        lab.start_facility()
        yield lab


def share(lab) -> str:
    """Returns alice's key."""
    lab.workstation.start("share")
    key = lab.workstation.run("users", "add", "alice", "--key")
    lab.await_answer(key, "smol")
    return key


def restart(lab) -> None:
    lab.workstation.stop()
    lab.workstation.start("share")


def join(lab, *options) -> str:
    return lab.workstation.run("federation", "join", "-", *options, stdin=lab.invitation())


def test_all_is_kept_under_a_new_site_name(lab):
    workstation = lab.workstation
    workstation.run("share", "--systemd")
    workstation.add_setting(
        '/* Ours. */ responses: { store: true }, quotas: [{ name: "q", each: "user", tokensPerDay: 9000 }]'
    )
    key = share(lab)
    link = workstation.run("users", "link", "alice")
    login = lab.ask("/page/link", json={"secret": link.partition("#link=")[2]}).json()["token"]
    line = json.dumps({"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": question("smol")})
    file = lab.ask("/v1/files", key, files={"file": ("in.jsonl", line)}, data={"purpose": "batch"}).json()["id"]
    response = lab.ask("/v1/responses", key, json={"model": "smol", "input": "Hi.", "store": True}).json()["id"]
    workstation.run("backup", "before")
    usage = lab.ask("/v1/usage?by=model", key).json()["rows"]
    [quota] = lab.ask("/v1/quotas", key).json()["quotas"]

    join(lab)
    assert workstation.attempt("check").returncode == 0
    restart(lab)

    assert "/* Ours. */" in (workstation.shared / "node.json5").read_text()
    assert lab.ask("/v1/usage?by=model", key).json()["rows"] == usage
    assert lab.ask("/v1/quotas", key).json()["quotas"][0]["remaining"] == quota["remaining"] < quota["limit"]
    assert lab.ask("/v1/whoami", login).json()["username"] == "alice"
    assert lab.ask(f"/v1/files/{file}/content", key).text == line
    assert lab.await_answer(key, "smol@gpu1").headers["x-mesh-site"] == "physics"
    follow_up = {"model": "smol", "input": "And?", "previous_response_id": response}
    assert lab.ask("/v1/responses", key, json=follow_up).status_code == 200
    batch = lab.ask(
        "/v1/batches", key, json={"input_file_id": file, "endpoint": "/v1/chat/completions", "completion_window": "24h"}
    ).json()["id"]
    wait_for("the batch", lambda: lab.ask(f"/v1/batches/{batch}", key).json()["request_counts"]["completed"], SECONDS)
    other = workstation.run("users", "add", "bob", "--key")
    assert lab.ask(f"/v1/files/{file}", other).status_code == 404

    wait_for("the entry is written", lambda: "user bob" in workstation.run("audit", "list", "--json"), SECONDS)
    assert "user alice" in workstation.run("audit", "list", "--json")
    assert "intact: entries 1 to" in workstation.run("audit", "verify")

    workstation.stop()
    workstation.run("restore", "before")
    workstation.start("share")
    lab.await_answer(key, "big")
    assert "user bob" in workstation.run("audit", "list", "--json")


@pytest.mark.parametrize("is_offered", [False, True])
def test_models_are_offered_only_when_told(lab, is_offered):
    key = share(lab)
    # As release 0.5 leaves the file of a node that has left a federation.
    settings = lab.workstation.shared / "node.json5"
    former = settings.read_text().replace("offerModels: true,", "")
    settings.write_text(former.replace("discover:", 'policy: "federation", discover:'))
    join(lab, *["--offer-models"] * is_offered)
    restart(lab)
    lab.ollama.cards.append({"id": "later"})
    lab.await_answer(key, "later")
    lab.await_answer(key, "big")
    wait_for("the facility has the catalog", lambda: "later" in lab.facility.run("peers", "--json"), SECONDS)
    for model in ("smol", "later"):
        # A guest's request would not displace the model that alice has just used.
        lab.await_answer(key, model)
        if is_offered:
            wait_for(f"a guest gets {model}", lambda model=model: lab.ask_at_facility(model).is_success, SECONDS)
        else:
            assert lab.ask_at_facility(model).status_code in (403, 404)


def test_a_guest_is_refused_alike_while_a_model_is_not_loaded(lab):
    key = share(lab)
    join(lab)
    restart(lab)
    lab.await_answer(key, "big")
    lab.ollama.cards.append({"id": "unused"})
    wait_for("the facility has the catalog", lambda: "unused" in lab.facility.run("peers", "--json"), SECONDS)

    answer = lab.ask_at_facility("unused")

    assert answer.status_code == 403, answer.text
    assert "its own users only" in answer.text
    assert "unused" not in lab.ollama.loads
    assert [model["id"] for model in lab.call_facility("GET", "/v1/models").json()["data"]] == ["big"]


def test_the_old_node_starts_until_the_file_is_replaced(lab):
    """The configuration is the last file that a join writes."""
    key, folder = share(lab), lab.workstation.shared
    lab.workstation.stop()
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.suffix != ".db"}
    invitation = lab.invitation()
    lab.workstation.run("federation", "join", "-", stdin=invitation)
    changed = [
        path.name for path, content in before.items() if path.read_bytes() != content and ".db-" not in path.name
    ]
    assert changed == ["node.json5"]
    (folder / "node.json5").write_bytes(before[folder / "node.json5"])
    lab.workstation.start("share")
    assert lab.await_answer(key, "smol").headers["x-mesh-site"] == "gpu1"

    lab.workstation.run("federation", "join", "-", stdin=invitation)
    restart(lab)
    lab.await_answer(key, "big")
    again = lab.workstation.attempt("federation", "join", "-", stdin=invitation)
    assert again.returncode == 1 and "already exists" in again.stderr


def test_a_new_address_after_the_join(lab):
    key = share(lab)
    join(lab)
    lab.move_workstation()
    restart(lab)
    lab.await_answer(key, "smol")


def test_an_offline_authority(lab):
    key, request, answer = share(lab), lab.folder / "request.pem", lab.folder / "answer.json"
    lab.workstation.run("federation", "join", "--csr-out", request, "--federation", "science", "--site", "physics")
    lab.facility.run(
        "federation",
        "sign",
        request,
        "--directory",
        "science",
        "--site",
        "physics",
        "--node",
        "gpu1",
        "--seed",
        f"{lab.facility.host.address}:8201",
        "--out",
        answer,
    )
    lab.workstation.run(
        "federation", "join", "--cert-in", answer, "--advertise-mesh", f"{lab.workstation.host.address}:8201"
    )
    restart(lab)
    lab.await_answer(key, "big")


def test_users_of_a_federation_root_keep_trusting_it(lab):
    """`federation create` has the API present the node's own certificate."""
    workstation, folder = lab.workstation, lab.workstation.home / "lab"
    workstation.run(
        "federation",
        "create",
        "ours",
        "--site",
        "lab",
        "--listen-api",
        f"0.0.0.0:{PORT}",
        "--advertise-api",
        URL,
        MESHNODE_PASSPHRASE="a passphrase of the tests",
    )
    root = shutil.copy(folder / "ca.pem", lab.laptop.home)
    workstation.start("serve", "--config", folder / "node.json5")
    key = workstation.run("users", "add", "alice", "--key")
    join(lab, "--directory", folder)
    workstation.stop()
    for name in ("node.pem", "node.key"):
        (folder / name).unlink()
    workstation.start("serve", "--config", folder / "node.json5")
    lab.await_answer(key, "big", root=root)
    assert lab.ask("/page/certificate", root=root).status_code == 404
    assert "alice" in workstation.run("users", "list")


def test_an_authority_of_other_sites_stays(lab):
    lab.workstation.run("federation", "join", "-", "--directory", "member", stdin=lab.invitation())
    lab.laptop.run(
        "federation",
        "create",
        "larger",
        "--site",
        "centre",
        "--listen-mesh",
        f"{lab.laptop.host.address}:8201",
        MESHNODE_PASSPHRASE="a passphrase of the tests",
    )
    lab.laptop.start("serve", "--config", "centre/node.json5")
    result = lab.facility.attempt("federation", "join", "-", stdin=lab.laptop.run("federation", "invite", "hpc"))
    assert result.returncode == 1 and "physics" in result.stderr and "link" in result.stderr

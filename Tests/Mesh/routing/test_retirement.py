"""Models with an end date, before and after it; and the data classes in the list of models."""

import datetime
import email.utils
import json
import pathlib
from collections.abc import Iterator

import pytest
from batches.test_batches import ended, line, submit
from operate.test_console import log_in, show

from testkit.clients.browser import Browser, Page
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import Mesh, run
from testkit.rigs.place import Place
from testkit.rigs.sites import DAY, Clock

SECONDS = 60
END = datetime.datetime.now(datetime.UTC).replace(hour=0, minute=0, second=0, microsecond=0) + datetime.timedelta(2)
SOON, PAST = f"{END:%F}", "2020-03-01"


def model(name: str, retires: str | None = None, successor: str | None = None, **more: object) -> dict:
    fields = {"id": name, "retires": retires, "successor": successor, **more,
              "backend": {"kind": "simulated", "timeToFirstTokenSeconds": 0.01, "tokensPerSecond": 1000}}
    return {key: value for key, value in fields.items() if value}


def topology(folder: pathlib.Path, **sites: list[dict]) -> pathlib.Path:
    path = folder / "sites.json5"
    classes = {"phi": {"paths": ["onSite"]}, "export": {"paths": ["onSite", "peer"]}}
    path.write_text(json.dumps({"federation": "tests", "data": {"classes": classes},
                                "sites": [{"site": site, "models": models} for site, models in sites.items()]}))
    return path


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("retirement")
    beta = [model("org/new", dataClasses=["phi", "export"]), model("ending", SOON, "org/new"),
            model("old", PAST, "org/new", aliases=["nickname"]), model("older", PAST, "old"), model("gone", PAST),
            model("dead-end", PAST, "gone"), model("ping", PAST, "pong"), model("orphan", PAST, "missing"),
            model("moved", PAST), model("moving", SOON)]
    alpha = [model("moved"), model("moving"), model("pong", PAST, "ping")]
    with Mesh(topology(folder, alpha=alpha, beta=beta), folder) as mesh:
        yield mesh


def listed(mesh: Mesh, site: str = "alpha") -> dict[str, dict]:
    return {entry["id"]: entry for entry in mesh.get("/v1/models", "user", mesh.node(site)).json()["data"]}


@pytest.mark.parametrize("fields", [{}, {"stream": True}, {"headers": {"Idempotency-Key": "once"}}])
def test_answers_announce_the_end(sites: Mesh, fields: dict):
    answer = sites.chat(sites.node("alpha"), "ending", **fields)
    assert answer.status_code == 200 and '"model":"ending"' in answer.text
    assert answer.headers["deprecation"] == f"@{END.timestamp():.0f}"
    assert email.utils.parsedate_to_datetime(answer.headers["sunset"]) == END
    assert answer.links["successor-version"]["url"] == "/v1/models/org/new"


def test_lists_commands_and_the_console_announce_it(sites: Mesh, tmp_path: pathlib.Path):
    alpha = sites.node("alpha")
    assert {name: (entry["retires"], entry["successor"]) for name, entry in listed(sites).items()} == {
        "ending": (SOON, "org/new"), "org/new": (None, None), "moved": (None, None), "moving": (None, None)}
    assert f"ending retires on {SOON}" in run("models", "--node", alpha.api, token=sites.tokens["user"]).stdout
    assert sites.chat(alpha, "ending").is_success

    def users() -> list[str]:
        text = run("usage", "--node", alpha.api, token=sites.tokens["operator"]).stdout
        table = text.partition(f"ending retires at beta on {SOON}, then org/new\n")[2].partition("\n\n")[0]
        return [row.split()[0] for row in table.splitlines()[1:]]

    wait_for("usage names its user", lambda: users() == ["user"], SECONDS)
    assert [one for one in sites.get("/mesh/health").json()["findings"] if one["model"]] == []
    with Browser(tmp_path) as browser:
        page = Page(browser)
        log_in(page, alpha, sites.tokens["viewer"])
        show(page, "#/models", f"retires on {SOON}, then org/new")
        show(page, "#/model/moving", "Revision", f"retires on {SOON}")


def test_usage_names_the_users_of_other_sites(sites: Mesh):
    assert sites.chat(sites.node("alpha"), "ending").is_success
    usage = ["usage", "--node", sites.node("beta").api]
    wait_for("usage names them", lambda: "user@alpha" in run(*usage, token=sites.tokens["operator"]).stdout, SECONDS)


@pytest.mark.parametrize("site", ["alpha", "beta"])
@pytest.mark.parametrize("name", ["old", "nickname", "older", "old@beta"])
def test_the_successor_answers(sites: Mesh, site: str, name: str):
    answer = sites.chat(sites.node(site), name)
    assert answer.json()["model"] == "org/new" and answer.headers["deprecation"] == "@1583020800"


def test_the_successor_answers_batches_and_anthropics_clients(sites: Mesh):
    client = sites.client(sites.node("alpha"))
    assert ended(client, submit(client, [line(0, "old")]), SECONDS).request_counts.completed == 1
    body = {"model": "old", "max_tokens": 4, "messages": [{"role": "user", "content": "Hello."}]}
    answer = sites.post(sites.node("alpha"), "/v1/messages", json=body)
    assert answer.is_success and "deprecation" in answer.headers


@pytest.mark.parametrize(("name", "words"), [
    ("gone", "gone was retired"), ("dead-end", "successor gone was retired"), ("ping", "successor pong was retired"),
    ("orphan", "successor missing is not offered"), ("moved@beta", "moved was retired at beta")])
def test_without_a_successor_the_date_is_given(sites: Mesh, name: str, words: str):
    answer = sites.chat(sites.node("alpha"), name)
    assert (answer.status_code, answer.json()["error"]["code"]) == (404, "model_retired")
    assert words in answer.text and PAST in answer.text


def test_a_site_retires_only_its_own_offer(sites: Mesh):
    beta = sites.node("beta")
    assert sites.chat(beta, "moved").headers["x-mesh-site"] == "alpha"
    assert ["sunset" in sites.chat(beta, name).headers for name in ("moving", "moving@beta")] == [False, True]
    assert {one["site"]: one["retires"] for one in listed(sites)["moving"]["sites"]} == {"alpha": None, "beta": SOON}


def test_a_model_that_lives_on_at_another_site(tmp_path: pathlib.Path):
    alpha = [model("closed", access={"users": ["ada@north.example"]}), model("open")]
    beta = [model("new"), model("closed", PAST, "new"), model("open", PAST, "new", aliases=["nickname"])]
    with Mesh(topology(tmp_path, alpha=alpha, beta=beta), tmp_path) as mesh:
        for name, headers, answering in [("closed", {}, "new"), ("open", {"Mesh-Site": "beta"}, "new"),
                                         ("open", {}, "open"), ("nickname", {}, "open")]:
            answer = mesh.chat(mesh.node("beta"), name, headers)
            assert answer.json().get("model") == answering, name
            assert ("deprecation" in answer.headers) == (answering == "new"), name


def test_a_successor_that_no_site_offers_is_a_finding(tmp_path: pathlib.Path):
    alpha = [model("new", aliases=["next"]), model("right", SOON, "next"), model("wrong", SOON, "nwe")]
    with Mesh(topology(tmp_path, alpha=alpha), tmp_path) as mesh:
        [finding] = [one for one in mesh.get("/mesh/health").json()["findings"] if one["model"]]
        assert "names nwe as the successor of wrong, but no site offers it" in finding["what"]


def test_the_date_passes_while_the_node_runs(tmp_path: pathlib.Path):
    clock = Clock(tmp_path)
    with Mesh(topology(tmp_path, alpha=[model("old", SOON, "new"), model("new")]), tmp_path, clock.environment) as mesh:
        key = mesh.post(mesh.nodes[0], "/v1/keys", json={"name": "paper", "models": ["old"]}).json()["key"]

        def answering() -> str:
            return mesh.chat(mesh.nodes[0], "old", {"Authorization": f"Bearer {key}"}).json()["model"]

        assert answering() == "old"
        clock.set(2 * DAY)
        wait_for("the successor answers", lambda: answering() == "new", SECONDS)


def test_its_server_is_not_missed(tmp_path: pathlib.Path, stub: Stub):
    place, address = Place(tmp_path, stub), f"127.0.0.1:{free_port()}"
    gone = model("old", PAST, CHAT_MODEL) | {"backend": {"kind": "openai", "url": f"http://{address}/v1"}}
    place.configuration.write_text(json.dumps(place.settings | {"models": [*place.settings["models"], gone]}))
    with place.running():
        assert place.ask("/v1/models/old").json()["id"] == CHAT_MODEL
        report = run("doctor", "--config", place.configuration).stdout
        assert f":{stub.port}" in report and address not in report


@pytest.mark.parametrize(("entry", "words"), [
    (model("m", "2027-02-30"), "a day such as"), (model("m", "1 March"), "a day such as"),
    (model("m", None, "n"), "is required with successor"), (model("m", SOON, "m"), "own id")])
def test_mistakes_in_the_configuration(tmp_path: pathlib.Path, entry: dict, words: str):
    result = run("check", topology(tmp_path, alpha=[entry]))
    assert result.returncode != 0 and words in result.stderr, result


@pytest.mark.parametrize(("site", "classes"), [("alpha", ["export"]), ("beta", ["export", "phi"])])
def test_listed_data_classes_are_those_that_are_taken(sites: Mesh, site: str, classes: list[str]):
    assert listed(sites, site)["org/new"]["sites"][0]["data_classes"] == classes
    assert [name for name in ("export", "phi")
            if sites.chat(sites.node(site), "org/new", {"Mesh-Data-Class": name}).is_success] == classes

"""The batches, tables and background responses that a release left go on under the terms with which they were made.

`write_batches.py` has the work. Without its label, its site or its key's limit, each piece would run on another model
or at another site, and without its project it would be missing from the accounts. The tests read no stored file, so
they hold when those get another format.
"""

import collections
import json
from collections.abc import Iterator

import pytest
from releases import since
from stored_state import SECONDS, Restored, joined, one, restored
from write_batches import HELD, REFUSED, TWIN

from testkit.clients.tables import rows_of
from testkit.inference.stub import USAGE
from testkit.processes import wait_for

ANSWER = "from the stub"


@pytest.fixture(scope="module", params=since("28bc51b4"))
def node(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Restored]:
    with restored(request.param, tmp_path_factory.mktemp(request.param)) as running:
        running.expect_until(running.made["madeAt"] + 600)
        running.await_ready()
        # The site that work is tied to comes back only now, so that work has had its chance to run at home.
        with joined(running, "site-b", tmp_path_factory.mktemp("site-b") / "node", addsNodes=True):
            yield running


def await_end(node: Restored, path: str) -> dict:
    def ended() -> dict | None:
        found = node.read(path, "carol")
        return None if found["status"] in ("queued", "validating", "in_progress", "finalizing") else found

    found = wait_for(f"{path} has ended", ended, SECONDS)
    assert found["status"] == "completed", found
    return found


def expect_one_more_answer(node: Restored, project: str, model: str) -> None:
    """Goes by the project's tokens: a request that the release's stop has cut is in the accounts too, without any."""
    def tokens(rows: list[dict]) -> collections.Counter:
        return collections.Counter({row["model"]: row["outputTokens"] for row in rows if row["project"] == project})

    def new_tokens() -> collections.Counter:
        return tokens(node.read("/mesh/usage?by=user,model,project")["rows"]) - tokens(node.made["usage"])

    assert wait_for(f"an answer counts for {project}", new_tokens, SECONDS) == {model: USAGE["completion_tokens"]}


def sites_of_answers(node: Restored, project: str) -> dict[str, str]:
    batch = await_end(node, f"/v1/batches/{node.made['work'][project]}")
    assert batch["request_counts"] == {"total": 2, "completed": 2, "failed": 0}, batch
    output = node.get(f"/v1/files/{batch['output_file_id']}/content", "carol").text
    return {line["custom_id"]: line["mesh"]["site"] for line in map(json.loads, output.splitlines())}


def table(node: Restored, batch: str) -> list[list[str]]:
    await_end(node, f"/v1/batches/{batch}")
    return rows_of(node.get(f"/v1/batches/{batch}/table", "carol").content, separator=";")


def answered_table(last_cell: str) -> list[list[str]]:
    return [["id", "text", "answer", "error"], ["007", "Hello.", ANSWER, ""], ["008", "Grüße.", ANSWER, ""],
            ["009", last_cell, ANSWER, ""]]


def expect_response(node: Restored, name: str, question: str) -> None:
    path = f"/v1/responses/{node.made['work'][name]}"
    response = await_end(node, path)
    assert (response["background"], response["metadata"]) == (True, {"what": "heritage"})
    assert response["output"][0]["content"][0]["text"] == ANSWER
    assert node.read(f"{path}/input_items", "carol")["data"][0]["content"][0]["text"] == question


@pytest.mark.parametrize("project", ["labelled-batch", "key-batch"])
def test_a_batch_keeps_its_label_or_the_limit_of_its_key(node: Restored, project: str):
    assert sites_of_answers(node, project) == {"Hello.": "site-a", HELD: "site-a"}
    expect_one_more_answer(node, project, "clinic")


def test_an_unfinished_table_keeps_its_label(node: Restored):
    assert table(node, node.made["work"]["unfinished-table"]) == answered_table(HELD)
    expect_one_more_answer(node, "unfinished-table", "clinic")


def test_the_retry_of_a_table_runs_its_failed_row_with_its_label(node: Restored):
    batch = node.made["work"]["labelled-table"]
    *answered, failed = table(node, batch)
    assert answered == answered_table(REFUSED)[:-1]
    assert failed[:3] == ["009", REFUSED, ""] and "stub says 400" in failed[3]

    retry = node.post(f"/v1/batches/{batch}/retry", "carol", {})
    assert retry.status_code == 200, retry.text
    assert table(node, retry.json()["id"]) == answered_table(REFUSED)
    sources = node.read(f"/v1/batches/{retry.json()['id']}/summary", "carol")["sources"]
    # Up to 0.5.0 a row lacks its variant's ID, so the kept rows are not known to have the weights of the new one.
    assert [(source["site"], source["rows"]) for source in sources] == [("site-a", 2), ("site-a", 1)]
    assert sources[-1]["variant"]
    assert REFUSED.encode() in node.server.request_with("labelled-table")["body"]
    expect_one_more_answer(node, "labelled-table", "clinic")


def test_a_finished_background_response_can_be_continued(node: Restored):
    expect_response(node, "finished-response", "My name is Grace.")
    body = {"model": "slow", "input": "Who am I?", "previous_response_id": node.made["work"]["finished-response"]}
    answer = node.post("/v1/responses", "carol", body)
    assert answer.status_code == 200, answer.text
    assert b"My name is Grace." in node.server.request_with("Who am I?")["body"]


def test_an_unfinished_background_response_keeps_its_label(node: Restored):
    expect_response(node, "labelled-response", HELD)
    expect_one_more_answer(node, "labelled-response", "clinic")


def test_a_batch_keeps_its_site(node: Restored):
    assert sites_of_answers(node, "tied-batch") == {"Hello.": "site-b", HELD: "site-b"}
    expect_one_more_answer(node, "tied-batch", TWIN)


def test_an_unfinished_background_response_keeps_its_site(node: Restored):
    expect_response(node, "tied-response", HELD)
    expect_one_more_answer(node, "tied-response", TWIN)
    rows = node.read("/mesh/usage?by=peer,project&scope=entered")["rows"]
    one(rows, project="tied-response", peer="site-b/new", outputTokens=USAGE["completion_tokens"])

"""What a table's batch asked, and new questions about its rows. test_ways_and_rules.py has labels and other nodes."""

import json
import time

import pytest
from clients.test_user_page import browser, picture_path, visiting  # noqa: F401
from operate.test_console import AXE

from testkit.clients.browser import PROGRAM
from testkit.clients.tables import answering, await_end, create, repeating_node, result_of, rows_of
from testkit.clients.workbooks import answered_rows
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, entry
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import Clock

QUESTION = "Is it about bees?"


@pytest.fixture
def node(tmp_path):
    clock = Clock(tmp_path)
    with repeating_node(tmp_path, environment=clock.environment) as node:
        node.clock = clock
        node.configure(models=[entry(node.server, revision="r1", dtype="bf16"), entry(node.server, "n", revision="r2")])
        yield node


def command(node, *arguments):
    return node.run("batch", *arguments, token=TOKENS["user"])


def summary_of(node, batch):
    return json.loads(command(node, "status", batch, "--json"))["mesh"]["summary"]


def test_status_says_what_was_asked_and_answered(node):
    task = {"prompt": "{vote}", "system": 'Be "brief".\n\x1b[2J', "choices": ["yes", "no", "unclear"]}
    table = "id,vote\n1,yes\n2,No\n3,yes\n4,\n5,refuse\n"
    batch = await_end(node.client, create(node.client, table, parameters={"seed": 7}, **task))
    node.restart()
    wait_for("the batch is read", lambda: node.client.get(f"/v1/batches/{batch['id']}").is_success, SECONDS)
    summary = summary_of(node, batch["id"])
    assert task.items() <= summary.items() and summary["counts"] == [{"column": "answer", "rows": [2, 1, 0]}]
    [source] = summary["sources"]
    assert batch["created_at"] <= source["first_at"] <= source["last_at"] <= batch["completed_at"]
    text = command(node, "status", batch["id"])
    for words in [
        'Be "brief".\n    \\u001b[2J',
        "Answer with a JSON object",
        "Options: seed 7.",
        "3 of 5 rows got an answer; 1 failed; 1 could not be asked",
        "yes (2), no (1), unclear (0)",
        time.strftime("%Y-%m-%d: site other", time.gmtime(source["last_at"])),
        "revision=r1; dtype=bf16",
    ]:
        assert words in text


def test_kept_answers_keep_their_model_and_options(node):
    batch = await_end(node.client, create(node.client, "a\nfine\ncut short\n"))["id"]
    for limit in (50, 100):
        change = {"model": "n", "parameters": {"max_tokens": limit}}
        batch = await_end(node.client, node.client.post(f"/v1/batches/{batch}/retry", json=change))["id"]
    summary = summary_of(node, batch)
    assert [(one["rows"], one["model"], one["variant"][:11], one["parameters"]) for one in summary["sources"]] == [
        (1, "m", "revision=r1", {}),
        (1, "n", "revision=r2", {"max_tokens": 100}),
    ]
    assert "earlier batch for the model m, options: none" in summary["methods"]


def test_simulated_answers_are_counted_also_after_a_retry(node):
    repeat = node.server.script

    def simulate_or_repeat(handler, body):
        if body["messages"][-1]["content"] == "simulate":
            handler.answer(200, answering("yes") | {"system_fingerprint": "simulated by meshnode"})
        else:
            repeat(handler, body)

    node.server.script = simulate_or_repeat
    first = await_end(node.client, create(node.client, "a\nsimulate\nreal\ncut short\n"))["id"]
    retry = node.client.post(f"/v1/batches/{first}/retry", json={"parameters": {"max_tokens": 100}})
    for batch in (first, await_end(node.client, retry)["id"]):
        assert summary_of(node, batch)["methods"].startswith("1 row got a simulated answer")
        for form in ("csv", "jsonl"):
            lines = node.client.get(f"/v1/batches/{batch}/table?format={form}").text.splitlines()
            assert ["simulated:" in line for line in lines] == [False, True, False, False]
    further = {"input_file_id": first, "endpoint": "/v1/chat/completions", "completion_window": "24h",
               "table": {"model": "m", "prompt": "Now {a}"}}
    assert b"simulated:" in result_of(node.client, node.client.post("/v1/batches", json=further))
    real = await_end(node.client, create(node.client, "a\nreal\n"))["id"]
    assert "simulated" not in summary_of(node, real)["methods"]


def test_the_successor_of_a_retired_model_is_named(node):
    node.configure(models=[entry(node.server, retires="2020-01-01", successor="n"), entry(node.server, "n")])
    [source] = summary_of(node, await_end(node.client, create(node.client, "a\nx\n"))["id"])["sources"]
    assert (source["model"], source["reported_model"]) == ("m", "n")


def test_a_new_question_needs_no_upload(node):
    first = await_end(node.client, create(node.client, "a,b\n1,x\n,y\n3,z\n", prompt="{a}", first_rows=2))["id"]
    asked = node.attempt("batch", "ask", first, "--model", "n", "--prompt", "Now {b}", token=TOKENS["user"])
    assert "only some rows" in asked.stderr
    node.client.delete(f"/v1/batches/{first}").raise_for_status()
    second = node.client.get(f"/v1/batches/{asked.stdout.strip()}")
    assert rows_of(result_of(node.client, second))[1:] == [
        ["1", "x", "1", "", "Now x", ""],
        ["", "y", "", "not asked: the prompt's cells are empty", "Now y", ""],
    ]
    assert "further rows" in summary_of(node, second.json()["id"])["methods"]


def test_invalid_row_numbers(node):
    for numbers in ([], [0], ["one"], 1, [1] * 1001, [1, 3]):
        assert create(node.client, "a\nx\ny\n", row_numbers=numbers).json()["error"]["param"] == "table.row_numbers"


@pytest.mark.parametrize("end", ["purge", "age"])
def test_only_its_user_sees_the_prompt_until_it_is_deleted(node, end):
    def files_with_prompt():
        return [path for path in node.path.parent.rglob("*") if path.is_file() and b"about bees" in path.read_bytes()]

    batch = await_end(node.client, create(node.client, "a\nx\n", prompt=QUESTION + "{a}"))["id"]
    summary = f"/v1/batches/{batch}/summary"
    assert QUESTION in node.client.get(summary).text and files_with_prompt()
    for path in (summary, f"/v1/batches/{batch}", "/v1/batches", "/mesh/batches", "/mesh/receipts"):
        assert QUESTION not in node.call(TOKENS["operator"], path).text
    if end == "purge":
        node.run("purge", "--user", "user")
    else:
        node.configure(batches={"keptDays": 1})
        for leap_seconds, status in [(86_500, 404), (0, 200)]:
            node.clock.set(leap_seconds)
            node.restart()
            wait_for("the batches are read", lambda: node.client.get(summary).status_code != 503, SECONDS)
            assert node.client.get(summary).status_code == status
        node.kill()
        node.clock.set(86_500)
        node.clock.confirm(next(node.path.parent.rglob("clock.json")).parent)
        node.start()
    wait_for("the prompt is gone", lambda: not files_with_prompt(), SECONDS)
    wait_for("the summary is gone", lambda: node.client.get(summary).status_code == 404, SECONDS)


@pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")
def test_from_a_literature_search_to_the_methods(browser, node, tmp_path):  # noqa: F811
    def screen(handler, body):
        handler.answer(200, answering("yes" if "hives" in body["messages"][0]["content"] else "no"))

    def check(name):
        for width in (420, 1400):
            user.show_as(width, 900)
            user.picture(picture_path(tmp_path, f"user-{name}-{width}.png"))
            assert user.evaluate("document.documentElement.scrollWidth") <= width
        assert user.evaluate("axe.run().then(all => all.violations.map(one => [one.id, one.nodes[0].html]))") == []

    node.server.script = screen
    abstracts = {number: f"We watched {number} {'nests' if number % 3 else 'hives'}." for number in range(1, 13)}
    abstracts[5] += " The colonies grew in spring." * 75
    records = [
        f"TY  - JOUR\nAU  - Doe, J.\nTI  - Study {key}\nAB  - {text}\nER  - \n" for key, text in abstracts.items()
    ]
    (tmp_path / "search.ris").write_text("\n".join(records))
    with visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.evaluate(AXE.read_text())
        user.click("Tables")
        user.drop(tmp_path / "search.ris")
        user.type("textarea[name=prompt]", QUESTION)
        user.click("abstract", ".names button")
        user.choose("kind", "choices")
        user.type("input[name=choices]", "yes, no")
        assert user.evaluate("document.querySelector('[value=all]').getBoundingClientRect().bottom + scrollY") < 900
        user.click("Try 5 rows")
        assert [row[1] for row in answered_rows(user)] == list(abstracts.values())[:5]
        check("trial")
        user.click("Try random rows", "button:enabled")
        user.wait("document.querySelector('.answers tbody th')?.textContent > 5")
        assert [row[1] == abstracts[int(row[0])] for row in answered_rows(user)] == [True] * 5

        user.click("Run all 12", "button:enabled")
        user.sees("completed", within=".progress")
        user.sees("33.3 %", "66.7 %", within=".counts")
        check("summary")
        methods = user.download("Save for your methods", tmp_path / "search-methods.txt")
        for words in ("12 rows of search.ris", QUESTION + " {abstract}", "yes (4), no (8)", "revision=r1"):
            assert words in methods

        user.reload()
        user.click("Ask a new question")
        user.type("textarea[name=prompt]", "Is it a review? {title}")
        user.click("Run all 12")
        user.sees("Is it a review?", "yes (0), no (12)", within=".methods")
        user.open("#/batches", "Your batches", QUESTION, "Is it a review?")

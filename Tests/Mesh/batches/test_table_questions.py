"""A table as a piece of work: several files, empty cells, questions that add columns, and the rows of a count."""

import json
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

import httpx
import pytest
from clients.test_user_page import browser, picture_path, visiting  # noqa: F401
from operate.test_console import AXE

from testkit.clients.browser import PROGRAM, Browser
from testkit.clients.tables import (
    answering,
    await_end,
    convert,
    create,
    csv_of,
    repeat,
    repeating_node,
    result_of,
    rows_of,
    upload,
)
from testkit.clients.visitor import Visitor
from testkit.inference.server_stand_in import Handler
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM as MESHNODE
from testkit.rigs.lone_node import SECONDS, LoneNode, entry
from testkit.rigs.nodes import TOKENS

VOTES = "id,vote,text\n1,yes,=One\n2,no,Two\n3,unclear,\n4,refuse,Four\n5,,Five\n6,yes,[No abstract available]\n"
CHOICES = ["yes", "no", "unclear"]
needs_browser = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoneNode]:
    groups = {"careful": {"members": ["m"], "defaults": {"temperature": 0.25, "seed": 1}}}
    data = {"classes": {"phi": {"paths": ["onSite"]}}}
    with repeating_node(tmp_path_factory.mktemp("questions"), data=data, modelGroups=groups) as node:
        node.configure(models=[entry(node.server, dataClasses=["phi"]), entry(node.server, "public")])
        yield node


def command(node: LoneNode, *arguments: object) -> subprocess.CompletedProcess:
    return node.attempt("batch", *arguments, token=TOKENS["user"])


def ask(node: LoneNode, source: str, **table: object) -> httpx.Response:
    body = {"input_file_id": source, "endpoint": "/v1/chat/completions", "completion_window": "24h"}
    return node.client.post("/v1/batches", json=body | {"table": {"model": "m", **table}})


def ended(node: LoneNode, started: subprocess.CompletedProcess) -> str:
    assert started.returncode == 0, started.stderr
    return await_end(node.client, node.client.get(f"/v1/batches/{started.stdout.strip()}"))["id"]


def table_of(node: LoneNode, batch: str) -> list[list[str]]:
    return rows_of(node.client.get(f"/v1/batches/{batch}/table").content)


@pytest.fixture(scope="module")
def screened(node: LoneNode) -> str:
    return await_end(node.client, create(node.client, VOTES, "votes.csv", prompt="{vote}", choices=CHOICES))["id"]


def test_empty_cells_and_defaults_are_reported(node: LoneNode, tmp_path: pathlib.Path) -> None:
    (tmp_path / "votes.csv").write_text(VOTES)
    options = ["--model", "careful", "--prompt", "Ask {text}|{vote}", "--seed", "7"]
    started = command(node, "submit", tmp_path / "votes.csv", *options)
    batch = ended(node, started)
    assert table_of(node, batch)[6][3] == "Ask |yes"
    methods = command(node, "status", batch).stdout
    for text in (started.stderr, methods):
        assert "text is empty in 2 of 6 rows" in text and "vote is empty in 1 of 6 rows" in text
    version = subprocess.check_output([MESHNODE, "--version"], text=True).split()[1]
    assert f"6 rows of votes.csv to the model careful through MeshNode {version}," in methods
    assert "Options: seed 7. Defaults that MeshNode added: temperature 0.25." in methods


def test_a_question_adds_columns_and_chooses_rows(node: LoneNode, screened: str) -> None:
    node.server.generated.clear()
    started = command(node, "ask", screened, "--model", "m", "--prompt", "{text} {Answer}", "--where", "answer=YES,no")
    second = ended(node, started)
    assert 'answer_1 is "YES" or "no" in 3 of 6 rows' in started.stderr
    assert {body["messages"][0]["content"] for body in node.server.generated} == {"=One yes", "Two no", " yes"}
    third = await_end(node.client, ask(node, second, prompt="{answer_1}"))["id"]
    assert "deleted" in command(node, "delete", second).stdout and command(node, "delete", second).returncode == 1

    header, first, _, unclear, *_ = table_of(node, third)
    assert header[3:] == ["answer_1", "error_1", "answer_2", "error_2", "answer", "error"]
    assert first == ["1", "yes", "=One", "yes", "", "'=One yes", "", "yes", ""]
    assert unclear[3:] == ["unclear", "", "", "not asked: left out by answer_1", "unclear", ""]
    _, one, two, three = command(node, "status", third).stdout.split("\nQuestion ")
    assert "5 of the 6 rows of votes.csv" in one and "answer_1: yes (2), no (1), unclear (1)" in one
    assert "{text} {answer_1}" in two and "3 of 6 rows got an answer; 3 had another value in answer_1" in two
    assert "text is empty in 1 of 3 rows" in two and "4 of the 6 rows" in three


def test_a_retry_keeps_the_choice_of_rows(node: LoneNode, screened: str) -> None:
    where = {"column": "answer_1", "values": ["no"]}
    cut = await_end(node.client, ask(node, screened, prompt="cut {id}", where=where))["id"]
    retried = node.client.post(f"/v1/batches/{cut}/retry", json={"parameters": {"max_tokens": 100}})
    assert [row[-2] for row in rows_of(result_of(node.client, retried))[1:]] == ["", "cut 2", "", "", "", ""]


def test_the_users_own_column_keeps_its_name(node: LoneNode) -> None:
    first = await_end(node.client, create(node.client, "id,answer\n1,mine\n", prompt="{id}"))["id"]
    assert rows_of(result_of(node.client, ask(node, first, prompt=r"{answer} {answer_2} \{error}"))) == [
        ["id", "answer", "answer_1", "error_1", "answer_2", "error"],
        ["1", "mine", "1", "", "mine 1 {error}", ""],
    ]


@pytest.mark.parametrize(
    ("where", "words"),
    [
        ("answer=maybe", "choices yes, no, unclear, not maybe"),
        ("verdict=yes", "{answer_1}, {error_1}, not verdict"),
        ("id=9", 'no row has "9" in the column id'),
        ("answer", "COLUMN=VALUE"),
    ],
)
def test_an_invalid_choice_of_rows(node: LoneNode, screened: str, where: str, words: str) -> None:
    refused = command(node, "ask", screened, "--model", "m", "--prompt", "{id}", "--where", where)
    assert refused.returncode != 0 and words in refused.stderr.replace('\\"', '"')


def test_the_length_of_a_chain_is_limited(node: LoneNode) -> None:
    for prompt, most in (("{a}", 20), ("{a}" + "x" * 100_000, 7)):
        created = create(node.client, "a\n1\n", prompt=prompt)
        for _ in range(most):
            created = ask(node, await_end(node.client, created)["id"], prompt=prompt)
        assert created.json()["error"]["code"] == "too_many_questions"


def test_a_running_or_cancelled_batch_says_what_was_sent(tmp_path: pathlib.Path) -> None:
    def script(handler: Handler, body: dict) -> None:
        if body["messages"][0]["content"] == "slow":
            node.server.released.wait()
        repeat(handler, body)

    with repeating_node(tmp_path) as node:
        node.server.script = script
        created = create(node.client, "a\nfast\nslow\n")
        path = f"/v1/batches/{created.json()['id']}"
        wait_for("an answer", lambda: node.client.get(path).json()["request_counts"]["completed"], SECONDS)
        assert ask(node, created.json()["id"], prompt="{answer}").json()["error"]["code"] == "batch_has_not_ended"
        node.client.post(f"{path}/cancel").raise_for_status()
        await_end(node.client, created)
        methods = node.client.get(f"{path}/summary").json()["methods"]
        assert "submitted 1 of the 2 rows" in methods and "1 did not finish" in methods
        node.server.released.set()
        await_end(node.client, ask(node, created.json()["id"], prompt="{answer}"))
        node.run("purge", "--user", "user")
        assert not list(tmp_path.rglob("table.jsonl"))


def test_the_label_of_any_file_binds_the_whole_chain(node: LoneNode) -> None:
    files = {"file": ("b.csv", "a\n2\n")}
    labelled = node.client.post(
        "/v1/files", files=files, data={"purpose": "user_data"}, headers={"Mesh-Data-Class": "phi"}
    )
    source = upload(node.client, "a\n1\n")
    more = {"more_file_ids": [labelled.json()["id"]]}
    for _ in range(3):
        refused = ask(node, source, model="public", **more)
        assert "phi" in (refused.text if refused.is_error else json.dumps(await_end(node.client, refused)["errors"]))
        source, more = await_end(node.client, ask(node, source, **more))["id"], {}


def test_each_count_opens_its_rows(node: LoneNode) -> None:
    """The table is longer than several of the pages in which a node stores it."""
    votes = {7: "refuse", 150: "unclear", 151: "", 390: "unclear"}
    rows = [[votes.get(number, CHOICES[number % 2]), "x" * 2000] for number in range(1, 401)]
    created = create(node.client, csv_of([["vote", "padding"], *rows]), prompt="{vote}", choices=CHOICES)
    path = f"/v1/batches/{await_end(node.client, created)['id']}"

    def numbers(group: str) -> list[int]:
        found: list[int] = []
        while True:
            page = node.client.get(f"{path}/table", params={"preview": 70, "rows": group, "skip": len(found)}).json()
            found += [row["number"] for row in page["rows"]]
            if not page["has_more"]:
                return found

    groups = {"failed": [7], "choice.0.2": [150, 390], "not_asked": [151], "empty.0": [151], "excluded": []}
    groups |= {"all": list(range(1, 401)), "choice.0.1": [number for number in range(1, 401, 2) if number not in votes]}
    # The second time, the node knows which pages it can pass over.
    for _ in range(2):
        assert {group: numbers(group) for group in groups} == groups
    summary = node.client.get(f"{path}/summary").json()
    assert [summary[name] for name in ("answered", "failed", "not_asked")] == [398, 1, 1]
    for name, value in (("rows", "choice.1"), ("skip", "-1")):
        assert node.client.get(f"{path}/table", params={"preview": 1, name: value}).json()["error"]["param"] == name


def test_several_files_are_matched_by_their_headings(node: LoneNode, tmp_path: pathlib.Path) -> None:
    parts = {
        "a.csv": "Title,Abstract\nBees,Łódź\n".encode(),
        "b.csv": "abstract;Year;TITLE\nmiła;2021;Ants\n".encode("cp1250"),
        "c.ris": b"TY  - JOUR\nTI  - Wasps\nER  - \n",
        "d.csv": b"name,text\nAnn,Hello\n",
    }
    for name, content in parts.items():
        (tmp_path / name).write_bytes(content)
    *paths, other = (tmp_path / name for name in parts)
    options = ["--model", "m", "--prompt", "{title}|{abstract}|{year}"]
    assert "b.csv: line 2 is not UTF-8" in command(node, "submit", *paths, *options).stderr
    started = command(node, "submit", *paths, *options, "--encoding", "Windows-1250")
    batch = ended(node, started)
    assert [row[-2] for row in table_of(node, batch)[1:]] == ["Bees|Łódź|", "Ants|miła|2021", "Wasps||"]
    assert "a.csv: 1 row, without Year" in started.stderr
    assert "3 files (a.csv with 1 row, b.csv with 1 row, c.ris with 1 row)" in command(node, "status", batch).stdout
    assert "d.csv: it shares no heading with a.csv" in command(node, "submit", paths[0], other, *options).stderr
    assert "needs --model" in command(node, "submit", *paths).stderr


def test_the_limits_count_all_files(tmp_path: pathlib.Path) -> None:
    with repeating_node(tmp_path, batches={"lines": 3}) as node:
        first, second = (upload(node.client, "a\n1\n2\n") for _ in range(2))
        assert "at most 3 rows" in ask(node, first, more_file_ids=[second]).text
        for more in ([first], [f"file-{number}" for number in range(100)], second):
            assert ask(node, first, more_file_ids=more).json()["error"]["param"] == "table.more_file_ids"


def check_looks(user: Visitor, folder: pathlib.Path, name: str) -> None:
    for width in (420, 1400):
        user.show_as(width, 900)
        user.picture(picture_path(folder, f"user-{name}-{width}.png"))
        assert user.evaluate("document.documentElement.scrollWidth") <= width
    user.evaluate(AXE.read_text())
    assert user.evaluate("axe.run().then(all => all.violations.map(one => [one.id, one.nodes[0].html]))") == []


def shown_numbers(user: Visitor) -> list[int]:
    return user.evaluate("[...document.querySelectorAll('.answers tbody th')].map(cell => Number(cell.textContent))")


@needs_browser
@pytest.mark.skipif(shutil.which("soffice") is None, reason="there is no LibreOffice")
@pytest.mark.timeout(300)
def test_screening_and_extracting_on_the_page(browser: Browser, tmp_path: pathlib.Path) -> None:  # noqa: F811
    def script(handler: Handler, body: dict) -> None:
        prompt = body["messages"][0]["content"]
        if "watched 7 " in prompt:
            return handler.refuse(400, "This model's maximum context length is 2048 tokens.")
        vote = "yes" if "hives" in prompt else "unclear" if "colonies" in prompt else "no"
        return handler.answer(200, answering(prompt.split()[4] if prompt.startswith("How many?") else vote))

    def record(number: int) -> str:
        text = f"We watched {number} {['hives', 'nests', 'colonies'][number % 3]}." + " They grew in spring." * 30
        abstract = f"AB  - {text}\n" if number > 2 else ""
        return f"TY  - JOUR\nAU  - Doe, J.\nTI  - Study {number}\n{abstract}PY  - 2020\nER  - \n\n"

    paths = [tmp_path / f"search-{part}.ris" for part in (1, 2, 3)]
    for index, path in enumerate(paths):
        path.write_text("".join(record(25 * index + number) for number in range(1, 26)))
    with repeating_node(tmp_path) as node, visiting(browser, node) as user:
        node.server.script = script
        user.log_in(TOKENS["user"])
        user.click("Tables")
        user.drop(*reversed(paths))
        user.type("textarea[name=prompt]", "Is it about bees? {abstract}")
        user.choose("kind", "choices")
        user.type("input[name=choices]", "yes, no, unclear")
        user.sees("abstract is empty in 2 of 75 rows", "Run 73 of 75")
        user.click("Try 5 rows")
        user.sees("for the answers")
        assert shown_numbers(user) == [3, 4, 5, 6, 7]
        user.wait("document.activeElement.textContent === 'Try 5 rows'")
        check_looks(user, tmp_path, "parts")

        user.click("Run 73 of 75")
        user.sees("72 of 75 rows got an answer; 1 failed; 2 could not be asked", "3 files")
        user.click("failed", ".counts a")
        user.sees("Failed rows", "maximum context length", "Study 7", within=".rows")
        user.click("unclear", ".counts a")
        user.sees("Rows where answer is unclear", "1 to 20 of 24")
        check_looks(user, tmp_path, "unclear")
        user.click("Next")
        user.sees("21 to 24 of 24")
        assert shown_numbers(user) == [65, 68, 71, 74]

        user.click("Ask a new question")
        user.type("textarea[name=prompt]", "How many? {abstract}")
        user.choose("kind", "text")
        user.choose("where", "answer_1")
        user.sees('answer_1 is "yes" in 25 of 75 rows')
        check_looks(user, tmp_path, "second-question")
        user.click("Run 25 of 75")
        user.sees("Question 1", "Question 2", "25 of 75 rows got an answer")
        check_looks(user, tmp_path, "chain")
        saved = user.save("Download workbook", tmp_path / "search-1-2-answers.xlsx")
    header, *rows = (
        line.split("\t") for line in convert(saved, "csv:Text - txt - csv (StarCalc):9,,76").read_text().splitlines()
    )
    assert header[:7] == ["title", "abstract", "answer_1", "error_1", "answer", "error", "authors"]
    assert [(row[0], row[2], row[4]) for row in rows[73:]] == [("Study 74", "unclear", ""), ("Study 75", "yes", "75")]


@needs_browser
def test_a_surveys_columns_are_found_by_their_wording(browser: Browser, node: LoneNode, tmp_path: pathlib.Path) -> None:  # noqa: F811
    names = ["ResponseId", *(f"Q{number}_TEXT" for number in range(1, 367))]
    wording = ["Response ID", *(f"How often do you use service {number} of the library?" for number in range(1, 367))]
    wording[300:302] = ["What would you change about the opening hours?", "Which opening hours suit you?"]
    (tmp_path / "survey.csv").write_text(csv_of([names, wording, ["R_1", *["Often"] * 366]]))
    (tmp_path / "notes.txt").write_text("Title: A\nYear: 1\n\nTitle: B\nYear: 2\n")
    with visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.click("Tables")
        user.drop(tmp_path / "survey.csv")
        user.sees("Search to find the other 167")
        check_looks(user, tmp_path, "survey")
        user.type(".picker input", "hours opening")
        user.wait("document.querySelectorAll('.names button').length === 2")
        for key, code in (("Tab", 9), ("Tab", 9)):
            user.press(key, code)
        assert user.evaluate("document.activeElement.name") == "prompt"
        user.type(".picker input", "hours opening")
        for key, code in (("Enter", 13), ("ArrowDown", 40), ("Enter", 13)):
            user.press(key, code)
        user.wait("document.querySelector('[name=prompt]').value === '{Q301_TEXT}'")

        user.drop(tmp_path / "notes.txt")
        user.sees("Yes, read it as one prompt a line")
        check_looks(user, tmp_path, "doubt")
        user.click("No, close this file")
        user.sees("Open an example")
        user.click("Help")
        user.sees("Click a count to read its rows")
        check_looks(user, tmp_path, "help")

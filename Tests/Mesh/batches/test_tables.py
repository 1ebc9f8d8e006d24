"""A table as a batch, by the routes and the commands. test_table_page.py has the page and workbooks."""

import contextlib
import csv
import io
import json
import os
import random
import re

import pytest

from testkit.clients.tables import (
    answering,
    await_end,
    create,
    csv_of,
    repeat,
    repeating_node,
    result_of,
    rows_of,
    upload,
)
from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs.job_sites import Federation
from testkit.rigs.lab import bearer, question
from testkit.rigs.lone_node import SECONDS, entry
from testkit.rigs.nodes import TOKENS

TABLE = [
    ["id", "Title", "dose"],
    ["007", "Müller’s “trial”, part 1", "1,5"],
    ["008", 'Two\r\nlines; a " too', ""],
    ["009", "{id} €", "-2"],
]
ANSWERED = [[*TABLE[0], "answer", "error"], *([*row, row[1], ""] for row in TABLE[1:])]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with repeating_node(tmp_path_factory.mktemp("tables"), data={"classes": {"phi": {"paths": ["onSite"]}}}) as node:
        node.configure(
            models=[
                entry(node.server, dataClasses=["phi"]),
                entry(node.server, "public"),
                entry(node.server, "plain", capabilities=["chat"]),
            ]
        )
        yield node


def answers(node, texts, **table):
    """The new cells of rows whose model answers with these texts."""
    content = csv_of([["text"], *([text] for text in texts)])
    return [row[1:] for row in rows_of(result_of(node.client, create(node.client, content, **table)))[1:]]


def command(node, *arguments):
    return node.attempt("batch", *arguments, token=TOKENS["user"])


def test_the_two_commands(node, tmp_path):
    (tmp_path / "papers.csv").write_text('id,Abstract\n007,"{""answer"": ""yes""}"\n008,No.\n')
    files = node.client.get("/v1/files", params={"purpose": "user_data"}).json()["data"]
    batch = command(
        node,
        "submit",
        tmp_path / "papers.csv",
        "--model",
        "m",
        "--prompt",
        "{abstract}",
        "--choices",
        "yes, no",
        "--system",
        "You screen {ID}.",
        "--temperature",
        "0.5",
        "--stop",
        "END",
    ).stdout.strip()
    assert command(node, "watch", batch).returncode == 0
    assert command(node, "fetch", batch, "-o", tmp_path / "answers.csv").returncode == 0
    assert [(row[0], *row[2:]) for row in rows_of((tmp_path / "answers.csv").read_bytes())] == [
        ("id", "answer", "error"),
        ("007", "yes", ""),
        ("008", "no", ""),
    ]
    sent = next(body for body in node.server.generated if body["messages"][0]["content"] == "You screen 008.")
    assert sent["response_format"]["json_schema"]["schema"]["properties"]["answer"]["enum"] == ["yes", "no"]
    assert (sent["temperature"], sent["stop"]) == (0.5, ["END"])
    assert node.client.get("/v1/files", params={"purpose": "user_data"}).json()["data"] == files
    assert ".csv" in command(node, "fetch", batch, "-o", tmp_path / "answers.xlsx").stderr


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_separators_and_encodings(node, separator, encoding):
    content = csv_of(TABLE, delimiter=separator).encode(encoding)
    name = "t.txt" if separator == "\t" else "t.csv"
    assert rows_of(result_of(node.client, create(node.client, content, name, prompt="{TITLE}")), separator) == ANSWERED


@pytest.mark.parametrize(
    "above",
    [
        "",
        "sep=;\r\n",
        "\ufeffsep=;\n",
        "\n\n",
        "Our study\n",
        "Our study, 2026\n\n",
        "Our study;;\n;;\n",
        ";Our study;\n",
        "Exported:;today\nBy:;us\n\n",
        "# a comment\n",
    ],
    ids=repr,
)
@pytest.mark.parametrize("line_end", ["\n", "\r", "\r\r\n", "\n;;\n"], ids=repr)
def test_titles_and_empty_rows(node, above, line_end):
    content = above + "".join(csv_of([row], delimiter=";").removesuffix("\r\n") + line_end for row in TABLE)
    assert rows_of(result_of(node.client, create(node.client, content, prompt="{title}")), ";") == ANSWERED


@pytest.mark.parametrize(
    ("content", "table", "expected"),
    [
        (",text\n0,a\n", {"prompt": "{text} {column 1}"}, ",text,answer,error|0,a,a 0,"),
        ("a,a\n1,2\n", {"prompt": "{column 2}"}, "a,a,answer,error|1,2,2,"),
        ("Answer,error,answer_2\n1\n", {"prompt": "{answer}"}, "Answer,error,answer_2,answer_3,error_2|1,,,1,"),
        ("a,b\n1,2,\n3,4,\n", {"prompt": "{b}"}, "a,b,answer,error|1,2,2,|3,4,4,"),
        ('a, b\n1, "x, y"\n', {"prompt": "{b}"}, 'a, b,answer,error|1,"x, y","x, y",'),
        ('a\tb\n"No," she said\t5"\n', {"prompt": "{b}"}, 'a\tb\tanswer\terror|"""No,"" she said"\t"5"""\t"5"""\t'),
        ("text\nYes, sir\nNo, madam\n", {}, 'text,answer,error|"Yes, sir","Yes, sir",|"No, madam","No, madam",'),
        ("1,2\n3,4\n", {"prompt": "{column 2}", "header_row": 0}, "column 1,column 2,answer,error|1,2,2,|3,4,4,"),
        ('"Q1:\nage",b\n7,\n', {"prompt": "{q1: age}"}, '"Q1:\nage",b,answer,error|7,,7,'),
        (
            "a,b\n1,\n2,x\n",
            {"prompt": "Is {b}"},
            "a,b,answer,error|1,,,not asked: the prompt's cells are empty|2,x,Is x,",
        ),
        ("a\n1\n2\n", {"prompt": r'{"n": {{a}}} \{a} {}', "first_rows": 1}, 'a,answer,error|1,"{""n"": 1} {a} {}",'),
        ("a,b\n=1,-2\n", {"prompt": "{b}"}, "a,b,answer,error|=1,-2,-2,"),
        ("a,b\n=1,-2\n", {"prompt": "{b}", "from_workbook": True}, "a,b,answer,error|'=1,-2,-2,"),
    ],
    ids=[
        "no heading",
        "repeated heading",
        "taken names",
        "trailing separators",
        "typed by hand",
        "quotes in a text",
        "one column",
        "no header",
        "two lines in a heading",
        "empty cell",
        "braces",
        "a formula",
        "a workbook's text",
    ],
)
def test_unusual_tables(node, content, table, expected):
    result = result_of(node.client, create(node.client, content, **table))
    assert result.decode("utf-8-sig") == expected.replace("|", "\r\n") + "\r\n"


@pytest.mark.parametrize(("name", "prompt"), [("prompts.txt", None), ("input", None), ("prompts.txt", "{text}")])
def test_a_text_has_one_prompt_a_line(node, name, prompt):
    lines = ["First, greet.", '"Second, quote', "Third; and, last"]
    result = result_of(node.client, create(node.client, "\n\n".join(lines), name, prompt=prompt))
    assert rows_of(result) == [["text", "answer", "error"], *([line, line, ""] for line in lines)]


def test_the_reader_agrees_with_pythons(node):
    seed = int.from_bytes(os.urandom(4))
    draw = random.Random(seed)

    def cell():
        return "".join(
            draw.choices(
                ["a", "7", " ", ",", ";", "\t", '"', "\n", "\r\n", "é", "😀", "{", "|"], k=draw.choice([0, 1, 3, 12])
            )
        )

    for _ in range(40):
        header = [f"c{number}" for number in range(draw.randint(2, 6))]
        rows = [[cell() for _ in header[1:]] + [f"n{number}"] for number in range(draw.choice([1, 3, 30, 9000]))]
        separator = draw.choice(",;\t")
        text = csv_of([header, *rows], delimiter=separator, quoting=draw.choice([0, 1]))
        content = text.encode(draw.choice(["utf-8", "utf-16"]))
        preview = node.client.post("/v1/tables/preview", json={"input_file_id": upload(node.client, content)}).json()
        assert (preview.get("rows"), preview.get("row_count")) == (rows[:5], len(rows)), (seed, preview)
        assert preview["columns"] == [
            {"name": name, "bytes": len("".join(cells).encode()), "empty": sum(not cell.strip() for cell in cells)}
            for name, *cells in zip(header, *rows, strict=True)
        ], seed


@pytest.mark.parametrize(
    ("content", "table", "code", "words"),
    [
        ("id,Title\n1,a\n", {"prompt": "{abstract}"}, "unknown_column", "{abstract}: it has {id}, {Title}"),
        ("a,A\n1,2\n", {"prompt": "{a}"}, "ambiguous_column", "{column 1}, {column 2}"),
        ("a,b\n1,2\n", {"prompt": "Hello."}, "no_column", "{a}, {b}"),
        ("a,b\n1,2\n", {"prompt": None}, "no_column", "{a}, {b}"),
        ('a,b\n1,2\n3,"open\n5,6\n', {}, "unclosed_quote", "row 3, column 2"),
        ('a,b\n1,"open\n3,"closed"\n', {}, "unclosed_quote", "row 2, column 2"),
        ("a,b\n1,2\n3,4\n5,six, seven\n", {}, "too_many_cells", "row 4 has 3 cells"),
        ("a,b\n1,2\n" + "," * 16_384, {}, "too_many_columns", "row 3"),
        (("a" + ",b" * 16_384 + "\n") * 2, {"prompt": None}, "too_many_columns", "row 1"),
        ("A title\n" + ("a" + "\tb" * 16_384 + "\n") * 2, {"prompt": "{column 1}"}, "too_many_columns", "row 2"),
        ("a,b\n1,2\n3," + "x" * (4 << 20), {}, "row_too_long", "row 3"),
        ("a,b\n" + "1,2\n" * 50_001, {}, "too_many_requests", "50000 rows"),
        ("a,b\n", {}, "empty_file", "no row"),
        ("", {}, "empty_file", "no rows"),
        ("a,b\n1,é\n".encode() + "2,é\n".encode("cp1252"), {}, "invalid_encoding", "line 3"),
        ("a,b\r1,Müller\r".encode("mac_roman"), {}, "invalid_encoding", "line 2 is not UTF-8"),
        ("a,b\n1,2\n".encode("utf-16-le"), {}, "invalid_encoding", "line 1 has a zero byte"),
        ("a,b\n" + "1,2\n" * 40_000 + "3,\0", {}, "invalid_encoding", "line 40002 has a zero byte"),
        (b"a,b\n1,\x81\n", {"encoding": "windows-1252"}, "invalid_encoding", "line 2 is not Windows-1252"),
        (b"a,b\n1,\x81\n", {"encoding": "Windows-1252//IGNORE"}, "invalid_parameter", "Windows-1252//IGNORE"),
        ("a,b\n1,2\n", {"encoding": "ANSI"}, "invalid_parameter", 'not "ANSI"'),
        (b"PK\3\4", {}, "unsupported_file", "on the node's page, or save the sheet as CSV"),
        (b"\xd0\xcf\x11\xe0", {}, "unsupported_file", "old .xls"),
        (b"%PDF-1.7", {}, "unsupported_file", "PDF"),
        ("a\n1\n", {"model": "plain", "columns": ["x"]}, "unsupported_by_model", "structured output"),
        ("a\n1\n", {"model": "typo"}, "model_not_found", "typo"),
        ("a\n1\n", {"choices": ["yes", "Yes"]}, "invalid_parameter", "different"),
        ("a\n1\n", {"parameters": {"stream": True}}, "invalid_parameter", "stream"),
    ],
    ids=lambda value: value if isinstance(value, str) and re.fullmatch(r"\w+", value) else "",
)
def test_bad_input(node, content, table, code, words):
    error = create(node.client, content, **{"prompt": "{a}"} | table).json()["error"]
    assert error["code"] == code and words in error["message"]
    assert len(list(node.path.parent.rglob("*.part"))) == 0


@pytest.mark.parametrize(
    ("content", "words"), [("a,b\n" * 500, "--model, --prompt"), ("PK\3\4\n\n1\n2", "node's page")]
)
def test_a_table_without_options_gets_one_message(node, tmp_path, content, words):
    (tmp_path / "t").write_text(content)
    result = command(node, "submit", tmp_path / "t")
    assert result.returncode == 1 and words in result.stderr and len(result.stderr.splitlines()) == 2


def test_answers_are_text(node):
    formulas = ["=1+1", "+A1", "-2+3", "@SUM(A1)", "- an item", "＝1", "-inf"]
    plain = ["-5", "+3.5", "-0,5", "-1e-3", "-4%", "a = b", "007"]
    assert [cells[0] for cells in answers(node, formulas + plain)] == [f"'{text}" for text in formulas] + plain


@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_no_formula_appears_where_a_reader_expects_another_separator(node, separator):
    formulas = ["=1+1", "+A1", "-2+3", "@SUM(A1)", ' "=1+1', "- SUM(A1)", "- cmd|x!A0", "\t-5\t*SUM(A1)"]
    hidden = [f"yes{boundary}{formula}{boundary}no" for boundary in ",;\t\n\r" for formula in formulas]
    plain = ["1;-2;+3", "1, -2,3", "Take:\n- two eggs\n---\n- 1.5 l of milk.", "a|-|b", "a-b; c=d"]
    content = csv_of([["id", "text"], *enumerate(hidden + plain)], delimiter=separator)
    result = result_of(node.client, create(node.client, content, prompt="{text}", from_workbook=True))
    assert [row[2] for row in rows_of(result, separator)[-len(plain) :]] == plain
    starts = tuple(formula.lstrip(' \t"') for formula in formulas)
    for expected in ",;\t":
        rows = csv.reader(io.StringIO(result.decode(), newline=""), delimiter=expected)
        cells = [cell.lstrip(' \t"') for row in rows for cell in row]
        assert [cell for cell in cells if cell.startswith(starts)] == []


def test_reasoning_is_no_part_of_an_answer(node):
    assert answers(node, ["<think>Hm.</think>\n\nParis", "Hm.</think>Rome", "<think>Hm"]) == [
        ["Paris", ""],
        ["Rome", ""],
        ["", "the answer is empty"],
    ]


def test_many_comments_above_the_header(node):
    content = "# Made by an instrument\n" * 60 + "id\ttext\n" + "1\tHello\n" * 100
    assert rows_of(result_of(node.client, create(node.client, content, prompt="{text}", first_rows=1)), "\t") == [
        ["id", "text", "answer", "error"],
        ["1", "Hello", "Hello", ""],
    ]


def test_other_forms_of_a_response(node, monkeypatch):
    parts = [{"type": "thinking", "text": "Hm."}, {"type": "text", "text": "Par"}, {"type": "text", "text": "is"}]
    responses = {"parts": answering(parts), "error": {"error": {"message": "Out of memory."}}}
    monkeypatch.setattr(
        node.server, "script", lambda handler, body: handler.answer(200, responses[body["messages"][0]["content"]])
    )
    assert answers(node, responses) == [["Paris", ""], ["", "Out of memory."]]


def test_extracted_values_are_checked(node):
    texts = ['{"dose": "5", "unit": "mg"}', '```json\n{"dose": 2.5, "unit": null}\n```', '{"dose": "5"}', "Five mg."]
    found = answers(node, texts, columns=["dose", "unit"])
    assert found[:2] == [["5", "mg", ""], ["2.5", "", ""]]
    assert all(cells[:2] == ["", ""] and "may lack structured output" in cells[2] for cells in found[2:])
    assert "form that was asked for" in answers(node, ['{"answer": "maybe"}'], choices=["yes", "no"])[0][1]


def test_failed_rows_run_again_with_their_label(node, tmp_path):
    created = create(node.client, "a\nfine\ncut short\nrefuse\n", headers={"Mesh-Data-Class": "phi"})
    first = await_end(node.client, created)
    assert first["request_counts"] == {"total": 3, "completed": 1, "failed": 2}
    assert [(answer, error[:18]) for _, answer, error in rows_of(result_of(node.client, created))[1:]] == [
        ("fine", ""),
        ("cut short", "the answer was cut"),
        ("", "This model's maxim"),
    ]
    assert "batch retry" in command(node, "watch", first["id"]).stderr

    node.server.generated.clear()
    second = command(node, "retry", first["id"], "--max-tokens", "100").stdout.strip()
    assert "1 of 2 lines failed" in command(node, "watch", second).stderr
    assert {body["messages"][0]["content"] for body in node.server.generated} == {"cut short", "refuse"}
    assert node.client.delete(f"/v1/batches/{first['id']}").json()["deleted"]
    assert not list(node.path.parent.rglob(f"{first['id']}*"))
    command(node, "fetch", second, "-o", tmp_path / "all.csv")
    assert [row[1:] for row in rows_of((tmp_path / "all.csv").read_bytes())[1:3]] == [["fine", ""], ["cut short", ""]]
    assert "phi" in command(node, "retry", second, "--model", "public", "--watch").stderr


def test_what_is_finished_can_be_fetched_by_its_owner(tmp_path):
    def script(handler, body):
        if body["messages"][0]["content"] == "slow":
            node.server.released.wait()
        repeat(handler, body)

    with repeating_node(tmp_path) as node:
        node.server.script = script
        created = create(node.client, "a\nfirst\nslow\nlast\n")
        path = f"/v1/batches/{created.json()['id']}"
        so_far = [["first", "first", ""], ["slow", "", "not finished yet"], ["last", "last", ""]]
        for _ in range(2):
            wait_for("two answers", lambda: rows_of(node.client.get(f"{path}/table").content)[1:] == so_far, SECONDS)
            assert node.client.post(f"{path}/retry").json()["error"]["code"] == "batch_has_not_ended"
            node.restart()
        for method, route in (("GET", "table"), ("POST", "retry")):
            assert node.client.request(method, f"{path}/{route}", headers=bearer(TOKENS["operator"])).status_code == 404
        [listed] = node.read("/mesh/batches")["data"]
        assert listed["user"] == "user" and "t.csv" not in json.dumps(listed)
        node.server.released.set()
        assert rows_of(result_of(node.client, created))[2] == ["slow", "slow", ""]
        node.run("purge", "--user", "user")
        assert not list(tmp_path.rglob("table.jsonl"))


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_requests_with_a_byte_order_mark(node, tmp_path, encoding):
    body = question("m", messages=[{"role": "user", "content": "é😀" * 200_000}])
    line = json.dumps(
        {
            "custom_id": "1",
            "method": "POST",
            "url": "/v1/chat/completions",
            "body": body | {"messages": [{"role": "user", "content": "é😀"}], "padding": body["messages"]},
        },
        ensure_ascii=False,
    )
    (tmp_path / "in.jsonl").write_text(f"\ufeff{line}\r\n", encoding)
    batch = command(node, "submit", tmp_path / "in.jsonl").stdout.strip()
    assert command(node, "watch", batch).returncode == 0
    assert node.server.generated[-1]["padding"] == body["messages"]


@pytest.mark.long
@pytest.mark.timeout(900)
def test_fifty_thousand_rows_over_two_sites_with_nodes_killed(tmp_path):
    rows = [
        [f"{number:05}", f"Abstract {number}. " + "Words of a paper, as they go. " * 30] for number in range(50_000)
    ]
    peaks = []

    def script(handler, body):
        handler.answer(200, answering(body["messages"][0]["content"].partition(".")[0]))
        handler.owner.generated.clear()

    def note_memory():
        with open(f"/proc/{mesh.a.process.pid}/status") as status:
            peaks.append(int(re.search(r"VmHWM:\s+(\d+)", status.read())[1]) * 1024)

    def await_done(count):
        wait_for(f"{count} rows", lambda: mesh.a.client.get(path).json()["mesh"]["done"] >= count, 10 * SECONDS)

    with contextlib.closing(StandIn()) as first, contextlib.closing(StandIn()) as second:
        first.script = second.script = script
        models = [entry(server) for server in (first, second)]
        # The node's memory grows with the rows in flight, which are at most two for each slot.
        for model in models:
            model["backend"]["slots"] = 64
        with Federation(tmp_path, None, [], models[:1], models[1:]) as mesh:
            created = create(mesh.a.client, csv_of([["id", "abstract"], *rows]), prompt="{abstract}")
            path = f"/v1/batches/{created.raise_for_status().json()['id']}"
            for count, victim in ((10_000, mesh.b), (25_000, mesh.a)):
                await_done(count)
                note_memory()
                victim.kill()
                victim.start()
            await_done(len(rows))
            result = result_of(mesh.a.client, created)
            # A static token that is not random counts only within its site.
            sibling = mesh.add("a", "n2")
            wait_for("it knows the batch", lambda: sibling.client.get(path).is_success, SECONDS)
            assert hash(sibling.client.get(f"{path}/table").content) == hash(result)
            assert sibling.client.post(f"{path}/retry").json()["error"]["code"] == "no_rows_to_run"
            note_memory()
            assert [site["site"] for site in mesh.a.client.get(path).json()["mesh"]["sites"]] == ["b", "c"]
    for found, row in zip(rows_of(result)[1:], rows, strict=True):
        assert found == [*row, row[1].partition(".")[0], ""]
    print("peak memory of the node, in MB:", max(peaks) / 1e6)
    assert max(peaks) < 100e6

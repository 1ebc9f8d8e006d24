"""How a text file becomes a table: exports, and the guesses that the node reports, asks about or refuses."""

import json
import os
import subprocess

import pytest
from clients.test_user_page import browser, picture_path, visiting  # noqa: F401

from testkit.clients.browser import PROGRAM as CHROMIUM
from testkit.clients.tables import create, repeating_node, result_of, rows_of, upload
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lone_node import SECONDS
from testkit.rigs.nodes import TOKENS

EXPORTS = {
    "ris": "TY  - JOUR\nT1  - Bees\nAU  - Doe, J\nAU  - Roe, R\nPY  - 2020/01//\nN2  - On bees,\nand hives.\n"
    "DO  - 10.1/b\nER  - \n\n2.\nTY  - JOUR\nTI  - Ants\nZZ  - late\nER  -\n",
    "pubmed": "\nPMID- 1\nDP  - 2020 Jan\nTI  - Bees\nAB  - On bees,\n      and hives.\nFAU - Doe, J\nFAU - Roe, R\n"
    "AID - S1 [pii]\nAID - 10.1/b [doi]\n\nPMID- 2\nTI  - Ants\nZZ  - late\n",
    "wos": "FN Clarivate\nVR 1.0\nPT J\nAU Doe, J\n   Roe, R\nTI Bees\nAB On bees,\n   and hives.\nPY 2020\n"
    "DI 10.1/b\nER\n\nPT J\nTI Ants\nZZ late\nER\n\nEF\n",
    "jsonl": '{"title": "Bees", "abstract": "On bees, and hives.", "authors": "Doe, J; Roe, R", "year": 2020, '
    '"doi": "10.1/b"}\n{"ZZ": "late", "title": "Ants", "year": null}\n',
}
RIS = EXPORTS["ris"]
BIBTEX = "@article{a,\n  title = {Bees},\n}\n"
POLISH = "Our study\n\nid;text\n1;miła pani\n".encode("cp1250")
WRAPPED = (
    "Bees were counted in forty meadows over three summers, and their\n"
    "numbers fell wherever the grass was cut before the first week of\nthe summer.\n"
)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with repeating_node(tmp_path_factory.mktemp("reading")) as node:
        yield node


def preview(node, content, name="t.csv", **table):
    body = {"input_file_id": upload(node.client, content, name), "table": table}
    return node.client.post("/v1/tables/preview", json=body).json()


def cases(names, table):
    return pytest.mark.parametrize(names, table.values(), ids=table)


@pytest.mark.parametrize("kind", EXPORTS)
@pytest.mark.parametrize(("encoding", "line_end"), [("utf-8", "\n"), ("utf-8-sig", "\r"), ("utf-16", "\r\n")])
def test_two_joined_exports_have_a_row_for_each_record(node, kind, encoding, line_end):
    content = EXPORTS[kind].replace("\n", line_end).encode(encoding) * 2
    created = create(node.client, content, "export.txt", prompt="{title}|{abstract}|{authors}|{year}|{doi}|{ZZ}")
    answers = [row[-2] for row in rows_of(result_of(node.client, created))[1:]]
    assert answers == ["Bees|On bees, and hives.|Doe, J; Roe, R|2020|10.1/b|", "Ants|||||late"] * 2
    assert created.json()["mesh"]["table"]["format"] == "comma"


def test_json_stays_text(node):
    record = {"=A1": "=1+1", "id": 12345678901234567890123, "more": {"a": [1, "é"]}}
    assert rows_of(result_of(node.client, create(node.client, json.dumps(record), "t.jsonl", prompt="{id}"))) == [
        ["'=A1", "id", "more", "answer", "error"],
        ["'=1+1", str(record["id"]), '{"a":[1,"é"]}', str(record["id"]), ""],
    ]


@cases(
    ("content", "prompt", "words"),
    {
        "unknown column": (RIS, "{text}", "read as RIS"),
        "no last end": (RIS.removesuffix("ER  -\n"), "{title}", "record at line 12"),
        "no first end": (EXPORTS["wos"].replace("ER\n", "", 1), "{title}", "record at line 3"),
        "no identifier": (EXPORTS["pubmed"].replace("PMID- 2\n", ""), "{title}", "record at line 2"),
        "then PubMed": (RIS + EXPORTS["pubmed"], "{title}", "PubMed's format begins at line 17"),
        "then RIS": (EXPORTS["pubmed"] + RIS, "{title}", "RIS begins at line 15"),
        "then BibTeX": (RIS + BIBTEX, "{title}", "BibTeX begins at line 16"),
        "then CSV": (RIS + "a,b\n1,2\n", "{title}", "other text begins at line 16"),
        "CSV first": ("a,b\n1,2\n" + RIS, "{a}", "references begins at row 3"),
        "long record": ("TY  - JOUR\n" + f"AB  - {'x' * 4200}\n" * 1000, "{title}", "line 1 has more than 4 MiB"),
        "many names": ("".join(f'{{"n{n}": 1}}\n' for n in range(600)), "{n1}", "up to line 501"),
        "deep JSON": ('{"a": 1}\n{"a": ' + "[" * 9999, "{a}", "line 2 cannot be read"),
        "requests": ('{"custom_id": "1", "body": {}}', "{body}", "line 1 is a request"),
        "JSON array": ('[\n  {\n    "a": 1\n  }\n]', "{text}", "one JSON document"),
        "BibTeX": ("% Saved today\n" + BIBTEX, "{text}", "BibTeX: export the references as RIS"),
        "EndNote": ("%0 Journal Article\n%T Bees\n", "{text}", "EndNote"),
        "image": (b"\x89PNG\r\n", "{text}", "image (PNG)"),
        "wrapped text": (WRAPPED, "{text}", "sentences run over several lines"),
        "labelled records": ("Title: A\nYear: 1\n\nTitle: B\nYear: 2\n", "{text}", "--format"),
        "decimal commas": ("id,dose\n1,1,5\n2,2,5\n", "{dose}", "one cell more than row 1"),
        "typo after a colon": ("id,Q1: Your comment\n1,a\n", "{id} {Q1: Your coment}", "no column {Q1: Your coment}"),
        "typo with quotes": ('id,Is it "good"\n1,a\n', '{id} {Is it "god"}', "no column"),
    },
)
def test_refusals_name_the_cause(node, content, prompt, words):
    assert words in create(node.client, content, "t.txt", prompt=prompt).json()["error"]["message"]


@cases(
    ("content", "words"),
    {
        "Scopus": ("Scopus\nEXPORT DATE: 1 May 2024\n\nDoe J.\nBees\n", "Scopus's plain text: export"),
        "Embase by row": ('"TITLE","Bees"\n"AUTHOR NAMES","Doe J.","Roe R."\n', "Embase's CSV"),
        "Embase's text": ("RECORD 1\nTITLE\n  Bees\n", "Embase's plain text"),
        "PubMed's abstracts": ("1. Bee J. 2020;1:2.\n\nBees.\n\nOn bees.\n\nPMID: 1\n", "in the format PubMed"),
        "PubMed's summaries": ("1: Doe J. Bees. Bee J.\n2020;1:2. PMID: 1.\n", "in the format PubMed"),
        "Ovid": ("Database: APA PsycInfo\n\n<1>\nVN  - Ovid Technologies\nTI  - Bees\n", "Ovid's text"),
        "Cochrane": ("Record #1 of 2\nID: CN-1\nTI: Bees\n", "Cochrane"),
        "EndNote": ('Doe, J. (2020). "Bees." Bee J 1: 2.\n\tOn bees, and hives.\n', "EndNote's annotated list"),
        "any other": ("Doe, J.\nBees\nAbstract: On bees.\n\nRoe, R.\nAnts\nAbstract: On ants.\n", "as RIS"),
    },
)
def test_exports_for_reading_are_named(node, content, words):
    assert words in preview(node, content, "t.txt")["error"]["message"]
    assert preview(node, content, "t.txt", format="lines")["rows"][0] == [content.partition("\n")[0]]


@pytest.mark.parametrize("last", ["", "NL  - Ant J\n", "\nLink to the text: https://a.example\nhttps://b.example\n"])
def test_fields_after_the_end_of_a_record_belong_to_it(node, last):
    first = "1.\nTY  - JOUR\nT1  - Bees\nER  - \nNL  - Bee J\n\nLink to the text: https://a.example\n\n"
    found = preview(node, f"{first}2.\nTY  - JOUR\nT1  - Ants\nER  - \n{last}", "t.ris")
    rows = [dict(zip((column["name"] for column in found["columns"]), row, strict=False)) for row in found["rows"]]
    journal = "Ant J" if last.startswith("NL") else None
    assert [(row["title"], row.get("NL")) for row in rows] == [("Bees", "Bee J"), ("Ants", journal)]


@cases(
    ("content", "rows"),
    {
        "another order": ("a,b,c\n1,2,3\nA,c,b\n4,6,5\n", ["1|2|3", "4|5|6"]),
        "fewer columns": ("a,b,c\n1,2,3\na,c\n4,6\n", ["1|2|3", "4||6"]),
        "trailing separators": ("a,b,c,\n1,2,3,\nc,a,\n6,4,\n", ["1|2|3|", "4||6"]),
        "byte order marks": ('\ufeff"a","b"\n1,2\n' * 2, ["1|2", "1|2"]),
        "titles": ("sep=,\nOur search\na,b\n1,2\n" * 2, ["1|2", "1|2"]),
        "surveys": ("ResponseId,Q1\nResponse ID,Why?\nR1,So\n" * 2, ["R1|So", "R1|So"]),
        "ticked boxes": ("name,Tea,Milk\nAnn,Tea,Milk\n,Tea,Milk\n", ["Ann|Tea|Milk", "|Tea|Milk"]),
    },
)
def test_joined_tables(node, content, rows):
    assert ["|".join(row) for row in preview(node, content)["rows"]] == rows


def test_a_given_format_reads_repeated_headings_as_data(node):
    found = preview(node, "a,b\n1,2\n" * 2, format="comma")
    assert found["row_count"] == 3 and "Row 3 repeats the headings, and is read as data." in found["notes"]
    assert preview(node, "a,b\n1,2\n" * 2, format="comma", repeated_headings="skip")["row_count"] == 2


@pytest.mark.parametrize("gap", ["", "\n"])
@cases(
    ("rest", "words"),
    {
        "commas in texts": ("Ants,small, red\nWasps,big, yellow\nFlies,quick, black\n", "has 3 cells"),
        "a wider export": ("name,text,year\n" + "Ants,small,2020\n" * 3, "also has the column {year}"),
    },
)
def test_wider_rows_do_not_replace_the_header(node, gap, rest, words):
    content = f"name,text\nBees,busy\n{gap}{rest}"
    assert words in create(node.client, content, prompt="{text}").json()["error"]["message"]
    assert preview(node, content).get("header_row", 1) == 1


@cases(
    ("content", "names", "rows", "questions"),
    {
        "row names": ('"a"\t"b"\n"x"\t7\t"c"\n"y"\t8\t"d"\n', "column 1|a|b", ["x|7|c", "y|8|d"], []),
        "spaces": ('"a" "b"\n"1" 7 "c \\"d\\" e"\n', "column 1|a|b", ['1|7|c "d" e'], []),
        "a path": ('a,b\n"C:\\","c ""d"""\n', "a|b", ['C:\\|c "d"'], []),
        "open quote": ('a\tb\n1\t"Half\n2\t5"\n', "a|b", ['1|"Half', '2|5"'], ["quotes"]),
        "few headings": ("a,b,,\n1,c,d,e\n2,f,g,h\n", "a|b|column 3|column 4", ["1|c|d|e", "2|f|g|h"], ["header_row"]),
        "no header": ("1,a\n2,b\n", "1|a", ["2|b"], ["header_row"]),
        "units": ("a,b\nkg,m\n1,2\n3,4\n5,6\n", "a|b", ["kg|m", "1|2", "3|4", "5|6"], ["data_row"]),
        "two separators": ("a;b,c\nd;e,f\n", "a|b,c", ["d|e,f"], ["format"]),
        "semicolons in cells": ("a,b\nc,d;e\nf,g;h\n", "a|b", ["c|d;e", "f|g;h"], []),
        "RIS in a cell": ('a,b\n1,"\nTY  - JOUR\nER  - "\n', "a|b", ["1|\nTY  - JOUR\nER  - "], []),
    },
)
def test_layouts(node, content, names, rows, questions):
    found = preview(node, content)
    assert "|".join(column["name"] for column in found["columns"]) == names
    assert ["|".join(row) for row in found["rows"]] == rows
    assert [question["field"] for question in found["questions"]] == questions
    answers = {question["field"]: question["choices"][0]["value"] for question in found["questions"]}
    assert preview(node, content, **answers) == found | {"questions": []}


def test_an_open_quote_far_down_is_text(node):
    assert preview(node, "a\tb\n" + "1\tPlain\n" * 2000 + '2\t"Half')["row_count"] == 2001


@cases(
    ("header", "table"),
    {
        "Qualtrics": ('id,Q1\nID,Why?\n"{""ImportId"":""a""}",b\n', {}),
        "Qualtrics with two rows": ("ResponseId,Q1\nResponse ID,Why?\n", {}),
        "SurveyMonkey": ("Respondent ID,Q1\n,Open-Ended Response\n", {}),
        "given": ("id,Q1\nnumber,words\n", {"data_row": 3}),
    },
)
def test_further_header_rows_are_kept_and_not_asked(node, header, table):
    created = create(node.client, header + "1,cut\n", prompt="{Q1}", **table)
    result_of(node.client, created)
    retried = node.client.post(f"/v1/batches/{created.json()['id']}/retry", json={"parameters": {"max_tokens": 100}})
    lines = result_of(node.client, retried).decode().splitlines()
    assert lines[1:] == [f"{line},," for line in header.splitlines()[1:]] + ["1,cut,cut,"]


@cases(
    ("content", "table", "answer"),
    {
        "a colon": ("id,Q1: Why\n1,a\n", {"prompt": "{Q1: Why} {id: number}"}, "a {id: number}"),
        "lines of JSON": ('{"a": 1}\n', {"prompt": "{text}"}, '{"a": 1}'),
        "lines, as given": (RIS, {"format": "lines"}, "TY  - JOUR"),
    },
)
def test_the_user_settles_what_a_text_is(node, content, table, answer):
    assert rows_of(result_of(node.client, create(node.client, content, "t.txt", **table)))[1][-2] == answer


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("¿Qué año? £5", "Windows-1252"),
        ("Čekao sam dugo", "Windows-1250"),
        ("Książka jest dobra", "ISO-8859-2"),
        ("Sağlık", "Windows-1254"),
        ("Ačiū", "Windows-1257"),
        ("Исследование", "Windows-1251"),
        ("Έρευνα", "Windows-1253"),
        ("מחקר", "Windows-1255"),
        ("بحث", "Windows-1256"),
        ("Müller", "MacRoman"),
        ("时间不足", "GBK"),
        ("時間不足", "Big5"),
        ("週末の表 C:\\~", "Shift_JIS"),
        ("시간 부족", "EUC-KR"),
    ],
)
def test_another_encoding_must_be_named(node, text, encoding):
    content = f"id,text\r\n1,plain\r\n2,{text}\r\n".encode(encoding)
    error = create(node.client, content, prompt="{text}").json()["error"]
    assert error["message"].startswith('line 3 is not UTF-8: save the file as "CSV UTF-8", or name its encoding')
    assert {"value": encoding, "text": f"2,{text}"} in error["question"]["choices"]
    assert preview(node, content, encoding=encoding.lower())["encoding"] == encoding
    created = create(node.client, content, prompt="{text}", encoding=encoding)
    assert rows_of(result_of(node.client, created))[2][2] == text


def test_a_wrong_name_can_be_taken_back(node):
    question = preview(node, "id,text\n1,“so”\n", encoding="Windows-1252")["error"]["question"]
    assert question["choices"][0] == {"value": "UTF-8", "text": "1,“so”"}


@pytest.mark.parametrize("encoding", ["UTF-16LE", "UTF-16BE"])
def test_utf16_without_a_mark_must_be_named(node, encoding):
    content = "id,text\n1,é\n".encode(encoding)
    assert {"value": encoding, "text": "id,text"} in preview(node, content)["error"]["question"]["choices"]
    assert preview(node, content, encoding=encoding)["rows"] == [["1", "é"]]


def test_a_byte_order_mark_settles_the_encoding(node):
    assert preview(node, "id,text\n1,é\n".encode("utf-8-sig"), encoding="Windows-1252")["rows"] == [["1", "é"]]
    error = preview(node, "id,text\n".encode("utf-8-sig") + b"1,\xe9\n")["error"]
    assert error["message"] == 'line 2 is not UTF-8: save the file as "CSV UTF-8"' and "question" not in error


def test_an_encoding_with_state_is_read_twice_and_in_pieces(node):
    text = "時間不足" * 1000
    content = (json.dumps({"text": text}, ensure_ascii=False) + "\n").encode("iso2022_jp") * 40
    [column] = preview(node, content, "t.jsonl", encoding="ISO-2022-JP")["columns"]
    assert column["bytes"] == 40 * len(text.encode())


def test_a_script_gets_notes_and_advice(node, tmp_path):
    def submit(*options):
        return node.attempt("batch", "submit", tmp_path / "t.csv", "--model", "m", *options, token=TOKENS["user"])

    (tmp_path / "t.csv").write_bytes(b"\x1b[2J" + POLISH)
    refused = submit("--prompt", "{text}")
    assert refused.returncode == 1 and "line 4 is not UTF-8" in refused.stderr and "--encoding" in refused.stderr
    assert submit("--prompt", "{text}", "--encoding", "Windows-1250").stderr.splitlines() == [
        "meshnode: Read as a table with semicolons, in Windows-1250.",
        "meshnode: Headings, row 3: id | text",
        r"meshnode: Left out, row 1: \u001b[2JOur study",
    ]
    assert submit("--prompt", "{other}", "--encoding", "Windows-1250").stderr.endswith("write \\{\n")


def test_a_terminal_asks(node, tmp_path):
    (tmp_path / "t.csv").write_bytes(POLISH)
    command = [PROGRAM, "batch", "submit", tmp_path / "t.csv", "--model", "m", "--prompt", "Typed: {text}", "--watch"]
    ours, theirs = os.openpty()
    with open(ours, "r+b", buffering=0) as keyboard, open(theirs) as terminal:
        keyboard.write(b"\nwindows-1250\n")
        subprocess.run(
            [*command, "--node", str(node.client.base_url)],
            stdin=terminal,
            stderr=terminal,
            env=os.environ | {"MESHNODE_TOKEN": TOKENS["user"]},
            timeout=SECONDS,
            check=True,
        )
        assert "Windows-1250: 1;miła pani".encode() in keyboard.read(4096)
    assert any(body["messages"][0]["content"] == "Typed: miła pani" for body in node.server.generated)


@pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium")
def test_the_page_asks_and_says_what_it_took(browser, tmp_path):  # noqa: F811
    (tmp_path / "t.csv").write_bytes(POLISH)
    (tmp_path / "t.jsonl").write_text(EXPORTS["jsonl"])
    with repeating_node(tmp_path) as node, visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.open("#/batches", "Drop a file")
        user.drop(tmp_path / "t.csv")
        user.sees("line 4 is not UTF-8", "1;mi³a pani")
        assert not user.evaluate("Boolean(document.querySelector('textarea[name=prompt]'))")
        user.choose("encoding", "Windows-1250")
        user.sees("1;miła pani")
        user.picture(picture_path(tmp_path, "user-table-question.png"))
        user.click("This line is right")
        user.sees("Left out, row 1: Our study")
        user.type("textarea[name=prompt]", "Tried: {text}")
        user.click("Try 1 row")
        user.sees("Tried: miła pani")
        user.drop(tmp_path / "t.jsonl")
        user.sees("Read as JSON Lines, in UTF-8", "Run all 2")
        user.choose("format", "lines")
        user.sees("Read as one prompt a line")

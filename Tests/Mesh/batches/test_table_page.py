"""Tables and workbooks on the users' page, in a real browser."""

import io
import shutil
import zipfile

import pytest
from clients.test_user_page import browser, picture_path, visiting, write_batch  # noqa: F401
from operate.test_console import AXE

from testkit.clients.browser import PROGRAM
from testkit.clients.tables import csv_of, repeating_node
from testkit.clients.workbooks import PAPERS, answered_rows, cells, screen_papers, workbook
from testkit.rigs.lone_node import entry
from testkit.rigs.nodes import TOKENS

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")
needs_office = pytest.mark.skipif(shutil.which("soffice") is None, reason="there is no LibreOffice")


@pytest.fixture
def node(tmp_path):
    quota = {"name": "daily", "each": "user", "tokensPerDay": 20_000}
    with repeating_node(tmp_path, quotas=[quota], data={"classes": {"phi": {"paths": ["onSite"]}}}) as node:
        yield node


@pytest.fixture
def user(browser, node):  # noqa: F811
    with visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.click("Tables")
        user.sees("You have no batches")
        yield user


@needs_office
@pytest.mark.timeout(300)
def test_a_workbook_comes_back_with_answers(user, node, tmp_path):
    assert screen_papers(user, tmp_path, "=Judge:") == [
        ["answer", "error"],
        *([f"=Judge: {row[2]}", ""] for row in PAPERS[1:]),
    ]
    assert [file["purpose"] for file in node.client.get("/v1/files").json()["data"]] == ["batch_output"]


@pytest.mark.parametrize(
    ("properties", "compression", "offset"), [("", zipfile.ZIP_DEFLATED, 0), ('date1904="1"', zipfile.ZIP_STORED, 1462)]
)
def test_cells_read_as_a_spreadsheet_shows_them(user, tmp_path, properties, compression, offset):
    day = 45_352 - offset
    formats = [0, 14, "dd/mm/yyyy\\ hh:mm", 20, "[h]:mm", 10, "000", "0.0&quot; days&quot;", "[Red]0.00"]
    examples = [
        (f'<c s="1"><v>{day}</v></c>', "2024-03-01"),
        (f'<c s="2"><v>{day}.5</v></c>', "2024-03-01 12:00:00"),
        ('<c s="3"><v>0.75</v></c>', "18:00:00"),
        ('<c s="4"><v>1.5</v></c>', "36:00:00"),
        ('<c s="5"><v>0.07</v></c>', "7%"),
        ('<c s="6"><v>7</v></c>', "007"),
        ('<c s="7"><v>3</v></c>', "3 days"),
        ('<c s="8"><v>-1.5E-3</v></c>', "-0.0015"),
        ("<c><f>A1</f><v>0.30000000000000004</v></c>", "0.3"),
        ('<c t="b"><v>1</v></c>', "TRUE"),
        ('<c t="e"><v>#N/A</v></c>', "#N/A"),
        ('<c t="s"><v>0</v></c>', 'a, "b"\r\nc'),
        ('<c t="d"><v>2024-03-01T00:00:00</v></c>', "2024-03-01"),
        ('<c t="str"><f>A1</f><v></v></c>', ""),
    ]
    names = [f"c{number}" for number in range(len(examples))]
    header = "".join(f'<c t="inlineStr"><is><t>{name}</t></is></c>' for name in names)
    strings = '<si><r><t>a, </t></r><r><rPr><b/></rPr><t>"b"_x000D_\nc</t></r><rPh><t>hint</t></rPh></si>'
    sheet = f'<row r="3"><c r="A3"/>{header}</row><row><c r="A4"/>{"".join(cell for cell, _ in examples)}</row>'
    user.drop(workbook(tmp_path / "cells.xlsx", sheet, formats, strings, properties, compression))
    assert cells(user) == [names, [text for _, text in examples]]


def test_files_that_cannot_be_read(user, tmp_path):
    other = io.BytesIO()
    with zipfile.ZipFile(other, "w") as archive:
        archive.writestr("word/document.xml", "<a/>")
    good = workbook(tmp_path / "good.xlsx", "<row><c><v>1</v></c></row>").read_bytes()
    for content, words in [
        (workbook(tmp_path / "bomb.xlsx", " " * 200_000_000).read_bytes(), "too large for the page"),
        (good[:-30], "damaged or incomplete"),
        (other.getvalue(), "not an .xlsx workbook"),
        (workbook(tmp_path / "formula.xlsx", '<row><c r="A1"><f>1</f></c></row>').read_bytes(), "A1 has no result"),
        (workbook(tmp_path / "empty.xlsx", "").read_bytes(), "sheet is empty"),
        (b"\xd0\xcf\x11\xe0", "old .xls"),
        (b"%PDF-1.7", "is a PDF"),
        (b'a,b\n1,"2\n', "row 2, column 2"),
    ]:
        (path := tmp_path / f"{len(words)}-{len(content)}.xlsx").write_bytes(content)
        user.drop(path)
        user.sees(words, within=".problem")


def test_failures_are_shown_and_run_again(user, tmp_path):
    (tmp_path / "texts.txt").write_text("cut one\ncut two\n")
    user.drop(tmp_path / "texts.txt")
    user.click("Run all 2")
    user.sees("all failed", "First failure: the answer was cut")
    user.click("Run failed rows again")
    user.type("dialog input", "500")
    user.click("Run them")
    user.wait("document.querySelector('.answers tbody')?.textContent === '1cut onecut one2cut twocut two'")


def test_a_table_beyond_the_quota_says_why_it_waits(user, node, tmp_path):
    (tmp_path / "long.csv").write_text(csv_of([["text"], *[["word " * 40]] * 2000]))
    node.configure(quotas=[{"name": "daily", "each": "user", "tokensPerDay": 5000}])
    user.open("#/keys", "You have no keys")
    user.open("#/batches", "Drop a file")
    user.drop(tmp_path / "long.csv")
    user.sees("of 5K left today", "will pause until it renews", within=".notice")
    user.click("Run all 2,000")
    user.sees("Waiting:", "quota daily", "Download so far")


def test_each_dropped_file_is_taken_or_refused(user, tmp_path):
    for name in ("a.csv", "b.csv"):
        (tmp_path / name).write_text("text\nHello.\n")
    user.drop(
        write_batch(tmp_path / "good.jsonl", 1, name="m"),
        write_batch(tmp_path / "typo.jsonl", 1, name="MODEL"),
        tmp_path / "a.csv",
        tmp_path / "b.csv",
    )
    user.sees("typo.jsonl was not accepted", "a.csv + 1 more", "Run all 2")
    user.sees("good.jsonl", within=".stacked")


def test_the_label_applies_to_a_table(user, node, tmp_path):
    node.configure(models=[entry(node.server), entry(node.server, "private", dataClasses=["phi"])])
    (tmp_path / "notes.csv").write_text("text\nHello.\n")
    user.call("Page.reload")
    user.choose("dataClass", "phi")
    user.drop(tmp_path / "notes.csv")
    user.sees("No site takes data labelled phi")
    sent = len(node.server.generated)
    user.click("Try 1 row")
    user.sees("does not accept data of the class phi")
    assert len(node.server.generated) == sent


@pytest.mark.parametrize("width", [1400, 420])
def test_the_page_fits_and_keeps_nobody_out(user, tmp_path, width):
    (tmp_path / "papers.csv").write_text(csv_of(PAPERS))
    user.show_as(width, 2100)
    user.drop(tmp_path / "papers.csv")
    user.type("textarea[name=prompt]", "Is this a randomized trial? {abstract}")
    user.click("Try 5 rows")
    answered_rows(user)
    user.picture(picture_path(tmp_path, f"user-table-{width}.png"))
    user.evaluate(AXE.read_text())
    assert user.evaluate("document.documentElement.scrollWidth") <= width
    assert user.evaluate("axe.run().then(all => all.violations.map(one => [one.id, one.nodes[0].html]))") == []

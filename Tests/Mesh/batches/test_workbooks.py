"""What a model gets of a workbook, and what comes back, in a real browser."""

import itertools
import json
import zipfile

import pytest
from clients.test_user_page import browser, visiting  # noqa: F401

from testkit.clients.browser import PROGRAM
from testkit.clients.tables import await_end, create, repeating_node
from testkit.clients.workbooks import LINKS, cells, row, saved_cells, workbook
from testkit.rigs.nodes import TOKENS

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")

MAX_ROWS = 5000


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with repeating_node(tmp_path_factory.mktemp("node"), batches={"lines": MAX_ROWS}) as node:
        yield node


@pytest.fixture
def user(browser, node):  # noqa: F811
    for batch in node.client.get("/v1/batches").json()["data"]:
        node.client.delete(f"/v1/batches/{batch['id']}").raise_for_status()
    with visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.sees("Log out")
        user.open("#/batches", "Drop a file")
        yield user


def merged(*ranges):
    return "<mergeCells>" + "".join(f'<mergeCell ref="{one}"/>' for one in ranges) + "</mergeCells>"


def come_back(user, path, prompt):
    """Runs the open table, and downloads it in a tab that has forgotten the file."""
    user.type("textarea[name=prompt]", prompt)
    user.click("Run all")
    user.sees("Delete")
    user.evaluate("window.isOld = true")
    user.call("Page.reload")
    user.wait("!window.isOld")
    return saved_cells(user.save("Download", path.with_stem(f"{path.stem}-answers")))


def test_texts_stay_texts_and_numbers_stay_numbers(user, tmp_path):
    values = ["007", "1234567890123456789", "- too long", "=1+1", "'a;=b", " <ä> & 😀\n", "12", 13, -0.5, True]
    header = '<row><c t="str"><f>"=A"&amp;2</f><v>=A2</v></c><c t="str"><v>text</v></c></row>'
    path = workbook(tmp_path / "ids.xlsx", header + "".join(row(value, "@x") for value in values))
    user.drop(path)
    rows = [[value, "@x", "@x"] for value in values]
    assert come_back(user, path, "{text}") == [["=A2", "text", "answer", "error"], *rows]


def test_units_reach_the_model_and_come_back_as_formats(user, tmp_path):
    examples = [
        (5, '0" mg"', "5 mg"), (-1200, '"$"#,##0_);\\("$"#,##0\\)', "-$1200"), (2.5, "0.00\\ [$€-407]", "2.5 €"),
        (1_500_000, '0.0,," M"', "1.5 M"), (12_345_678, "000\\-00\\-0000", "012-34-5678"), (0.07, "0%", "7%"),
        (-3, '0" up";0" down"', "3 down"), (900, '[>=1000]0," kg";0" g"', "900 g"), (1.5, "[h]:mm", "36:00:00"),
        (45_352.5, "d/m/yy h:mm", "2024-03-01 12:00:00"), (45_352, "mmm yy", "2024-03"),
    ]
    # These texts do not tell their numbers.
    partial = [(45_352, "yyyy", "2024"), (0, '"Yes";;"No"', "No")]
    numbers, codes, texts = zip(*examples, *partial, strict=True)
    data = "".join(f'<c s="{style}"><v>{number}</v></c>' for style, number in enumerate(numbers))
    sheet = row(*(f"c{index}" for index in range(len(codes)))) + f"<row>{data}</row>"
    path = workbook(tmp_path / "units.xlsx", sheet, [code.replace('"', "&quot;") for code in codes])
    user.drop(path)
    assert cells(user)[1] == list(texts)
    first, *others = (example[:2] for example in examples)
    assert come_back(user, path, "{c0}")[1] == [first, "5 mg", *others, "2024", "No"]


def test_merged_cells_fill_their_rows(user, tmp_path):
    sheet = row("Title") + row("study", "outcome", "note") + row("A", "pain", "x") + row(None, "none")
    sheet += row("B", "mood", "y") + row("covered", "sleep", "z")
    user.drop(workbook(tmp_path / "merged.xlsx", sheet, after=merged("A1:XFD1", "A3:A4", "B4:C4", "A5:A1048576")))
    assert cells(user)[1:] == [["A", "pain", "x"], ["A", "none", "none"], ["B", "mood", "y"], ["B", "sleep", "z"]]
    user.drop(workbook(tmp_path / "overlap.xlsx", sheet, after=merged("A3:B4", "B3:C3")))
    user.sees("overlap in B3", within=".problem")


def test_hidden_rows_are_sent_only_by_choice(user, node, tmp_path):
    files = node.client.get("/v1/files").json()["data"]
    sheet = row("study", "consent") + row("A", "no", attributes='hidden="1"') + row(None, "yes")
    before = '<cols><col min="2" max="2" hidden="true"/></cols>'
    user.drop(workbook(tmp_path / "filter.xlsx", sheet, before=before, after=merged("A2:A3")))
    user.sees("hides 1 row (number 2)", "1 hidden column (B)")
    user.wait("!document.querySelector('.notice button').disabled")
    assert node.client.get("/v1/files").json()["data"] == files
    user.click("Leave hidden rows out")
    assert cells(user)[1:] == [["A", "yes"]]
    user.click("Include hidden rows")
    user.sees("Run all 2")


def test_rare_archives(user, tmp_path):
    sheet = row("text") + '<!-- <row> --><row><c t="str"><v><![CDATA[<ł>]]></v></c></row>'
    usual = workbook(tmp_path / "usual.xlsx", sheet)
    with zipfile.ZipFile(usual) as source, zipfile.ZipFile(tmp_path / "rare.xlsx", "w") as rare:
        link = f"<Relationship Type='{LINKS}/officeDocument' Target='book/workbook.xml'/>"
        rare.writestr("_rels\\.rels", f"<Relationships>{link}</Relationships>")
        for name, encoding in zip(source.namelist(), itertools.cycle(["utf-16", "utf-16-be"])):
            text = source.read(name).decode().replace("/xl/", "")
            rare.writestr(name.replace("xl/", "book/").replace("/", "\\"), text.encode(encoding))
    user.drop(tmp_path / "rare.xlsx")
    assert cells(user) == [["text"], ["<ł>"]]


def test_a_long_sheet_is_refused_before_its_end_is_read(user, tmp_path):
    user.drop(workbook(tmp_path / "long.xlsx", row("a") * 2 * MAX_ROWS + "</damage>"))
    user.sees("at most 5,000 rows", within=".problem")


def test_a_sheet_at_the_limit_shows_its_progress(user, tmp_path):
    user.evaluate("""window.shares = new Set();
        new MutationObserver(() => {
            const status = document.querySelector('.busy[role=status]');
            if (status?.innerText.includes('Reading')) shares.add(status.querySelector('.bar')?.style.cssText);
        }).observe(document.body, { subtree: true, attributes: true })""")
    # Rows that have only a style do not count, whatever size the sheet states.
    sheet = row("text") + row("a") * MAX_ROWS + '<row><c s="1"/></row>' * 200_000
    user.drop(workbook(tmp_path / "full.xlsx", sheet, before='<dimension ref="A1:A205001"/>'))
    user.sees("Run all 5,000")
    assert user.evaluate("shares.size") > 1


def test_a_cell_that_no_workbook_holds_is_not_cut(user, node):
    await_end(node.client, create(node.client, f"text\n{'a' * 32_768}\n", from_workbook=True))
    user.call("Page.reload")
    user.click("Download", "button")
    user.sees("Cell A2 has more than", "As CSV")


def test_the_node_keeps_cell_types_and_gives_unchanged_cells(node):
    first = await_end(node.client, create(node.client, "text\n=1\ncut\n", from_workbook=True, cell_types="{}"))
    second = await_end(node.client, node.client.post(f"/v1/batches/{first['id']}/retry"))
    path = f"/v1/batches/{second['id']}/table"
    assert node.client.get(f"{path}?preview=1").json()["cell_types"] == "{}"
    lines = node.client.get(f"{path}?format=jsonl").text.splitlines()
    assert [json.loads(line) for line in lines[:2]] == [["text", "answer", "error"], ["=1", "=1", ""]]
    assert "csv or jsonl" in node.client.get(f"{path}?format=xlsx").text
    assert "at most 32768 bytes" in create(node.client, "text\na\n", cell_types="a" * 32_768).text

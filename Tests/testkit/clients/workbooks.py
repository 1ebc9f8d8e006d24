"""Workbooks as programs write them, and their way through the users' page."""

import pathlib
import zipfile
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from testkit.clients.tables import convert, rows_of
from testkit.clients.visitor import SECONDS, Visitor

MAIN = "http://schemas.openxmlformats.org/spreadsheetml/2006/main"
LINKS = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
PAPERS = [
    ["ID", "Published", "Abstract"],
    *([f"00{number}", f"2024-03-0{number}", f"Trial {number}: we gave “5 mg”, twice."] for number in range(1, 8)),
]


def cells(user: Visitor, table: str = ".cells") -> list[list[str]]:
    return user.wait(
        f"""(table => table && [...table.rows].map(row => [...row.cells].map(cell => cell.textContent)))(
        document.querySelector('{table}'))""",
        SECONDS,
    )


def answered_rows(user: Visitor) -> list[list[str]]:
    """Of each row that is shown with its answer: its number, the prompt's cells, the other cells, and the new ones."""
    return user.wait(
        """[...document.querySelectorAll('.answers tbody tr')].map(row =>
        [...row.querySelectorAll('th, .cell, .error')].map(cell => cell.textContent))""",
        SECONDS,
    )


def row(*values: object, attributes: str = "") -> str:
    def cell(value):
        if isinstance(value, str):
            return f'<c t="inlineStr"><is><t>{escape(value)}</t></is></c>'
        if isinstance(value, bool):
            return f'<c t="b"><v>{value:d}</v></c>'
        return "<c/>" if value is None else f"<c><v>{value}</v></c>"

    return f"<row {attributes}>{''.join(map(cell, values))}</row>"


def saved_cells(path: pathlib.Path) -> list[list[object]]:
    """The cells of a workbook that the page has written. A number with a format of its own is `(number, format)`."""
    with zipfile.ZipFile(path) as archive:
        sheet = ElementTree.fromstring(archive.read("xl/worksheets/sheet1.xml"))
        styles = ElementTree.fromstring(archive.read("xl/styles.xml"))
    custom = {one.get("numFmtId"): one.get("formatCode") for one in styles.iterfind(".//{*}numFmt")}
    codes = [custom.get(one.get("numFmtId")) for one in styles.iterfind("{*}cellXfs/*")]

    def value(cell):
        if cell.get("t") == "inlineStr":
            return cell.findtext("{*}is/{*}t")
        number = float(cell.findtext("{*}v"))
        code = codes[int(cell.get("s", 0))]
        return (number, code) if code else number

    assert sheet.find(".//{*}f") is None
    return [[value(cell) for cell in line] for line in sheet.iterfind(".//{*}row")]


def workbook(path, sheet, formats=(), strings="", properties="", compression=zipfile.ZIP_DEFLATED, before="", after=""):
    """With the habits of other writers: prefixes, absolute paths and ZIP64. Style N has format N of `formats`."""
    custom = "".join(f'<numFmt numFmtId="{200 + index}" formatCode="{code}"/>' for index, code in enumerate(formats))
    ids = [code if isinstance(code, int) else 200 + index for index, code in enumerate(formats)]
    styles = "".join(f'<xf numFmtId="{number}"/>' for number in ids)
    links = "".join(
        f'<Relationship Id="{kind}" Type="{LINKS}/{kind}" Target="/xl/{kind}.xml"/>'
        for kind in ("worksheet", "styles", "sharedStrings")
    )
    parts = {
        "workbook.xml": f'<x:workbook xmlns:x="{MAIN}" xmlns:r="{LINKS}"><x:workbookPr {properties}/><x:sheets>'
        '<x:sheet name="Old" state="hidden" r:id="worksheet"/><x:sheet name="Data" r:id="worksheet"/>'
        "</x:sheets></x:workbook>",
        "_rels/workbook.xml.rels": f"<Relationships>{links}</Relationships>",
        "styles.xml": f"<styleSheet><numFmts>{custom}</numFmts><cellXfs>{styles}</cellXfs></styleSheet>",
        "sharedStrings.xml": f"<sst>{strings}</sst>",
        "worksheet.xml": f'<worksheet xmlns="{MAIN}">{before}<sheetData>{sheet}</sheetData>{after}</worksheet>',
    }
    with zipfile.ZipFile(path, "w", compression) as archive:
        for name, text in parts.items():
            with archive.open(f"xl/{name}", "w", force_zip64=True) as part:
                part.write(text.encode())
    return path


def office_workbook(folder: pathlib.Path) -> pathlib.Path:
    """Two sheets, saved by LibreOffice. The second has a title, and dates."""

    def cell(text, kind=""):
        return (
            f"<table:table-cell {kind or 'office:value-type=%r' % 'string'}><text:p>{text}</text:p></table:table-cell>"
        )

    def sheet(name, rows):
        body = "".join(f"<table:table-row>{row}</table:table-row>" for row in rows)
        return f'<table:table table:name="{name}">{body}</table:table>'

    rows = [cell("Our review"), "".join(map(cell, PAPERS[0]))] + [
        cell(number)
        + cell(day, f'table:style-name="day" office:value-type="date" office:date-value="{day}"')
        + cell(text)
        for number, day, text in PAPERS[1:]
    ]
    spaces = " ".join(
        f'xmlns:{name}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"'
        for name in ("office", "table", "text", "style", "datastyle")
    )
    styles = (
        '<office:automatic-styles><datastyle:date-style style:name="N1">'
        '<datastyle:day/><datastyle:text>/</datastyle:text>'
        '<datastyle:month/></datastyle:date-style><style:style style:name="day" style:family="table-cell" '
        'style:data-style-name="N1"/></office:automatic-styles>'
    )
    (folder / "papers.fods").write_text(
        f'<?xml version="1.0"?><office:document {spaces} '
        'office:mimetype="application/vnd.oasis.opendocument.spreadsheet">'
        f"{styles}<office:body><office:spreadsheet>{sheet('Notes', [cell('None')])}{sheet('Papers', rows)}"
        "</office:spreadsheet></office:body></office:document>"
    )
    return convert(folder / "papers.fods", "xlsx")


def screen_papers(user: Visitor, folder: pathlib.Path, prompt: str) -> list[list[str]]:
    """From LibreOffice to LibreOffice, with no typing but the prompt."""
    user.drop(office_workbook(folder))
    user.sees("Which sheet?")
    user.choose("sheet", "1")
    assert cells(user) == PAPERS[:6]
    user.type("textarea[name=prompt]", prompt)
    user.click("Abstract", ".names button")
    user.sees("for the prompts. Try some rows")
    user.click("Try 5 rows")
    assert [[row[2], row[3], row[1]] for row in answered_rows(user)] == PAPERS[1:6]
    user.sees("for the answers.", "You have no batches")
    user.click("Run all 7")
    user.sees("7 of 7 rows got an answer", "1 to 7 of 7", "Delete")
    assert "was accepted" not in user.text()
    saved = user.save("Download", folder / "papers-answers.xlsx")
    # Semicolons, UTF-8, and the cells as they are shown.
    opened = convert(saved, "csv:Text - txt - csv (StarCalc):59,34,76,1,,0,false,true,true")
    rows = rows_of(b"\xef\xbb\xbf" + opened.read_bytes().replace(b"\n", b"\r\n"), ";")
    shown = [[number, f"{day[-1]}/3", text] for number, day, text in PAPERS[1:]]
    assert [row[:3] for row in rows] == [PAPERS[0], *shown]
    return [row[3:] for row in rows]

"""Tables with real vLLM: its structured output, and a workbook's way through the page."""

import pathlib
from collections.abc import Callable

import httpx
import pytest
from federation import MODEL, Federation, model

from testkit.clients.browser import Browser
from testkit.clients.tables import create, csv_of, result_of, rows_of
from testkit.clients.visitor import Visitor
from testkit.clients.workbooks import screen_papers
from testkit.real.programs import SECONDS, Vllm


def answers(mesh: Federation, texts: list[str], **table: object) -> list[list[str]]:
    with httpx.Client(base_url=mesh.node("a").api, headers=mesh.headers("user"), timeout=SECONDS) as client:
        created = create(client, csv_of([["text"], *([text] for text in texts)]), model=MODEL, **table)
        return [row[1:] for row in rows_of(result_of(client, created))[1:]]


def test_choices_and_a_row_that_is_too_long(mesh: Federation):
    first, too_long = answers(
        mesh, ["Is Paris in France?", "7" * 9000], choices=["yes", "no"], parameters={"temperature": 0}
    )
    assert first in (["yes", ""], ["no", ""])
    assert too_long[0] == "" and "context" in too_long[1]


def test_columns(mesh: Federation):
    [cells] = answers(
        mesh, ["The dose is 5 mg."], columns=["dose", "unit"], parameters={"temperature": 0, "max_tokens": 60}
    )
    assert "5" in cells[0] and cells[2] == ""


@pytest.mark.further
def test_a_workbook_in_a_browser(start: Callable, vllm: Vllm, tmp_path: pathlib.Path):
    mesh = start(b=model(vllm.url))
    with Browser(tmp_path / "chromium") as browser:
        user = Visitor(browser, f"{mesh.node('a').api}/#/batches")
        user.log_in(mesh.tokens["user"])
        header, *rows = screen_papers(user, tmp_path, "Reply with one word. What was the dose?")
    assert (
        header == ["answer", "error"] and all(answer or error for answer, error in rows) and any(row[0] for row in rows)
    )

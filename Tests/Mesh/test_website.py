"""The manual as a website: what its build refuses, and what a browser gets."""

import functools
import http.server
import re
import subprocess
import threading

import pytest

from testkit.clients.browser import Browser, Page
from testkit.rigs.harness import ROOT

PYTHON = ROOT / ".build-docs/venv/bin/python"
SECONDS = 120
INDEX = "# Manual\n\n## Start\n\n- [One](one.md)\n"
SEARCH = "[...document.querySelectorAll('*')].find(element => element.shadowRoot)?.shadowRoot"

pytestmark = pytest.mark.skipif(not PYTHON.exists(), reason="scripts/docs has not run")


def build(project, output):
    return subprocess.run([PYTHON, ROOT / "scripts/website/build.py", project, output], timeout=SECONDS,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def build_pages(project, **pages):
    (project / "docs").mkdir()
    for name, text in {"README": INDEX, **pages}.items():
        (project / f"docs/{name}.md").write_text(text)
    return build(project, project / "out")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    output = tmp_path_factory.mktemp("website")
    built = build(ROOT, output)
    assert built.returncode == 0, built.stdout
    return output / "site"


@pytest.fixture
def address(site):
    """Below a path, as on GitHub Pages."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site.parent)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/site/"
        server.shutdown()


@pytest.mark.parametrize(("pages", "named"), [
    ({"one": "[x](gone.md)"}, "gone.md"),
    ({"one": "[x](README.md#no-heading)"}, "no-heading"),
    ({"one": "# One", "unlisted": "# Two"}, "unlisted.md"),
])
def test_a_fault_fails_the_build(tmp_path, pages, named):
    built = build_pages(tmp_path, **pages)
    assert built.returncode != 0
    assert named in re.sub(r"\x1b\[[\d;]*m", "", built.stdout)


def test_a_page_reads_as_in_the_repository(tmp_path):
    (tmp_path / "jobs.yaml").write_text("engine: x")
    built = build_pages(tmp_path, one="[x](../jobs.yaml)\n\n| A |\n|---|\n| `a \\| b` |\n\n```\ncalls[0](text)\n```\n")
    assert built.returncode == 0, built.stdout
    page = (tmp_path / "out/site/one/index.html").read_text()
    assert "<code>a | b</code>" in page
    assert "calls[0](text)" in page
    assert 'href="../project/jobs.yaml.txt"' in page
    assert (tmp_path / "out/site/project/jobs.yaml.txt").read_text() == "engine: x"


def test_no_page_embeds_anything_from_elsewhere(site):
    embedded = re.compile(r'(?:\bsrc|<link[^>]*\bhref)="(?:https?:)?//')
    pages = list(site.rglob("*.html"))
    assert pages
    assert [page for page in pages if embedded.search(page.read_text())] == []


def test_search_works_on_a_phone_with_the_websites_own_files(address, tmp_path):
    with Browser(tmp_path) as browser:
        page = Page(browser)
        page.show_as(420, 900)
        page.go(f"{address}start/federation/")
        page.wait(f"Boolean({SEARCH}?.querySelector('input'))", SECONDS)
        assert page.evaluate("document.documentElement.scrollWidth") <= 420
        page.evaluate("document.querySelector('.md-search__button').click()")
        page.wait(f"{SEARCH}.activeElement?.tagName === 'INPUT'", SECONDS)
        page.call("Input.insertText", text="revoke site")
        page.wait(f"Boolean({SEARCH}.querySelector('a[href*=\"/site/operate/federation/\"]'))", SECONDS)
        loaded = page.evaluate("performance.getEntriesByType('resource').map(entry => entry.name)")
        assert [url for url in loaded if not url.startswith(address)] == []
        assert page.errors == []

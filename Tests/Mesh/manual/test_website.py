"""The manual as a website: what its build refuses, and what a browser gets."""

import contextlib
import functools
import http.server
import re
import subprocess
import threading

import pytest
from clients.test_user_page import browser  # noqa: F401
from operate.test_console import AXE

from testkit.clients.visitor import Visitor
from testkit.rigs.harness import ROOT

PYTHON = ROOT / ".build-docs/venv/bin/python"
SECONDS = 120
INDEX = "# Manual\n\n## Start\n\n- [One](one.md)\n"
SEARCH = "[...document.querySelectorAll('*')].find(element => element.shadowRoot)?.shadowRoot"
THEME_SCHEMES = {"light": "default", "dark": "slate"}
VIEWS = {"front page": "", "tutorial": "start/cluster/", "wide tables": "assess/gpu-savings/",
         "long reference": "reference/configuration/", "search": ""}
VIOLATIONS = ("axe.run({ resultTypes: ['violations'] })"
              ".then(all => all.violations.map(one => [one.id, one.nodes[0].html]))")

pytestmark = pytest.mark.skipif(not PYTHON.exists(), reason="scripts/docs has not run")


def build(project, output):
    return subprocess.run([PYTHON, ROOT / "scripts/website/build.py", project, output], timeout=SECONDS,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def build_pages(project, **pages):
    (project / "README.md").write_text("# Front\n\nRead [the manual](docs/README.md).\n")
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


@contextlib.contextmanager
def serving(site):
    """Below a path, as on GitHub Pages."""
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site.parent)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/site/"
        finally:
            server.shutdown()


@pytest.fixture
def address(site):
    """A new port for each test, so that the browser remembers nothing."""
    with serving(site) as address:
        yield address


def wait_until_loaded(reader):
    reader.wait(f"document.readyState === 'complete' && Boolean({SEARCH}?.querySelector('input'))", SECONDS)


@contextlib.contextmanager
def reading(browser, address, path, width=1400, scheme="light"):  # noqa: F811
    """Opens a page. It must have no errors, and load only the website's own files."""
    with contextlib.closing(Visitor(browser, "about:blank")) as reader:
        reader.show_as(width, 900, scheme)
        reader.go(address + path)
        wait_until_loaded(reader)
        yield reader
        loaded = reader.evaluate("performance.getEntriesByType('resource').map(entry => entry.name)")
        assert [url for url in loaded if not url.startswith(address)] == []
        assert reader.errors == []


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


def test_the_front_page_is_the_readme_and_the_contents_follow(tmp_path):
    built = build_pages(tmp_path, one="[Front](../README.md) [Index](README.md#start)")
    assert built.returncode == 0, built.stdout
    front, contents, one = (
        (tmp_path / "out/site" / folder / "index.html").read_text() for folder in ("", "contents", "one"))
    assert 'Read <a href="contents/">the manual</a>' in front
    assert re.search(r'<link rel="next" href="(\./)?contents/">', front)
    assert '<a href="../one/">One</a>' in contents
    assert '<a href="../">Front</a> <a href="../contents/#start">Index</a>' in one


@pytest.mark.parametrize(("language", "block", "copied"), [
    ("console", "$ one\noutput with $ 5\n$ two | \\\n    three '<a>' \\\n    $four\n# output\n\n…",
     "one\ntwo | \\\n    three '<a>' \\\n    $four"),
    ("console", "only output", "only output"),
    ("sh", "one  # comment\ntwo", "one  # comment\ntwo"),
    ("text", "$ one\ntwo", "$ one\ntwo"),
], ids=["commands", "output", "sh", "text"])
def test_a_copy_button(browser, tmp_path, language, block, copied):  # noqa: F811
    built = build_pages(tmp_path, one=f"```{language}\n{block}\n```\n")
    assert built.returncode == 0, built.stdout
    with serving(tmp_path / "out/site") as address, reading(browser, address, "one/") as reader:
        reader.evaluate("navigator.clipboard.writeText('')")
        reader.click("", "button[title='Copy to clipboard']")
        assert reader.wait("navigator.clipboard.readText()") == copied


def test_the_scheme_is_the_systems_unless_the_switch_chooses_one(browser, address):  # noqa: F811
    def shows(scheme):
        reader.wait(f"document.body.dataset.mdColorScheme === '{THEME_SCHEMES[scheme]}'")

    def shows_also_after_reload(scheme):
        shows(scheme)
        reader.reload()
        wait_until_loaded(reader)
        shows(scheme)

    with reading(browser, address, "") as reader:
        shows("light")
        reader.show_as(1400, 900, "dark")
        shows_also_after_reload("dark")
        reader.click("", "label[title='Switch to light']")
        shows_also_after_reload("light")
        reader.click("", "label[title='Switch to dark']")
        reader.show_as(1400, 900, "light")
        shows_also_after_reload("dark")
        reader.click("", "label[title^='Follow the system']")
        shows_also_after_reload("light")


@pytest.mark.parametrize("scheme", THEME_SCHEMES)
@pytest.mark.parametrize("width", [420, 1400])
@pytest.mark.parametrize("view", VIEWS)
def test_a_page_is_accessible_and_fits(browser, address, view, width, scheme):  # noqa: F811
    with reading(browser, address, VIEWS[view], width, scheme) as reader:
        assert reader.evaluate("document.body.dataset.mdColorScheme") == THEME_SCHEMES[scheme]
        if view == "search":
            reader.evaluate("document.querySelector('.md-search__button').click()")
            reader.wait(f"{SEARCH}.activeElement?.tagName === 'INPUT'", SECONDS)
            reader.call("Input.insertText", text="revoke site")
            reader.wait(f"Boolean({SEARCH}.querySelector('a[href*=\"/site/operate/federation/\"]'))", SECONDS)
        # Colours have less contrast while they fade in.
        reader.wait(f"document.getAnimations().length + {SEARCH}.getAnimations().length === 0")
        assert reader.evaluate("document.documentElement.scrollWidth") <= width
        reader.evaluate(AXE.read_text())
        assert reader.evaluate(VIOLATIONS) == []

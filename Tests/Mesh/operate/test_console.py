"""The console in a real browser, beside what `/mesh/*` says.

Pictures of its pages are kept in the folder that MESHNODE_PICTURES names, or with the test's other files.
"""

import dataclasses
import datetime
import json
import os
import pathlib
import random
import urllib.parse
from collections.abc import Iterator

import axe_core_python
import pytest

from testkit.clients.browser import PROGRAM, Browser, Page
from testkit.clients.visitor import below_prefix
from testkit.rigs.harness import Mesh, Node, write_topology
from testkit.rigs.nodes import TOKENS
from testkit.rigs.replicas import Replicas

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")

HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>"
SITES = 200
AXE = pathlib.Path(axe_core_python.__file__).with_name("axe.min.js")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("console")
    with Mesh(write_topology("fragile.json5", folder), folder) as mesh:
        yield mesh


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    with Browser(tmp_path_factory.mktemp("chromium")) as one:
        yield one


@pytest.fixture(scope="module")
def pictures(tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    kept = os.environ.get("MESHNODE_PICTURES")
    return pathlib.Path(kept) if kept else tmp_path_factory.mktemp("pictures")


def log_in(page: Page, node: Node, token: str) -> None:
    page.go(f"{node.api}/mesh/console")
    page.wait("document.querySelector('input[name=token]') !== null")
    page.evaluate(f"document.querySelector('input[name=token]').value = {json.dumps(token)};"
                  "document.querySelector('form').requestSubmit()")


@pytest.fixture
def page(running: Mesh, browser: Browser) -> Iterator[Page]:
    """The overview, with an operator's token. Whatever the test does, the browser has nothing to complain of."""
    one = Page(browser)
    one.show_as(1360, 900)
    log_in(one, running.nodes[0], running.tokens["operator"])
    one.wait("document.querySelectorAll('.map .spot').length === 3 && document.querySelector('#link').innerText === 'live'")
    yield one
    one.close()
    assert one.errors == []


def show(page: Page, place: str, *words: str) -> None:
    """Goes to a page of the console, and waits until all of these are in its text."""
    page.evaluate(f"location.hash = {json.dumps(place)}")
    page.wait(f"{json.dumps(words)}.every(word => document.querySelector('main').innerText.includes(word))")


def test_it_asks_for_a_token_and_keeps_it_in_the_tab(running: Mesh, browser: Browser):
    page = Page(browser)
    log_in(page, running.nodes[0], "wrong")
    page.wait("document.querySelector('[role=alert]')?.innerText.includes('not known')")
    # The browser itself notes each 401.
    assert all("401" in error for error in page.errors), page.errors
    log_in(page, running.nodes[0], running.tokens["viewer"])
    page.wait("document.querySelectorAll('.map .spot').length === 3")
    assert page.evaluate("localStorage.length + document.cookie.length") == 0
    page.evaluate("document.querySelector('#forget').click()")
    page.wait("document.querySelector('input[name=token]') !== null && sessionStorage.length === 0")
    assert "beta" not in page.text("body")
    page.close()


def test_it_works_below_a_path_prefix(running: Mesh, browser: Browser):
    node = running.nodes[0]
    with below_prefix(node.api) as address:
        page = Page(browser)
        log_in(page, dataclasses.replace(node, api=address), running.tokens["viewer"])
        page.wait("document.querySelectorAll('.map .spot').length === 3 && document.querySelector('#link').innerText === 'live'")
        page.close()


def test_every_page_shows_what_the_node_says(running: Mesh, page: Page, pictures: pathlib.Path):
    node = running.nodes[0]
    answer = running.chat(node, "solo")
    receipt = running.receipt(answer, node)
    identifier = receipt["requestId"]
    page.wait(f"document.querySelector('.latest').innerHTML.includes({json.dumps(identifier)})")

    topology = running.get("/mesh/topology").json()
    shown = page.text()
    for site in topology["sites"]:
        assert site["site"] in shown and all(model["id"] in shown for model in site["models"])
    page.picture(pictures / "overview.png")

    pages = {
        "#/sites": ["alpha", "beta", "gamma", "alive"], "#/models": ["common", "pair", "solo"],
        "#/site/beta": ["beta", "These would run nowhere: solo", "running"],
        "#/model/solo": [f"A request would go to {running.get('/mesh/route?model=solo').json()['chosen']}", "goes here"],
        "#/requests": [receipt["model"], receipt["user"], "answered"],
        f"#/request/{identifier}": [identifier, receipt["site"], "went here first", "How it was routed"],
        "#/usage": ["1 request", str(running.get("/mesh/usage?by=user").json()["rows"][0]["outputTokens"])],
        "#/federation": [f"Federation {running.federation}", "gamma", "all 3 nodes trust the same roots"],
        "#/blocks": ["Nothing is blocked"], "#/events": ["solo", "beta", "alive"], "#/events?audit": ["starts, version"],
        "#/batches": ["Batches"],
    }
    for place, words in pages.items():
        show(page, place, *words)
        assert page.evaluate("document.activeElement.tagName") == "H1", place
        page.picture(pictures / f"{urllib.parse.quote(place[2:], safe='')}.png")


@pytest.mark.parametrize("width, scheme", [(1360, "light"), (1360, "dark"), (390, "light")])
def test_nothing_keeps_people_out(running: Mesh, page: Page, width: int, scheme: str):
    """By the rules of WCAG that axe can check: names for screen readers, contrast, order, size."""
    identifier = running.receipt(running.chat(running.nodes[0], "solo"), running.nodes[0])["requestId"]
    page.evaluate(AXE.read_text())
    page.show_as(width, 900, scheme)
    found = []
    for place in ["#/sites", "#/site/beta", "#/models", "#/model/solo", "#/requests", f"#/request/{identifier}", "#/usage",
                  "#/federation", "#/blocks", "#/events", "#/events?audit", "#/batches", "#/try", "#/"]:
        show(page, place)
        page.wait("document.activeElement.tagName === 'H1'")
        found += [(place, *fault) for fault in page.evaluate(
            "axe.run().then(all => all.violations.map(one => [one.id, one.nodes.map(node => node.html.slice(0, 200))]))")]
    assert found == []


def test_requests_have_durations_and_tokens(running: Mesh, page: Page):
    answer = running.chat(running.nodes[0], "solo")
    identifier = running.receipt(answer, running.nodes[0])["requestId"]
    show(page, "#/requests")
    line = f"document.querySelector('tr[data-key=\"{identifier}\"]')"
    cells = dict(page.wait(f"[...{line}?.cells ?? []].map(cell => [cell.dataset.title, cell.innerText])"))
    usage = answer.json()["usage"]
    assert [cells["Tokens in"], cells["Tokens out"]] == [str(usage["prompt_tokens"]), str(usage["completion_tokens"])]
    assert cells["Duration"].endswith((" ms", " s"))


def test_a_phone_folds_the_menu_and_the_filters(page: Page):
    page.show_as(420, 900)
    has_menu = "document.querySelector('nav').checkVisibility()"
    page.wait(f"!{has_menu}")
    page.evaluate("document.querySelector('#menu').click()")
    assert page.evaluate(has_menu)
    page.evaluate("document.querySelector('nav a[href$=requests]').click()")
    show(page, "#/requests?model=solo", "Filters: solo")
    assert not page.evaluate(f"{has_menu} || document.querySelector('input[name=model]').checkVisibility()")


def test_a_chat_shows_where_it_ran(page: Page):
    show(page, "#/try", "Send")
    page.wait("document.querySelectorAll('select[name=model] option').length === 3")
    page.evaluate("document.querySelector('select[name=model]').value = 'common'; document.querySelector('.say').requestSubmit()")
    page.wait("document.querySelector('.ran')?.innerText.includes('First token after')")
    assert "Ran at alpha" in page.text(".ran") and page.text(".said")


def test_an_operator_drains_by_keyboard(running: Mesh, page: Page):
    node = running.nodes[0]
    show(page, "#/site/alpha", "Drain this node")
    page.evaluate("[...document.querySelectorAll('main button')].find(one => one.innerText === 'Drain this node').focus()")
    page.press("Enter", 13)
    page.wait("document.querySelector('dialog[open]')?.innerText.includes('Drain alpha/a1?')")
    assert not running.get("/mesh/topology").json()["sites"][0]["nodes"][0]["draining"], "it was done without asking"
    page.evaluate("document.querySelector('dialog .strong').focus()")
    page.press("Enter", 13)
    page.wait("document.querySelector('main').innerText.includes('Undrain this node')")
    assert running.post(node, "/mesh/undrain", role="operator").json()["draining"] is False
    page.wait("!document.querySelector('main').innerText.includes('Undrain this node')")
    show(page, "#/requests?outcome=failed", "Outcome")
    page.evaluate("document.querySelector('select[name=outcome]').value = 'answered'")
    show(page, "#/requests", "Outcome")
    page.wait("document.querySelector('select[name=outcome]').value === ''")
    show(page, "#/events?kind=operator", "This node: drain", "This node: undrain")


def simulated(topology: dict, number: int) -> dict:
    """The same mesh with so many sites, some of them ill, one of them hostile."""
    chance = random.Random(7)
    ends = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=5)).strftime("%Y-%m-%dT%H:%M:%SZ")
    sites = [topology["sites"][0]]
    links = []
    for index in range(1, number):
        name = HOSTILE if index == 1 else f"site-{index:03}"
        state = "dead" if index == 1 else chance.choice(["alive"] * 30 + ["suspect", "unreachable"])
        node = {**topology["sites"][0]["nodes"][0], "node": "n1", "state": state, "certificateExpires": ends}
        models = [{**topology["sites"][0]["models"][0], "id": HOSTILE if index == 2 else f"model-{chance.randrange(30)}",
                   "state": chance.choice(["running"] * 5 + ["stopped", "starting", "failed"])} for _ in range(5)]
        sites.append({"site": name, "nodes": [node], "models": list({model["id"]: model for model in models}.values())})
        links.append({"from": "alpha/a1", "to": f"{name}/n1", "state": "down" if state in ("dead", "unreachable") else "up",
                      "rttMilliseconds": 10 ** chance.uniform(-0.5, 2.3), "exchangedSecondsAgo": 1})
    return {**topology, "sites": sites, "links": links}


def processor_seconds(page: Page) -> float:
    return next(one["value"] for one in page.call("Performance.getMetrics")["metrics"] if one["name"] == "TaskDuration")


def test_two_hundred_sites_and_a_hostile_one(running: Mesh, page: Page, pictures: pathlib.Path):
    many = json.dumps(simulated(running.get("/mesh/topology").json(), SITES)).encode()
    page.answer("/mesh/topology", lambda _: ("application/json", many))
    finding = {"level": "fail", "what": f"{HOSTILE}/n1 is dead", "advice": HOSTILE, "site": HOSTILE}
    page.answer("/mesh/health", lambda _: ("application/json", json.dumps({"findings": [finding]}).encode()))
    page.wait("document.querySelector('.troubles').innerText.includes('n1 is dead')", 60)
    page.call("Performance.enable", timeDomain="threadTicks")
    page.wait(f"document.querySelectorAll('.map .spot').length === {SITES}")
    before = processor_seconds(page)
    page.evaluate("location.hash = '#/sites'")
    page.wait(f"document.querySelectorAll('tbody tr').length === {SITES}")
    page.evaluate("location.hash = '#/'")
    page.wait(f"document.querySelectorAll('.map .spot').length === {SITES}")
    spent = processor_seconds(page) - before
    print(f"\n{SITES} sites, two pages drawn: {spent:.2f} s of the processor")
    # Of its own processor time, whatever else the machine does.
    assert spent < 1

    assert f"{HOSTILE}/n1 is dead" in page.text(), "what is wrong comes first, as text"
    assert page.evaluate("document.querySelectorAll('main img, main script').length") == 0
    for name, width, scheme in [("200-sites", 1360, "light"), ("200-sites-dark", 1360, "dark"), ("200-sites-phone", 390, "light")]:
        page.show_as(width, 900, scheme)
        page.wait(f"document.querySelector('.map svg').clientWidth <= {width}")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, "the page itself does not scroll sideways"
        page.picture(pictures / f"{name}.png")


def test_a_killed_node_is_seen_on_the_map(running: Mesh, page: Page, pictures: pathlib.Path):
    beta = running.node("beta")
    page.evaluate("window.began = performance.now()")
    running.kill(beta)
    page.wait("document.querySelector('.map .spot.bad, .map .spot.doubt')?.getAttribute('aria-label').startsWith('beta')", 60)
    print(f"\nseen after {page.evaluate('performance.now() - began') / 1000:.1f} s")
    page.wait("document.querySelector('.troubles')?.innerText.includes('beta')", 60)
    page.wait("document.querySelector('.troubles')?.innerText.includes('solo is available at no site')", 60)
    assert page.evaluate("document.querySelector('h1').innerText") != "Nothing is wrong"
    page.picture(pictures / "killed.png")


def test_a_page_names_the_replicas_that_are_away(browser: Browser, tmp_path: pathlib.Path):
    with Replicas(tmp_path, 2) as site:
        first, second = site.nodes
        second.kill()
        page = Page(browser)
        log_in(page, first, TOKENS["operator"])
        for place in ("usage", "requests", "batches", "users"):
            show(page, f"#/{place}", "since they do not answer: gpu/n2")
        page.close()

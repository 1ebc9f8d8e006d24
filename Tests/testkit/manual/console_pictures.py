"""The manual's pictures of the console and the users' page, for scripts/console-picture.

All that they show comes from running nodes.
"""

import base64
import contextlib
import dataclasses
import json
import pathlib
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator

import httpx

from testkit.certificates import DAY, Authority
from testkit.clients.browser import Browser, Page
from testkit.clients.tables import answering, csv_of, repeating_node
from testkit.clients.visitor import Visitor
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, ROOT, Mesh
from testkit.rigs.lone_node import entry
from testkit.rigs.nodes import TOKENS, serving, tell, write_configuration
from testkit.stand_ins.tcp_relay import Relay

ABSTRACTS = ["We review 40 studies of sleep and memory.", "212 patients were randomly given the drug or a placebo.",
             "We followed 5,000 nurses for ten years.", "", "Two wards were assigned to early or late meals.",
             "A survey of 900 students on sleep and coffee.", "We describe a patient with a rare headache."]
SECONDS = 120
WIDTH_PIXELS = 1200
#: The map grows with the page, and the names of six sites need the room.
MAP_PAGE_WIDTH_PIXELS = 1600


@dataclasses.dataclass(frozen=True)
class Site:
    name: str
    model: str
    #: Users who ask for its model at the first site, each one request after another.
    users: int
    answer_tokens: int = 40
    #: What a relay before its mesh port adds to each round trip.
    delay_seconds: float = 0
    carrier: str | None = None


LOST = Site("riken", "translation", users=0, delay_seconds=0.14)
SITES = [
    Site("argonne", "chat", users=7),
    Site("oakridge", "chat", users=6, delay_seconds=0.005),
    Site("cscs", "reasoning", users=2, answer_tokens=1500, delay_seconds=0.06),
    Site("frontier", "code", users=4, answer_tokens=400, carrier="nersc"),
    Site("nersc", "vision", users=0, delay_seconds=0.025),
    LOST,
]


@contextlib.contextmanager
def traffic(api: str, token: str, users: list[tuple[str, int]]) -> Iterator[None]:
    """Each user asks a model for so many tokens, one request after another."""
    stopped = threading.Event()

    def keep_streaming(model: str, tokens: int) -> None:
        body = {"model": model, "max_tokens": tokens, "stream": True, "messages": [{"role": "user", "content": "Hi."}]}
        with httpx.Client(base_url=api, headers={"Authorization": f"Bearer {token}"}, timeout=SECONDS) as client:
            while not stopped.is_set():
                with client.stream("POST", "/v1/chat/completions", json=body) as answer:
                    any(stopped.is_set() for _ in answer.raise_for_status().iter_raw())

    threads = [threading.Thread(target=keep_streaming, args=user) for user in users]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        for thread in threads:
            thread.join()


def open_console(browser: Browser, api: str, token: str, width_pixels: int) -> Page:
    page = Page(browser)
    page.show_as(width_pixels, 1400)
    page.go(f"{api}/mesh/console")
    page.wait("document.querySelector('input[name=token]') !== null")
    page.evaluate(f"document.querySelector('input[name=token]').value = {json.dumps(token)};"
                  "document.querySelector('form').requestSubmit()")
    page.wait("document.querySelector('#link').innerText === 'live'")
    return page


def await_requests(page: Page, sites: int, total: int) -> None:
    counts = "[...document.querySelectorAll('.sent li > span:last-child')].map(one => Number(one.innerText))"
    page.wait(f"{counts}.length >= {sites} && {counts}.reduce((sum, one) => sum + one, 0) >= {total}", SECONDS)


def bounds(page: Page, selector: str) -> dict[str, float]:
    return page.evaluate(f"document.querySelector({json.dumps(selector)}).getBoundingClientRect().toJSON()")


def save(page: Page, path: pathlib.Path, **clip: float) -> None:
    assert page.errors == [], page.errors
    path.write_bytes(base64.b64decode(page.call("Page.captureScreenshot", clip=clip)["data"]))


def picture_user_page(browser: Browser, folder: pathlib.Path, path: pathlib.Path) -> None:
    with Mesh(ROOT / "topology/demo.json5", folder) as mesh:
        visitor = Visitor(browser, mesh.node("argonne").api, width=1100)
        visitor.show_as(1100, 1800)
        visitor.log_in(mesh.tokens["user"])
        visitor.click("chat-large")
        visitor.click("Create a key")
        visitor.sees("contain your new key")
        save(visitor, path, x=0, y=0, width=1100, height=bounds(visitor, ".steps")["bottom"] + 16, scale=1)
        visitor.close()


def picture_table(browser: Browser, folder: pathlib.Path, path: pathlib.Path) -> None:
    """Pictures a trial and, beside `path`, the result. The stand-in answers by a word of the text."""
    def screen(handler, body: dict) -> None:
        abstract = body["messages"][0]["content"].partition("?")[2]
        answer = "yes" if "random" in abstract else "unclear" if "assigned" in abstract else "no"
        handler.answer(200, answering(json.dumps({"answer": answer})))

    (folder / "papers.csv").write_text(
        csv_of(
            [
                ["id", "year", "abstract"],
                *([f"{index + 1:03}", 2019 + index % 6, ABSTRACTS[index % len(ABSTRACTS)]] for index in range(1200)),
            ]
        )
    )
    with repeating_node(folder, site_name="example-lab", page={"title": "Language models at Example Lab"},
                        quotas=[{"name": "daily", "each": "user", "tokensPerDay": 2_000_000}]) as node:
        node.configure(models=[entry(node.server, "chat-large")])
        node.server.script = screen
        visitor = Visitor(browser, f"{node.api}/#/tables")
        visitor.show_as(WIDTH_PIXELS, 1800)
        visitor.log_in(TOKENS["user"])
        visitor.drop(folder / "papers.csv")
        visitor.type("textarea[name=prompt]", "Is this a randomized trial? {abstract}")
        visitor.choose("kind", "choices")
        visitor.type("input[name=choices]", "yes, no, unclear")
        visitor.click("Try 5 rows")
        visitor.sees("for the answers.")
        save(visitor, path, x=0, y=0, width=WIDTH_PIXELS, height=bounds(visitor, ".question")["bottom"] + 16, scale=1)
        visitor.click("Run ", "button:enabled")
        visitor.click("unclear", ".counts a")
        visitor.sees("Rows where answer is unclear")
        visitor.evaluate("scrollTo(0, 0)")
        save(visitor, path.with_name("table-result.png"), x=0, y=0, width=WIDTH_PIXELS,
             height=bounds(visitor, ".outcome section")["bottom"] + 16, scale=1)
        visitor.close()


def start_backend(stack: contextlib.ExitStack, model: str) -> str:
    port = free_port()
    process = stack.enter_context(subprocess.Popen(
        [PROGRAM, "emulate", "inference", "--port", str(port), "--model", model, "--slots", "8"],
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.kill)
    wait_for(f"the server of {model}", lambda: httpx.get(f"http://127.0.0.1:{port}/v1/models"), SECONDS)
    return f"http://127.0.0.1:{port}/v1"


def start_sites(stack: contextlib.ExitStack, folder: pathlib.Path) -> tuple[str, dict[Site, subprocess.Popen]]:
    """Returns the first site's URL, and the process of each site."""
    authority = Authority("demo", folder / "ca")
    admissions = [authority.admission(site.name) for site in SITES]
    relays = {site.name: stack.enter_context(contextlib.closing(Relay("127.0.0.1"))) for site in SITES}
    addresses = {name: f"127.0.0.1:{relay.port}" for name, relay in relays.items()}
    apis = {site: f"127.0.0.1:{free_port()}" for site in SITES}
    processes = {}
    for site in SITES:
        relay = relays[site.name]
        relay.target_port, relay.delay_seconds = free_port(), site.delay_seconds
        reach = ({"carriers": [addresses[site.carrier]]} if site.carrier else
                 {"advertise": {"mesh": f"https://{addresses[site.name]}"}, "carrier": {"enabled": True}})
        backend = {"kind": "openai", "url": start_backend(stack, site.model), "slots": 8}
        # The console warns of a certificate that is about to expire.
        identity = authority.issue(site.name, "n1", ends_in=20 * DAY)
        path = write_configuration(
            folder, identity, "demo", site.name, "n1", [addresses[SITES[0].name]], loops=1,
            listen={"api": apis[site], "mesh": f"127.0.0.1:{relay.target_port}"},
            models=[{"id": site.model, "backend": backend}], **reach)
        tell(path, admissions)
        processes[site] = stack.enter_context(serving(path))[0]
    return f"http://{apis[SITES[0]]}", processes


def picture_overview(browser: Browser, api: str, path: pathlib.Path) -> None:
    page = open_console(browser, api, TOKENS["viewer"], WIDTH_PIXELS)
    await_requests(page, sites=4, total=150)
    page.wait("document.querySelector('h1').innerText === 'Nothing is wrong'", SECONDS)
    # The picture ends below the map, between two of the requests beside it.
    row_ends = page.evaluate(
        "[...document.querySelectorAll('.latest li')].map(one => one.getBoundingClientRect().bottom)")
    height = min(end for end in row_ends if end > bounds(page, ".legend")["bottom"])
    save(page, path, x=0, y=0, width=WIDTH_PIXELS, height=height, scale=1)
    page.close()


def picture_map(browser: Browser, api: str, path: pathlib.Path) -> None:
    page = open_console(browser, api, TOKENS["viewer"], MAP_PAGE_WIDTH_PIXELS)
    page.wait("document.querySelector('.wire.down') !== null", SECONDS)
    await_requests(page, sites=3, total=150)
    box = bounds(page, ".map")
    save(page, path, **{name: box[name] for name in ("x", "y", "width", "height")}, scale=1)
    page.close()


def picture_console(browser: Browser, folder: pathlib.Path, directory: pathlib.Path) -> None:
    """Pictures the overview of a healthy mesh, and then its map with one site lost."""
    def running_models() -> int:
        answer = httpx.get(f"{api}/mesh/topology", headers={"Authorization": f"Bearer {TOKENS['viewer']}"})
        return sum(model["state"] == "running" for site in answer.json()["sites"] for model in site["models"])

    with contextlib.ExitStack() as stack:
        api, processes = start_sites(stack, folder)
        wait_for("the first site knows all models", lambda: running_models() == len(SITES), SECONDS)
        users = [(site.model, site.answer_tokens) for site in SITES for _ in range(site.users)]
        with traffic(api, TOKENS["user"], users):
            picture_overview(browser, api, directory / "console.png")
        processes[LOST].kill()
        with traffic(api, TOKENS["user"], users):
            picture_map(browser, api, directory / "map.png")


def main(directory: pathlib.Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as name, Browser(pathlib.Path(name, "chromium")) as browser:
        picture_console(browser, pathlib.Path(name), directory)
        pathlib.Path(name, "page").mkdir()
        picture_user_page(browser, pathlib.Path(name, "page"), directory / "page.png")
        pathlib.Path(name, "table").mkdir()
        picture_table(browser, pathlib.Path(name, "table"), directory / "table.png")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))

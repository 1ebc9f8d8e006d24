"""Somebody at the users' page, with a mouse, a keyboard and a clipboard."""

import contextlib
import http.client
import http.server
import json
import os
import pathlib
import subprocess
import sys
import threading
from collections.abc import Iterator

from testkit.clients.browser import Browser, Page
from testkit.processes import wait_for

SECONDS = 60


class Visitor(Page):
    def __init__(self, browser: Browser, address: str, width: int = 1400):
        super().__init__(browser)
        self.clicks = 0
        browser.call("Browser.grantPermissions", permissions=["clipboardReadWrite", "clipboardSanitizedWrite"])
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.show_as(width, 900)
        self.go(address)

    def sees(self, *words: str, within: str = "body") -> None:
        try:
            wait_for(f"the page shows {words}", lambda: all(word in self.text(within) for word in words), SECONDS)
        except Exception as error:
            raise AssertionError(f"{words} not in:\n{self.text(within)}\n{self.errors}") from error

    def place_of(self, text: str, selector: str) -> dict[str, float]:
        """The middle of the first such element with this text, scrolled into view."""
        return self.wait(
            f"""(() => {{
            const element =
                [...document.querySelectorAll({json.dumps(selector)})]
                    .find(one => one.innerText.includes({json.dumps(text)}));
            element?.scrollIntoView({{ block: "center" }});
            const box = element?.getClientRects()[0];
            return box && {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }};
        }})()""",
            SECONDS,
        )

    def click(self, text: str, selector: str = "a, button, summary") -> None:
        place = self.place_of(text, selector)
        for kind in ("mousePressed", "mouseReleased"):
            self.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **place)
        self.clicks += 1

    def type(self, selector: str, text: str) -> None:
        self.wait(
            f"(field => field && (field.focus(), field.select(), true))(document.querySelector({json.dumps(selector)}))"
        )
        self.call("Input.insertText", text=text)

    def choose(self, name: str, value: str) -> None:
        field = f"document.querySelector('select[name={name}]')"
        self.wait(f"{field} !== null")
        self.evaluate(f"{field}.value = '{value}'; {field}.dispatchEvent(new Event('change', {{ bubbles: true }}))")

    def log_in(self, token: str) -> None:
        self.wait("document.querySelector('input[name=token]') !== null")
        self.evaluate("document.querySelector('details')?.setAttribute('open', '')")
        self.type("input[name=token]", token)
        self.press("Enter", 13)

    def open(self, place: str, *words: str) -> None:
        self.evaluate(f"location.hash = {json.dumps(place)}")
        self.sees(*words, within="main")

    def reload(self) -> None:
        self.evaluate("window.isOld = true")
        self.call("Page.reload")
        self.wait("!window.isOld")

    @property
    def token(self) -> str:
        [token] = self.evaluate(
            "Object.entries(sessionStorage).filter(([name]) => name.startsWith('token')).map(([, value]) => value)")
        return token

    def copy(self, step: int) -> str:
        """Clicks the button of a step, and returns what is then in the clipboard."""
        self.evaluate("navigator.clipboard.writeText('')")
        self.click("Cop", f".steps li:nth-child({step}) button")
        return self.wait("navigator.clipboard.readText()")

    def drop(self, *paths: pathlib.Path) -> None:
        place = self.place_of("Drop a file", ".drop")
        for kind in ("dragEnter", "dragOver", "drop"):
            self.call(
                "Input.dispatchDragEvent",
                type=kind,
                data={"items": [], "files": list(map(str, paths)), "dragOperationsMask": 1},
                **place,
            )

    def save(self, button: str, path: pathlib.Path) -> pathlib.Path:
        self.browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(path.parent))
        self.click(button, "button")
        wait_for(f"{path.name} is saved", lambda: path.exists() and path.stat().st_size, SECONDS)
        return path

    def download(self, button: str, path: pathlib.Path) -> str:
        return self.save(button, path).read_text()


def paste(lines: str, folder: pathlib.Path) -> str:
    """Runs lines in a terminal whose Python has OpenAI's package, and returns what they print."""
    environment = {**os.environ, "PATH": f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"}
    ended = subprocess.run(
        ["sh", "-ec", lines], cwd=folder, env=environment, capture_output=True, text=True, timeout=SECONDS
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@contextlib.contextmanager
def below_prefix(target: str) -> Iterator[str]:
    """A proxy that serves a node below `/ai` and rewrites nothing but the path. Yields its address."""

    class Proxy(http.server.BaseHTTPRequestHandler):
        def log_message(self, *_):
            pass

        def forward(self):
            if not self.path.startswith("/ai/"):
                return self.send_error(404)
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with (
                contextlib.suppress(OSError),
                contextlib.closing(http.client.HTTPConnection(target.removeprefix("http://"))) as node,
            ):
                node.request(self.command, self.path.removeprefix("/ai"), body or None, dict(self.headers))
                answer = node.getresponse()
                self.send_response_only(answer.status)
                for name, value in answer.getheaders():
                    if name.lower() not in ("transfer-encoding", "connection"):
                        self.send_header(name, value)
                self.end_headers()
                while piece := answer.read1():
                    self.wfile.write(piece)

        do_GET = do_POST = do_DELETE = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}/ai"
        finally:
            proxy.shutdown()

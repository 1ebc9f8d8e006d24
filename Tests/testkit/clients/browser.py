"""A browser without a window, driven by its DevTools protocol."""

import base64
import json
import os
import pathlib
import shutil
import signal
import subprocess
from collections.abc import Callable
from typing import Any

import websocket

from testkit.processes import descendants, wait_for, wait_until_gone

PROGRAM = shutil.which("chromium") or shutil.which("chromium-browser")
START_SECONDS = 30
CALL_SECONDS = 30


class Browser:
    """Chromium with a folder of its own. Use as a context manager: the end checks that no process is left."""

    def __init__(self, folder: pathlib.Path, prefix: list[str] | None = None):
        """`prefix` stands before its command line."""
        folder.mkdir(parents=True, exist_ok=True)
        self.process = subprocess.Popen(
            [*(prefix or []), PROGRAM,
             "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
             "--disable-extensions", "--disable-background-networking", "--disable-component-update", "--disable-sync",
             # Even a headless window would load these two pages of its address bar, which takes seconds.
             "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
             "--remote-debugging-port=0", f"--user-data-dir={folder}", "about:blank"],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
        try:
            port, path = wait_for("the browser listens", lambda: self._place(folder), START_SECONDS)
            self.socket = websocket.create_connection(
                f"ws://127.0.0.1:{port}{path}", timeout=CALL_SECONDS, suppress_origin=True, enable_multithread=False)
        except BaseException:
            self._end()
            raise
        self.pages: dict[str, "Page"] = {}
        self._answers: dict[int, dict] = {}
        self._last = 0

    @staticmethod
    def _place(folder: pathlib.Path) -> tuple[str, str] | None:
        lines = (folder / "DevToolsActivePort").read_text().split("\n")
        return (lines[0], lines[1]) if len(lines) == 2 else None

    def __enter__(self) -> "Browser":
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()
        self._end()

    def _end(self) -> None:
        seen = descendants(self.process.pid) | {self.process.pid}
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        wait_until_gone(seen, 10)

    def send(self, method: str, session: str | None = None, **parameters: object) -> int:
        self._last += 1
        self.socket.send(json.dumps({"id": self._last, "method": method, "params": parameters}
                                    | ({"sessionId": session} if session else {})))
        return self._last

    def call(self, method: str, session: str | None = None, **parameters: object) -> dict:
        """Sends a command and waits for its answer; what happens meanwhile reaches the pages."""
        number = self.send(method, session, **parameters)
        while number not in self._answers:
            message = json.loads(self.socket.recv())
            if "id" in message:
                self._answers[message["id"]] = message
            elif page := self.pages.get(message.get("sessionId", "")):
                page.take(message["method"], message["params"])
        answer = self._answers.pop(number)
        self._answers = {}
        assert "error" not in answer, f"{method}: {answer['error']}"
        return answer["result"]


class Page:
    """One tab. `errors` has what its console shows in red."""

    def __init__(self, browser: Browser):
        self.browser = browser
        self.errors: list[str] = []
        self._made: dict[str, Callable[[str], tuple[str, bytes]]] = {}
        self.target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=self.target, flatten=True)["sessionId"]
        browser.pages[self.session] = self
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")

    def close(self) -> None:
        self.browser.call("Target.closeTarget", targetId=self.target)
        del self.browser.pages[self.session]

    def call(self, method: str, **parameters: object) -> dict:
        return self.browser.call(method, self.session, **parameters)

    def take(self, method: str, event: dict) -> None:
        """What the browser tells of this tab."""
        if method == "Runtime.exceptionThrown":
            details = event["exceptionDetails"]
            self.errors.append(details.get("exception", {}).get("description") or details["text"])
        elif method == "Runtime.consoleAPICalled" and event["type"] == "error":
            self.errors.append(" ".join(str(one.get("value", one.get("description"))) for one in event["args"]))
        elif method == "Log.entryAdded" and event["entry"]["level"] == "error":
            self.errors.append(f"{event['entry']['text']} {event['entry'].get('url', '')}")
        elif method == "Fetch.requestPaused":
            self._answer(event["requestId"], event["request"]["url"])

    def answer(self, part: str, make: Callable[[str], tuple[str, bytes]]) -> None:
        """Has requests whose URL holds `part` answered by `make`, with a content type and a body, and not by the node."""
        self._made[part] = make
        self.call("Fetch.enable", patterns=[{"urlPattern": f"*{one}*"} for one in self._made])

    def _answer(self, request: str, url: str) -> None:
        kind, body = next(make for part, make in self._made.items() if part in url)(url)
        self.browser.send(
            "Fetch.fulfillRequest", self.session, requestId=request, responseCode=200,
            responseHeaders=[{"name": "Content-Type", "value": kind}], body=base64.b64encode(body).decode())

    def go(self, url: str) -> None:
        self.call("Page.navigate", url=url)

    def evaluate(self, expression: str) -> Any:
        """The value of some JavaScript; a promise's, once it is kept."""
        answer = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, f"{expression}: {answer['exceptionDetails']}"
        return answer["result"].get("value")

    def wait(self, expression: str, seconds: float = 20) -> Any:
        """The value of some JavaScript once it is true."""
        return wait_for(expression, lambda: self.evaluate(expression), seconds)

    def text(self, selector: str = "main") -> str:
        return self.evaluate(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''")

    def press(self, key: str, code: int) -> None:
        """One key, as from a keyboard; `code` is its virtual key code."""
        for kind in ("rawKeyDown", "char", "keyUp") if len(key) == 1 or key == "Enter" else ("rawKeyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code,
                      **({"text": "\r"} if key == "Enter" and kind != "keyUp" else {}))

    def show_as(self, width: int, height: int, scheme: str = "light") -> None:
        """As on a screen of that size, by somebody who likes it `light` or `dark`."""
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def picture(self, path: pathlib.Path) -> None:
        """The whole page as a PNG file."""
        path.parent.mkdir(parents=True, exist_ok=True)
        data = self.call("Page.captureScreenshot", captureBeyondViewport=True)["data"]
        path.write_bytes(base64.b64decode(data))

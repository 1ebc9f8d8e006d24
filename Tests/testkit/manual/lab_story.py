"""A lab's first months, as docs/serve/lab.md tells them. Tests/Servers has them with a real server."""

import json
import pathlib
import ssl
import sys
from base64 import b64encode
from collections.abc import Callable

from testkit.clients.browser import Browser
from testkit.clients.visitor import Visitor
from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS, URL, Lab


def trusting(root: pathlib.Path, lab: Lab) -> list[str]:
    """The prefix for a Chromium at the laptop whose user has installed a root."""
    policies = lab.folder / "chromium-settings/policies/managed"
    policies.mkdir(parents=True)
    der = ssl.PEM_cert_to_DER_cert(root.read_text())
    (policies / "roots.json").write_text(json.dumps({"CACertificates": [b64encode(der).decode()]}))
    return lab.laptop.prefix(**{"/etc/chromium": str(policies.parents[1])})


def download_root(lab: Lab, link: str) -> pathlib.Path:
    """A first visit: the browser warns, its user goes on, and takes the certificate from the page."""
    with lab.laptop.host.entered(), Browser(lab.folder / "first-visit", lab.laptop.prefix()) as browser:
        page = Visitor(browser, link)
        page.sees("ERR_CERT_AUTHORITY_INVALID")
        page.call("Security.setIgnoreCertificateErrors", ignore=True)
        page.call("Page.reload")
        browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(lab.laptop.home))
        page.click("Does your browser warn")
        page.click("Download this node's certificate")
        return wait_for("the download", lambda: next(lab.laptop.home.glob("meshnode-*.pem")), SECONDS)


def chat_and_copy_script(lab: Lab, link: str, root: pathlib.Path, model: str) -> str:
    """Returns the shell's lines that run the Python script of the page."""
    with lab.laptop.host.entered(), Browser(lab.folder / "second-visit", trusting(root, lab)) as browser:
        page = Visitor(browser, link)
        page.click("Log in")
        page.sees("alice", model)
        page.close()
        # A new tab needs no link.
        page = Visitor(browser, URL)
        page.click(model)
        page.click("Chat with it")
        page.type("textarea", "Name a colour.")
        page.click("Send")
        page.sees("Ran at gpu1. First token after")
        page.click("About this model")
        page.click("Create a key")
        page.sees("contain your new key")
        (lab.laptop.home / "ask.py").write_text(page.copy(1))
        assert page.errors == []
        return page.copy(3).replace("python3", sys.executable)


def tell(lab: Lab, model: str, add_model: Callable[[str], None]) -> None:
    workstation, laptop = lab.workstation, lab.laptop
    assert f"the page is at {URL}" in workstation.start("share")
    link = workstation.run("users", "add", "alice")

    # The first visit has not used the link up, although it ran the page.
    script = chat_and_copy_script(lab, link, download_root(lab, link), model)

    def await_script() -> None:
        def answer() -> str:
            result = laptop.execute("sh", "-ec", script)
            assert result.returncode == 0, result.stderr[-500:]
            return result.stdout.strip()

        wait_for("the script's answer", answer, 2 * SECONDS)

    await_script()

    bob = workstation.run("users", "add", "bob", "--key")
    add_model("newer")
    lab.await_answer(bob, "newer")

    workstation.run("users", "remove", "bob")
    assert lab.ask("/v1/models", bob).status_code == 401
    await_script()

    lab.move_workstation()
    await_script()
    workstation.stop()
    workstation.start("share")
    await_script()

    lab.start_facility()
    workstation.run("federation", "join", "-", stdin=lab.invitation())
    await_script()
    workstation.stop()
    workstation.start("share")
    await_script()
    carol = workstation.run("users", "add", "carol", "--key")
    assert lab.await_answer(carol, "big").headers["x-mesh-site"] == "hpc"
    assert lab.await_answer(carol, model).headers["x-mesh-site"] == "physics"

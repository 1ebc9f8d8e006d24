"""From a node's bare address to an answer in a terminal: in Chromium, through LemonLDAP::NG's own forms."""

import contextlib
import pathlib
from collections.abc import Iterator

import httpx
import pytest
from lemonldap import LemonLDAP
from providers import NODE

from testkit.certificates import Authority
from testkit.clients.browser import Browser
from testkit.clients.visitor import SECONDS, Visitor, below_prefix, paste
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.nodes import serving, write_configuration


@pytest.fixture(params=["at the root", "below a prefix"])
def service(request: pytest.FixtureRequest, tmp_path: pathlib.Path) -> Iterator[tuple[str, pathlib.Path]]:
    """The address that users know, and the node's log."""
    listen = {kind: f"127.0.0.1:{free_port()}" for kind in ("api", "mesh", "admin")}
    address, settings = f"http://{listen['api']}", {}
    with contextlib.ExitStack() as stack:
        if request.param == "below a prefix":
            address = stack.enter_context(below_prefix(address))
            settings = {"redirectURL": f"{address}/login/callback"}
        provider = stack.enter_context(
            LemonLDAP(tmp_path / "provider", node_redirect_uris=[f"{address}/login/callback?issuer=lab"])
        )
        stub = stack.enter_context(contextlib.closing(Stub()))
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        physics = {"groups": [f"{provider.issuer}#physics"]}
        issuer = {
            "name": "lab",
            "title": "The laboratory",
            "issuer": provider.issuer,
            "domains": [provider.domain],
            "clientId": NODE.id,
            "secretEnvironment": "CLIENT_SECRET",
            "usernameClaim": "preferred_username",
            "separator": ",",
            "loginPage": True,
            **settings,
        }
        path = write_configuration(
            tmp_path,
            Authority("tests", tmp_path / "ca").issue("other", "o1"),
            "tests",
            listen=listen,
            authentication={"issuers": [issuer]},
            access={"roles": {"operator": physics}},
            log={"level": "debug"},
            models=[{"id": "physics-chat", "backend": backend, "access": physics}],
            page={"contact": "help@laboratory.example"},
        )
        _, log = stack.enter_context(serving(path, {"CLIENT_SECRET": NODE.secret}))
        wait_for("the node is ready", lambda: httpx.get(f"{address}/readyz").is_success, SECONDS)
        yield address, log


def log_in(visitor: Visitor, user: str) -> None:
    """Only the first click counts: the provider's own forms differ from one provider to the next."""
    visitor.click("Log in with The laboratory")
    visitor.type("input[name=user]", user)
    visitor.type("input[name=password]", user)
    visitor.press("Enter", 13)
    consent = "document.querySelector('input[name=confirm]')"
    visitor.wait(f"document.readyState === 'complete' && {consent} !== null", SECONDS)
    # The provider's script, which is not served here, does the same for its button. A negative value declines.
    visitor.evaluate(f"{consent}.value = {consent}.value.replace('-', ''); {consent}.form.submit()")
    visitor.sees(f"{user}@laboratory.example", "Log out")
    visitor.errors.clear()


def test_five_clicks_from_the_address_to_an_answer(service: tuple[str, pathlib.Path], tmp_path: pathlib.Path):
    address, log = service
    with Browser(tmp_path / "chromium") as browser:
        visitor = Visitor(browser, f"{address}/")
        log_in(visitor, "alice")
        assert visitor.evaluate("location.href") == f"{address}/#/"
        visitor.click("physics-chat")
        visitor.click("Create a key")
        visitor.sees("contain your new key")
        (tmp_path / "ask.py").write_text(visitor.copy(1))
        lines = visitor.copy(3)
        assert paste(lines, tmp_path) == "from the stub\n"
        assert visitor.clicks == 5

        visitor.click("Chat with it")
        visitor.click("Send")
        visitor.sees("é4", "Ran at other")
        # Alice is an operator, but her page is not.
        whoami = httpx.get(f"{address}/v1/whoami", headers={"Authorization": f"Bearer {visitor.token}"})
        assert whoami.json()["role"] == "user"
        assert visitor.errors == []
        cookies = {one["name"]: one["value"] for one in browser.call("Storage.getCookies")["cookies"]}
        assert (
            "meshnode_page_login" in cookies and httpx.get(f"{address}/v1/models", cookies=cookies).status_code == 401
        )
        for secret in (visitor.token, lines.split("'")[1], cookies["meshnode_page_login"]):
            assert secret not in log.read_text()


def test_a_user_without_models_is_told_whom_to_ask(service: tuple[str, pathlib.Path], tmp_path: pathlib.Path):
    with Browser(tmp_path / "chromium") as browser:
        visitor = Visitor(browser, f"{service[0]}/#/keys")
        log_in(visitor, "bob")
        visitor.sees("You have no keys")
        visitor.click("Models")
        visitor.sees("no model is open to your account", "help@laboratory.example")
        assert "physics-chat" not in visitor.text("body")

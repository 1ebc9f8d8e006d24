"""The chat of the users' page, the end of a login, and what the page says of data."""

import contextlib
import json

import pytest

from clients.test_user_page import browser, picture_path, visiting  # noqa: F401
from testkit.clients.browser import PROGRAM
from testkit.clients.tables import repeating_node
from testkit.clients.visitor import Visitor
from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs.job_sites import Sites
from testkit.rigs.lone_node import SECONDS, entry
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import Clock

pytestmark = pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")


@pytest.fixture
def node(tmp_path):
    clock = Clock(tmp_path)
    with repeating_node(
        tmp_path,
        environment=clock.environment,
        data={"classes": {"phi": {"paths": ["onSite"]}}},
        quotas=[{"name": "daily", "each": "user", "tokensPerDay": 100_000}],
        page={"recommendedModel": "second"},
        projects={"climate": {"users": ["user"], "default": True}, "fusion": {"users": ["user"]}},
    ) as node:
        node.clock = clock
        cloud = entry(node.server, "second", description="Good for <b>proofs</b>.")
        cloud["backend"]["path"] = "globusCloud"
        node.configure(models=[entry(node.server, dataClasses=["phi"]), cloud])
        yield node


@pytest.fixture
def user(browser, node):  # noqa: F811
    with visiting(browser, node) as user:
        user.log_in(TOKENS["user"])
        user.sees("Your data goes to")
        user.open("#/chat/m", "Send")
        yield user


def say(user, text):
    turns = user.evaluate("document.querySelectorAll('.talk article').length")
    user.type("textarea", text)
    user.press("Enter", 13)
    user.wait(f"document.querySelectorAll('.talk[aria-busy=false] article').length > {turns}")


def sent(node):
    return [message["content"] for message in node.server.generated[-1]["messages"]]


def test_markdown(user, tmp_path):
    hostile = "<img src=/readyz> [a](javascript:x) ![b](/readyz) a*b*c snake_case_name 2 * 3 * 4 \\(x\\)"
    say(
        user,
        f"# Steps\n1. **Mix** it\n   - *gently*, with `a<b`\n\n2. Wait\n\n| Dose | Unit |\n|---|--:|\n| 5 | mg |\n\n"
        f"```python\nif a < b:\n    print('**')\n```\n> {hostile}",
    )

    def texts(selector):
        return user.evaluate(f"[...document.querySelectorAll('.said {selector}')].map(one => one.textContent)")

    assert (texts("strong"), texts("ol ul em"), len(texts("ol > li"))) == (["Steps", "Mix"], ["gently"], 2)
    assert (texts("th"), texts("td")) == (["Dose", "Unit"], ["5", "mg"])
    assert (texts("code"), texts("blockquote")) == (["a<b", "if a < b:\n    print('**')"], [hostile])
    assert texts("blockquote p *") == []
    user.picture(picture_path(tmp_path, "user-chat.png"))
    for button, start in ((".said button", "if a < b"), (".talk .buttons button", "# Steps")):
        user.click("Copy", button)
        user.wait(f"navigator.clipboard.readText().then(text => text.startsWith({json.dumps(start)}))")


def test_no_dead_ends(user, node):
    say(user, "cut in the middle")
    assert "max_tokens" not in node.server.generated[-1]
    user.click("Continue", ".talk button")
    wait_for("it goes on", lambda: sent(node)[:2] == ["cut in the middle"] * 2, SECONDS)
    user.sees("Continue exactly", within=".talk article:last-child .said")

    say(user, "refuse this")
    user.sees("maximum context length", "Start a new chat", within=".talk")
    colour = "getComputedStyle(document.querySelector('.talk .{}')).color"
    assert user.evaluate(colour.format("problem")) != user.evaluate(colour.format("ran"))
    user.open("#/chat/second", "Globus")
    user.open("#/chat/m", "cut in the middle")
    user.click("New chat")
    say(user, "<think>Only thoughts")
    assert "Only thoughts" not in user.text(".said") and not user.evaluate(
        "document.querySelector('.talk details').open"
    )
    say(user, "Hello.")
    assert sent(node) == ["Hello."]


def test_a_small_quota_allows_a_chat(user, node):
    node.configure(quotas=[{"name": "small", "each": "user", "tokensPerDay": 1000}])
    for text in ("Hi", "Hi again"):
        say(user, text)
        assert sent(node)[-1] == text


def test_a_login_warns_and_its_end_keeps_the_work(user, node):
    say(user, "A secret.")
    user.type("textarea", "A draft.")
    user.click("About this model")
    user.click("Create a key")
    user.sees("It expires in 30 days")
    user.wait("document.activeElement.className === 'new-key'")
    node.restart()
    user.open("#/keys", "Your login has ended")
    user.log_in(TOKENS["user"])
    user.sees("Log out")
    user.open("#/model/m", "mk_other_")
    user.open("#/chat/m", "A secret.")

    node.clock.set(3300)
    user.call("Page.reload")
    user.sees("Your login ends in 5 min")
    assert user.wait("document.querySelector('textarea')?.value") == "A draft."
    user.click("Log in again")
    user.log_in(TOKENS["viewer"])
    user.sees("viewer", within="header")
    assert user.wait("document.querySelector('textarea')?.placeholder").startswith("Explain")
    assert user.evaluate("document.querySelector('textarea').value") == ""
    assert "A draft" not in user.evaluate("JSON.stringify(sessionStorage)")


@pytest.mark.parametrize("end", ["logout", "expiry"])
def test_a_conversation_survives_a_reload_and_ends_with_the_login(user, node, end):
    say(user, "A secret.")
    user.reload()
    user.sees("A secret.", "Ran at other", within=".talk")
    say(user, "Go on.")
    assert sent(node) == ["A secret.", "A secret.", "Go on."]
    if end == "logout":
        user.click("Log out")
    else:
        node.clock.set(3601)
        user.reload()
    user.sees("Access token or API key")
    assert "A secret" not in user.evaluate("JSON.stringify([sessionStorage, localStorage])")
    user.log_in(TOKENS["user"])
    user.sees("Send")
    assert user.text(".talk") == ""


def test_a_second_tab_shares_the_login_and_its_end(user, node, browser):  # noqa: F811
    with contextlib.closing(Visitor(browser, node.api)) as second:
        second.sees("Your data goes to")
        second.click("Log out")
        wait_for("the first tab forgets its token", lambda: user.evaluate("sessionStorage.length === 0"), SECONDS)


def test_a_login_by_a_key(user, node):
    key = node.client.post("/v1/keys", json={"name": f" {'ж' * 64} "}).json()
    assert key["name"] == "ж" * 64 and node.client.post("/v1/keys", json={"name": "  "}).status_code == 400
    user.click("Log out")
    user.log_in(key["key"].replace("other", "elsewhere"))
    user.sees("elsewhere", within=".problem")
    user.log_in(key["key"])
    user.open("#/model/m", "Put your API key in place of")
    assert "Create a key" not in user.text()


def test_the_list_describes_recommends_and_names_the_cloud(user):
    user.open("#/", "Recommended")
    user.sees("second", "Recommended", "Good for <b>proofs</b>.", "other (through Globus's cloud)", within="tbody tr")
    assert "Globus" not in user.text("tbody tr:nth-child(2)")
    user.open("#/model/second", "Pass through Globus's cloud service")


def test_a_label_and_a_project_hold_for_chat_and_snippets(user, node):
    user.choose("project", "fusion")
    user.choose("dataClass", "phi")
    user.click("About this model")
    user.sees('"Mesh-Data-Class": "phi", "OpenAI-Project": "fusion"', within=".steps")
    user.click("Chat with it")
    say(user, "Hello.")
    wait_for("its usage", lambda: "fusion" in json.dumps(node.read("/mesh/usage?by=project")), SECONDS)
    user.open("#/chat/second", "No site takes data labelled phi")
    say(user, "Not for the cloud.")
    user.sees("phi", within=".talk .problem")
    assert sent(node) == ["Hello."]
    setup = node.client.get("/page/setup?model=m&dataClass=phi&project=fusion").json()
    assert all(
        "Mesh-Data-Class" in json.dumps(client) and "fusion" in json.dumps(client) for client in setup["clients"]
    )


def test_an_operator_finds_a_refusal_by_its_id(node, browser):  # noqa: F811
    request = node.chat(TOKENS["user"], "mistyped").headers["x-request-id"]
    assert "mistyped" in node.run("why", request)
    with contextlib.closing(Visitor(browser, f"{node.api}/mesh/console#/requests?user=user")) as console:
        console.log_in(TOKENS["viewer"])
        console.sees("Rejected before routing", "mistyped")
        console.type("input[name=id]", request)
        console.press("Enter", 13)
        console.sees("Rejected request", "mistyped")
        console.open("#/site/other", "Nodes")
        console.wait("document.querySelector('.action').offsetParent === null")
    assert node.client.get("/mesh/failures").status_code == 403


def test_another_site_shows_a_description_and_a_drain(tmp_path):
    with contextlib.closing(StandIn()) as server, Sites(tmp_path, []) as sites:

        def listed():
            [model] = sites.entry.client.get("/v1/models").json()["data"]
            return model["state"], model["sites"][0]["state"], model["description"]

        sites.gpu.reload(models=[entry(server, description="For prose.")])
        wait_for("it runs", lambda: listed() == ("running", "running", "For prose."), SECONDS)
        sites.gpu.command("drain")
        wait_for("maintenance", lambda: listed()[:2] == ("maintenance", "maintenance"), SECONDS)

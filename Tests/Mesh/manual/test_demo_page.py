"""`meshnode demo` says that its answers are simulated, wherever they appear."""

import re
import shutil
import subprocess

import openai
import pytest
from clients.test_user_page import browser, picture_path  # noqa: F401

from testkit.clients.browser import PROGRAM as CHROMIUM
from testkit.clients.visitor import SECONDS, Visitor
from testkit.processes import descendants, wait_for, wait_until_gone
from testkit.rigs.harness import PROGRAM

pytestmark = pytest.mark.skipif(CHROMIUM is None, reason="there is no chromium")


@pytest.fixture(scope="module")
def printed(tmp_path_factory):
    """What a running demo has printed."""
    folder = tmp_path_factory.mktemp("demo")
    # Outside the checkout the program finds no real model.
    program = shutil.copy(PROGRAM, folder)
    output = folder / "demo.log"
    with output.open("w") as log:
        demo = subprocess.Popen([program, "demo"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        wait_for("the steps are printed", lambda: "Ctrl-C" in output.read_text(), SECONDS)
        yield output.read_text()
    finally:
        children = descendants(demo.pid)
        demo.terminate()
        demo.wait(SECONDS)
        wait_until_gone(children, SECONDS)


def address_and_token(printed):
    return re.search(r"Open (\S+) .* (\S+)\n", printed).groups()


@pytest.fixture
def user(browser, printed):  # noqa: F811
    address, token = address_and_token(printed)
    user = Visitor(browser, address)
    user.log_in(token)
    user.sees("Capabilities")
    yield user
    assert user.errors == []
    user.close()


def test_the_terminal_and_the_text_of_an_answer(printed):
    assert "All models are simulated" in printed
    address, token = address_and_token(printed)
    with openai.OpenAI(base_url=f"{address}v1", api_key=token) as client:
        answer = client.responses.create(model="chat-small", input="Hello.", max_output_tokens=16)
    words = answer.output_text.split()
    assert (words[0], len(words), answer.usage.output_tokens) == ("[simulated]", 16, 16)


def test_a_chat_also_after_a_reload(user, tmp_path):
    user.open("#/chat/chat-large", "Send")
    user.click("Send", "button")
    user.sees("This answer is simulated", "tokens/s", within=".talk article")
    user.picture(picture_path(tmp_path, "demo-chat.png"))
    user.reload()
    user.sees("This answer is simulated", within=".talk article")


@pytest.mark.parametrize("model", ["chat-small", "chat-large"])
def test_the_trial_and_the_results_of_a_table_with_choices(user, tmp_path, model):
    user.open("#/tables", "Open an example")
    user.click("Open an example")
    user.choose("kind", "choices")
    user.type("input[name=choices]", "yes, no")
    user.choose("model", model)
    user.wait(f"document.querySelector('option[value={model}]').defaultSelected")
    user.click("Try 3 rows")
    user.sees("These answers are simulated", "Night shifts", within=".trial")
    answers = user.evaluate("[...document.querySelectorAll('.answers td:last-child')].map(cell => cell.innerText)")
    assert len(answers) == 3
    assert set(answers) <= {"yes", "no"}
    user.picture(picture_path(tmp_path, "demo-trial.png"))
    user.click("Run all 3", "button:enabled")
    user.sees("3 of 3 rows got an answer", f"These answers are simulated. {model} is")
    user.sees("3 rows got a simulated answer", within=".methods")
    user.picture(picture_path(tmp_path, "demo-results.png"))

"""Requests go where they are answered soonest, by waiting prompts and caches. `scripts/bench caches` has the gain."""

import concurrent.futures

import pytest

from testkit.clients.browser import Browser
from testkit.clients.tables import await_end, create, csv_of
from testkit.clients.visitor import Visitor
from testkit.inference.caching_server import COMPLETIONS
from testkit.inference.engine_costs import Costs
from testkit.processes import wait_for
from testkit.rigs.caching_sites import CachingSites, text
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.nodes import TOKENS
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, RESPONSES
from testkit.rigs.pooled_sites import USER_TOKENS

#: Longer than 16 KB.
INSTRUCTIONS = text("instructions", 5000)
OTHER_USER = {"Authorization": f"Bearer {USER_TOKENS[0]}"}


@pytest.fixture
def sites(tmp_path):
    with CachingSites(tmp_path, {"a": 1, "b": 1}) as sites:
        yield sites


def turn(path, task, number):
    parts = [text(task, 5000), *["Done.", "Go on."] * number]
    messages = [{"role": ("user", "assistant")[index % 2], "content": part} for index, part in enumerate(parts)]
    return {"model": "m"} | {
        CHAT: {"messages": [{"role": "system", "content": INSTRUCTIONS}, *messages], "max_tokens": 1},
        MESSAGES: {"messages": messages, "system": INSTRUCTIONS, "max_tokens": 1},
        RESPONSES: {"input": messages, "instructions": INSTRUCTIONS, "max_output_tokens": 1},
        COMPLETIONS: {"prompt": INSTRUCTIONS + "".join(parts), "max_tokens": 1},
    }[path]


def place(answer):
    answer.raise_for_status()
    return answer.headers["x-mesh-site"], answer.headers["x-mesh-route"].split(";")[0].removeprefix("reason=")


def waits(sites, answer):
    return {each["site"]: each["wait"] for each in sites.receipt(answer.headers["x-request-id"])["candidates"]}


def test_a_request_leaves_free_slots_only_while_prompts_wait(sites):
    assert {place(sites.home.ask(text(f"quiet {number}", 1000))) for number in range(5)} == {("a", "home")}
    with sites.busy("a"):
        answer = sites.home.ask()
        assert place(answer) == ("b", "spill")
        assert waits(sites, answer)["a"]["promptsSeconds"] > waits(sites, answer)["b"]["promptsSeconds"] == 0
        assert "OTHER PROMPTS" in sites.home.command("route", "m", "--explain").stdout
    assert place(sites.home.ask("Again.")) == ("a", "home")
    assert "OTHER PROMPTS" in sites.home.command("receipts", answer.headers["x-request-id"]).stdout
    assert sites.home.command("receipts", answer.headers["x-request-id"], "--replay").returncode == 0


def test_the_policy_home_keeps_a_request_at_a_busy_site(tmp_path):
    with CachingSites(tmp_path, {"a": 1, "b": 1}, routing={"policy": "home"}) as sites:
        with sites.busy("a", prompts=[text("long", 20_000)]):
            assert place(sites.home.ask()) == ("a", "home")


@pytest.mark.parametrize("stream", [False, True])
def test_a_response_reports_the_prompts_of_other_nodes(tmp_path, stream):
    document = text("document", 150_000)
    with CachingSites(tmp_path, {"a": 1, "b": 2}) as sites, sites.busy("b", entry=1):
        sites.home.ask(document, "m@b", stream=stream).raise_for_status()
        # The busy server may be the one that has the document.
        assert waits(sites, sites.home.ask(document, "m@b"))["b"]["promptsSeconds"] > 0


@pytest.mark.parametrize("path", [*DIALECTS, COMPLETIONS])
def test_agents_with_the_same_instructions_each_return_to_their_cache(sites, path):
    for site in "ab":
        sites.home.client.post(path, json=turn(path, site, 0) | {"model": f"m@{site}"}).raise_for_status()
    read = sites.read_tokens
    for number in range(1, 4):
        places = [place(sites.home.client.post(path, json=turn(path, site, number))) for site in "ab"]
        assert places == [("a", "home"), ("b", "affinity")]
    assert sites.read_tokens - read < 1000


def test_another_users_text_changes_nothing(sites):
    secret = text("secret", 4000)
    sites.home.ask(secret, "m@b", prompt_cache_key="k").raise_for_status()
    for fields in ({"headers": OTHER_USER}, {"cache_salt": "own"}):
        guess = sites.home.ask(secret, prompt_cache_key="k", **fields)
        assert place(guess) == ("a", "home")
        assert [wait["cachedTokens"] for wait in waits(sites, guess).values()] == [0, 0]
    assert place(sites.home.ask(secret)) == ("b", "affinity")


def test_requests_with_one_key_stay_together_whatever_their_text(sites):
    sites.home.ask(text(0, 16_000), "m@b", prompt_cache_key="k").raise_for_status()
    assert place(sites.home.ask(text(1, 16_000), prompt_cache_key="k")) == ("b", "affinity")
    assert place(sites.home.ask(text(2, 4000), prompt_cache_key="other")) == ("a", "home")


@pytest.mark.parametrize("cache_tokens", [0, 100_000])
def test_the_servers_counts_correct_the_expectation(tmp_path, cache_tokens):
    with CachingSites(tmp_path, {"a": 1, "b": 1}, Costs(cache_tokens=cache_tokens).faster(10)) as sites:
        answers = [sites.home.ask(text(0, 2000), "m@b", stream=True) for _ in range(20)]
        assert waits(sites, answers[1])["b"]["cachedTokens"] >= 2000
        assert waits(sites, answers[-1])["b"]["cachedTokens"] == pytest.approx(min(cache_tokens, 2000), abs=200)
        [history] = sites.home.read("/mesh/route?model=m")["history"]
        assert history["totals"]["cachedTokens"] == sites.servers["b"][0].cached_tokens
        metrics = sites.home.client.get("/metrics", headers=OPERATOR).text
        assert 'meshnode_estimated_streams_total{model="m",site="b",peer="b/n1"} 20' in metrics
        assert history["totals"]["realWaitSeconds"] > 0 and history["totals"]["expectedWaitSeconds"] > 0


def test_the_console_shows_estimates_and_outcomes(sites, tmp_path_factory):
    answers = [sites.home.ask(text(0, 2048), stream=True) for _ in range(2)]
    with Browser(tmp_path_factory.mktemp("chromium")) as browser:
        page = Visitor(browser, f"{sites.home.api}/mesh/console#/model/m")
        page.log_in(TOKENS["operator"])
        page.sees("Caches and waits", "4,096", "50 %")
        page.evaluate(f"location.hash = '#/request/{answers[1].headers['x-request-id']}'")
        page.sees("tokens cached", "for its own prompt")
        assert page.errors == []


def running(node):
    lines = node.client.get("/metrics", headers=OPERATOR).text.splitlines()
    return sorted(float(line.split()[-1]) for line in lines if line.startswith("meshnode_pool_server_running{"))


def test_a_request_waits_for_the_full_server_that_has_its_prompt(tmp_path):
    document = text("document", 20_000)
    with CachingSites(tmp_path, {"a": 2}, slots=1) as sites, concurrent.futures.ThreadPoolExecutor() as threads:
        sites.home.ask(document).raise_for_status()
        with sites.busy("a", prompts=[document]):
            answer = threads.submit(sites.home.ask, document + "Why?")
            wait_for("it waits", lambda: "1 for their cache" in sites.home.command("status").stdout, SECONDS)
            assert running(sites.home) == [0, 1]
        assert answer.result().json()["usage"]["prompt_tokens_details"]["cached_tokens"] > 19_000
        assert running(sites.home) == [0, 0]


def test_it_takes_another_server_if_that_one_stays_full(tmp_path):
    document = text("document", 2000)
    with CachingSites(tmp_path, {"a": 2}, slots=1) as sites:
        sites.home.ask(document).raise_for_status()
        with sites.busy("a", prompts=[document]):
            assert sites.home.ask(document + "Why?").json()["usage"]["prompt_tokens_details"]["cached_tokens"] == 0
            assert running(sites.home) == [0, 1]


def test_a_tables_beginning_is_read_once_a_server_and_all_sites_work(tmp_path):
    rows = [["text"], *([f"Row {number}."] for number in range(300))]
    with CachingSites(tmp_path, {"a": 2, "b": 1, "c": 1}) as sites:
        batch = create(sites.home.client, csv_of(rows), prompt=text("rules", 3072) + "{text}")
        assert await_end(sites.home.client, batch)["request_counts"]["completed"] == 300
        assert [server.read_tokens // 3072 for server in sites.all_servers] == [1] * 4
        assert min(server.requests for server in sites.all_servers) > 15

"""A node probes what its servers do. Tests/Servers/test_probes.py does so with real ones."""

import contextlib
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry, lone_node

SOUND_QUESTIONS = 5
TOOLS = {"tools": [{"type": "function", "function": {"name": "f"}}]}
SCHEMA = {"response_format": {"type": "json_schema", "json_schema": {"name": "a", "schema": {}}}}
CALL_AS_TEXT = '<tool_call>{"name": "get_weather", "arguments": {"city": "Paris"}}</tool_call>'
HEALTH = {"intervalSeconds": 0.1}


def answering(extra_tokens=0, plain="Paris", call=None, schema='{"verdict": true}'):
    def answer(handler, body):
        message = {"content": schema if "response_format" in body else plain}
        if "tools" in body:
            message = {"content": call} if call else {"tool_calls": [{"function": {"name": "get_weather"}}]}
        usage = {"prompt_tokens": len(json.dumps(body["messages"])) // 4 + extra_tokens}
        handler.answer(200, completion(choices=[{"message": message, "finish_reason": "stop"}], usage=usage))

    return answer


@pytest.fixture
def server():
    def make(kind="vllm", **habits):
        made = stack.enter_context(contextlib.closing(StandIn(kind)))
        made.answer_probe = answering(**habits)
        return made

    with contextlib.ExitStack() as stack:
        yield make


@contextlib.contextmanager
def probed(folder, *models):
    """Three sites, once the first knows the results of all."""
    with Federation(folder, None, *models, health=HEALTH, routing={"policy": "home"}) as sites:
        wait_for("all are probed", lambda: all("probe" in offer for offer in offers(sites.a)), SECONDS)
        yield sites


def offers(node):
    return [offer for model in node.read("/mesh/catalog")["models"] for offer in model["sites"]]


def findings(node):
    return [finding for finding in node.read("/mesh/health")["findings"] if finding["name"] in ("probe", "name")]


def assert_refused(answer):
    error = answer.json()["error"]
    assert (answer.status_code, error["code"]) == (400, "unsupported_by_model")
    assert "a probe has found that" in error["message"] and "choose another model" in error["message"]


def await_polls(server, count=15):
    """By default for longer than the delay of a first probe."""
    enough = server.polls + count
    wait_for("some polls", lambda: server.polls >= enough, SECONDS)


def test_a_sound_server_is_asked_once_after_each_start(tmp_path, server):
    sound = server()
    with lone_node(tmp_path, models=[entry(sound)]) as node:
        results = wait_for("the results", lambda: node.offer().get("probe"), SECONDS)
        assert (results["passed"], results["faults"]) == (["cleanEnd", "toolCall", "toolResult", "schema"], [])
        node.configure(models=[entry(sound), entry(sound, "again")]).check_returncode()
        await_polls(sound)
        assert len(sound.probes) == SOUND_QUESTIONS and not findings(node) and not node.read("/mesh/usage")["rows"]
        sound.is_ready = False
        node.await_state("failed")
        sound.is_ready = True
        wait_for("the second probe", lambda: len(sound.probes) == 2 * SOUND_QUESTIONS, SECONDS)


@pytest.mark.parametrize(
    ("habit", "need", "option"),
    [
        ({"call": CALL_AS_TEXT}, TOOLS, "--tool-call-parser"),
        ({"call": " "}, TOOLS, "--tool-call-parser"),
        ({"schema": "Yes."}, SCHEMA, "--structured-outputs-config"),
        ({"plain": "<think>Hm.</think>Paris"}, {"reasoning_effort": "low"}, "--reasoning-parser"),
    ],
)
def test_a_failing_ability_is_withdrawn_until_it_passes(tmp_path, server, habit, need, option):
    def site_for(**fields):
        return sites.a.ask(**fields).raise_for_status().headers["x-mesh-site"]

    faulty = server(**habit)
    sound = server()
    with probed(tmp_path, [entry(faulty)], [entry(sound)], []) as sites:
        assert (site_for(), site_for(**need)) == ("a", "b")
        assert_refused(sites.a.ask(name="m@a", **need))
        [finding] = wait_for("the third site knows", lambda: findings(sites.c), SECONDS)
        assert finding["site"] == "a" and option in finding["advice"] and option in sites.c.command("status").stdout
        failed = sites.a.command("probe", "m")
        assert failed.returncode == 1 and "FAILED" in failed.stdout
        sound.is_ready = False
        wait_for("b is out", lambda: any(offer["state"] == "failed" for offer in offers(sites.a)), SECONDS)
        assert sites.a.ask(**need).is_error and len(faulty.generated) == 1
        faulty.answer_probe = answering()
        assert sites.a.command("probe", "m").returncode == 0
        wait_for("it is offered again", lambda: not any(offer["withdrawn"] for offer in offers(sites.c)), SECONDS)


def test_a_declared_ability_is_withdrawn_too(tmp_path, server):
    declared = entry(server(call=CALL_AS_TEXT), capabilities=["chat", "tools"])
    not_offered = entry(server(call=CALL_AS_TEXT), capabilities=["chat"])
    with probed(tmp_path, [declared], [entry(server())], [not_offered]) as sites:
        assert sites.a.ask(**TOOLS).headers["x-mesh-site"] == "b"
        [finding] = findings(sites.a)
        assert finding["what"].startswith("m at a/n1: tool calls arrive as text")


def test_the_only_servers_get_nothing_that_they_have_failed(tmp_path, server):
    """Each server of the pool fails in its own way, so only the serving site knows that none can do both."""
    without_tools, without_schemas = server(call=CALL_AS_TEXT), server(schema="Yes.")
    urls = [without_tools.url, without_schemas.url]
    pool = {"id": "m", "backend": {"kind": "openai", "urls": urls, "upstreamModel": NAME}}
    garbled = server(plain="Paris<|im_end|>")
    with probed(tmp_path, [pool, entry(garbled, "garbled")], [], []) as sites:
        wait_for("all faults are found", lambda: len(findings(sites.a)) >= 3, SECONDS)
        for node in (sites.a, sites.b):
            assert_refused(node.ask(**TOOLS, **SCHEMA))
            assert_refused(node.ask(name="garbled"))
        assert not without_tools.generated + without_schemas.generated + garbled.generated
        # While only one server was probed, the site has offered less.
        wait_for("served", lambda: sites.b.ask(**TOOLS).is_success and sites.b.ask(**SCHEMA).is_success, SECONDS)


def test_the_site_with_another_template_is_named(tmp_path, server):
    with probed(tmp_path, [entry(server())], [entry(server(extra_tokens=1))], [entry(server())]) as sites:
        [finding] = findings(sites.a)
        assert finding["site"] == "b" and "--chat-template" in finding["advice"]
        assert not any(offer["withdrawn"] for offer in offers(sites.a))


def test_one_model_under_two_names_is_found(tmp_path, server):
    other = entry(server(extra_tokens=3), "other")
    with probed(tmp_path, [entry(server(), "chat")], [entry(server(), "helper")], [other]) as sites:
        [finding] = findings(sites.a)
        assert "chat at a" in finding["what"] and "helper at b" in finding["what"] and "other" not in finding["what"]


def test_models_in_folders_of_one_name_are_not_taken_for_one(tmp_path, server):
    models = []
    for name in ("small", "large"):
        mounted = server()
        mounted.cards[0] |= {"id": name, "root": "/mnt/models"}
        models.append([{"id": name, "backend": {"kind": "openai", "url": mounted.url}}])
    with probed(tmp_path, *models, []) as sites:
        assert not findings(sites.a)


@pytest.mark.parametrize(("habit", "need"), [({"call": CALL_AS_TEXT}, TOOLS), ({"schema": "Yes."}, SCHEMA)])
def test_a_pool_avoids_the_server_that_has_failed(tmp_path, server, habit, need):
    faulty, sound = server(extra_tokens=2, **habit), server()
    model = {"id": "m", "backend": {"kind": "openai", "urls": [faulty.url, sound.url], "upstreamModel": NAME}}
    with probed(tmp_path, [model], [], []) as sites:
        wait_for("both are probed", lambda: sites.a.offer()["probe"]["faults"] == ["serversDiffer"], SECONDS)
        assert not sites.a.offer()["withdrawn"]
        assert any(str(faulty.port) in finding["what"] for finding in findings(sites.a))
        for number in range(10):
            for node in (sites.a, sites.b):
                node.ask(f"Question {number}", **need).raise_for_status()
        assert not faulty.generated
        sound.is_ready = False
        wait_for("the pool lacks it", lambda: sites.a.offer()["withdrawn"], SECONDS)
        assert_refused(sites.a.ask(**need))


def test_the_command_asks_a_server_that_had_no_parser_again(tmp_path, server):
    replaced = server()
    replaced.has_parser = False
    with lone_node(tmp_path, models=[entry(replaced)], health={**HEALTH, "probe": False}) as node:
        node.await_state("running")
        assert node.ask(**TOOLS).status_code == 400
        replaced.has_parser = True
        assert "ok      tool call" in node.run("probe", "m")


def test_what_could_cost_money_or_a_load_is_never_probed(tmp_path, server):
    servers = {"proxy": server("litellm"), "unloaded": server("ollama"), "remote": server("ollama")}
    servers |= {"unknown": server(), "far": server(), "embedder": server()}
    servers["unloaded"].keeps_models = False
    servers["remote"].remote = {NAME}
    servers["unknown"].cards[0]["owned_by"] = "someone"
    models = {name: entry(made, name) for name, made in servers.items()}
    models["far"]["backend"]["path"] = "peer"
    models["embedder"]["capabilities"] = ["embeddings"]
    loaded = server("ollama")
    with lone_node(tmp_path, models=[*models.values(), entry(loaded)]) as node:
        wait_for("the loaded model is probed", lambda: node.offer().get("probe"), SECONDS)
        for name, made in servers.items():
            refused = node.attempt("probe", name)
            assert refused.returncode == 1 and "not probed" in refused.stdout and not made.probes


def test_without_automatic_probes_the_command_still_runs_one(tmp_path, server):
    sound = server()
    with lone_node(tmp_path, models=[entry(sound)], health={**HEALTH, "probe": False}) as node:
        await_polls(sound)
        assert not sound.probes
        assert "ok      tool call" in node.run("probe", "m") and len(sound.probes) == SOUND_QUESTIONS
        for answer in (
            lambda handler, _: handler.send("application/json", b"\xff nonsense"),
            lambda handler, _: handler.chunks("application/json", itertools.repeat(b" " * 2**20, 2**10)),
            lambda handler, _: handler.refuse(503, "The queue is full."),
        ):
            sound.answer_probe = answer
            assert "not probed" in node.attempt("probe", "m").stdout
            assert not findings(node) and node.ask(**TOOLS).status_code == 200


def test_stop_runs_the_stop_command_of_a_model_that_has_one(tmp_path, server):
    stopped = tmp_path / "stopped"
    models = [
        entry(server(), start={"command": ["true"], "stop": ["touch", str(stopped)]}),
        entry(server(), "endless", start={"command": ["true"]}),
    ]
    with lone_node(tmp_path, models=models) as node:
        assert node.ask().status_code == 200
        assert "has no start.stop" in node.attempt("stop", "endless").stderr
        wait_for("it is stopped", lambda: node.attempt("stop", "m").returncode == 0, SECONDS)
        wait_for("the command has run", stopped.exists, SECONDS)


def test_a_probe_waits_for_users_and_is_no_use_of_the_model(tmp_path, server):
    def never_answer(*_):
        busy.running = 1
        busy.released.wait(SECONDS)

    busy = server()
    finished = threading.Event()
    busy.answer_probe = never_answer
    busy.script = lambda handler, _: finished.wait(SECONDS) and handler.answer(200, completion())
    model = entry(busy, start={"command": ["true"], "stop": ["touch", str(tmp_path / "stopped")], "idleSeconds": 3})
    model["backend"]["slots"] = 1
    busy.waiting = 1
    with lone_node(tmp_path, models=[model]) as node, ThreadPoolExecutor() as pool:
        await_polls(busy)
        answer = pool.submit(node.ask)
        wait_for("the request runs", lambda: busy.generated, SECONDS)
        busy.waiting = 0
        await_polls(busy)
        assert not busy.probes
        finished.set()
        wait_for("the model is released", (tmp_path / "stopped").exists, SECONDS)
        assert answer.result().status_code == 200 and len(busy.probes) == 1


def test_a_probe_ends_when_its_model_is_unloaded(tmp_path, server):
    def answer_and_unload(handler, body):
        ollama.keeps_models = False
        answering()(handler, body)

    ollama = server("ollama")
    ollama.answer_probe = answer_and_unload
    with lone_node(tmp_path, models=[entry(ollama)], health={"probe": False}) as node:
        node.await_state("running")
        assert "not probed" in node.attempt("probe", "m").stdout
        assert len(ollama.probes) == 1


def test_a_probe_takes_nothing_of_a_turn_while_another_model_waits(tmp_path, server):
    ollama = server("ollama")
    ollama.cards += [{"id": "first:latest"}, {"id": "second:latest"}]
    second_waits = threading.Event()
    turn_is_over = threading.Event()
    ollama.answer_probe = lambda handler, body: second_waits.wait(SECONDS) and answering()(handler, body)
    ollama.script = lambda handler, _: turn_is_over.wait(SECONDS) and handler.answer(200, completion())
    backend = {"kind": "openai", "url": ollama.url, "slots": 8}
    models = [{"id": name, "backend": backend} for name in ("first", "second")]
    with lone_node(tmp_path, models=models) as node, ThreadPoolExecutor() as users:
        node.await_state("stopped", "first")
        first = users.submit(node.ask, name="first")
        wait_for("the probe begins", lambda: ollama.probes, SECONDS)
        second = users.submit(node.ask, name="second")
        node.await_state("starting", "second")
        second_waits.set()
        node.await_state("stopped", "first")
        questions = len(ollama.probes)
        turn_is_over.set()
        assert (first.result().status_code, second.result().status_code, questions) == (200, 200, 1)


def test_a_blocked_model_is_not_probed(tmp_path, server):
    vllm = server()
    vllm.is_ready = False
    with lone_node(tmp_path, models=[entry(vllm)]) as node:
        node.run("block", "model", "m", "--reason", "a test")
        vllm.is_ready = True
        await_polls(vllm)
        assert not vllm.probes
        node.run("unblock", "model", "m")
        wait_for("a probe", lambda: vllm.probes, SECONDS)

"""A request that crashes servers, and the requests that run beside it."""

import concurrent.futures
import json
import os
import signal
import threading
import time

import pytest
from jobs.test_attachment import running, write_script

from testkit.inference.server_stand_in import CRASH, chunk, completion, report_the_crash
from testkit.processes import descendants, wait_for
from testkit.rigs.fixed_sites import Batch, FixedSites, fixed_model, metric, prompt_of
from testkit.rigs.job_sites import SECONDS, SERVER, Sites, model
from testkit.rigs.nodes import TOKENS
from testkit.rigs.pair import CHAT, DIALECTS, events_of, question

FATAL = "Fatal."
REFUSED = "request_crashed_servers"
#: `AttemptHistory.maxAttempts`.
MAX_ATTEMPTS = 4


def exit_at_once(handler):
    handler.owner.is_ready = False
    handler.owner.stop_listening()
    handler.close_connection = True


def crash_before_the_first_token(handler):
    handler.owner.is_ready = False
    handler.events([CRASH, "[DONE]"])


def crash_after_a_token(handler):
    handler.owner.is_ready = False
    handler.events([chunk("One"), CRASH, "[DONE]"])


def dying(way):
    def script(handler, body):
        if FATAL in json.dumps(body):
            way(handler)
        elif handler.owner.is_ready:
            handler.answer(200, completion())
        else:
            handler.answer(500, CRASH)
    return script


def deaths(sites):
    return sum(not server.is_ready for server in sites.servers)


@pytest.mark.parametrize("servers", [(6,), (1, 1, 1), (2, 2, 2)], ids=str)
@pytest.mark.parametrize(("way", "fields"), [
    (report_the_crash, {}), (exit_at_once, {}), (crash_before_the_first_token, {"stream": True})])
def test_it_ends_two_servers_however_often_it_is_sent(tmp_path, servers, way, fields):
    with FixedSites(tmp_path, *servers) as sites:
        sites.script(dying(way))
        for _ in range(3):
            response = sites.entry.ask(FATAL, **fields)
            assert (response.status_code, response.json()["error"]["code"]) == (422, REFUSED)
        assert deaths(sites) == 2
        assert sites.entry.ask("Other.").status_code == 200
        assert metric(sites.entry, "meshnode_crashing_requests_total") == 1
        for nodes in ([sites.entry], sites.serving):
            wait_for("operators see whose it was", lambda nodes=nodes: any(
                "crashes servers" in line and 'user="user' in line for node in nodes for line in node.log.splitlines()),
                SECONDS)
        assert not any(FATAL in node.log for node in sites.nodes)


def test_the_entry_node_waits_for_a_site_that_retries_after_a_crash(tmp_path):
    first_byte_seconds = 8

    # Each run ends in time, but two runs together take too long.
    def crash_late(handler):
        time.sleep(first_byte_seconds / 2)
        crash_before_the_first_token(handler)

    with FixedSites(tmp_path, 2, 2, timeouts={"firstByteSeconds": first_byte_seconds}) as sites:
        sites.script(dying(crash_late))
        assert REFUSED in sites.entry.ask(FATAL, stream=True).text
        assert deaths(sites) == 2


@pytest.mark.parametrize("path", DIALECTS)
def test_the_refusal_holds_for_one_user_at_the_serving_node(tmp_path, path):
    with FixedSites(tmp_path, 4) as sites:
        sites.script(dying(report_the_crash))
        [node] = sites.serving
        for _ in range(2):
            response = node.client.post(path, json=question(path, FATAL))
            assert response.status_code == 422 and "2 servers have died" in response.text
        assert deaths(sites) == 2
        sites.script(None)
        other_user = {"Authorization": f"Bearer {TOKENS['operator']}"}
        assert node.client.post(path, json=question(path, FATAL), headers=other_user).status_code == 200


@pytest.mark.parametrize("headers", [{}, {"Mesh-Resume": "continue"}], ids=["sent again", "continued"])
def test_a_stream_that_crashes_servers_ends_two(tmp_path, headers):
    with FixedSites(tmp_path, 2, 2, 2) as sites:
        sites.script(dying(crash_after_a_token))
        texts = [sites.entry.ask(FATAL, stream=True, headers=headers).text for _ in range(4)]
        assert deaths(sites) == 2
        assert json.loads(texts[-1])["error"]["code"] == REFUSED
        last_event = events_of(texts[0] if headers else texts[1])[-1]
        assert last_event["error"]["code"] == REFUSED and "history" not in last_event["error"]


@pytest.mark.parametrize("servers", [(3,), (1, 1, 1)], ids=str)
def test_the_requests_that_ran_beside_it_are_answered(tmp_path, servers):
    crashed = threading.Event()

    def wait_for_the_crash(handler, body):
        if prompt_of(body) != FATAL:
            crashed.wait(SECONDS)
        dying(report_the_crash)(handler, body)
        crashed.set()

    with FixedSites(tmp_path, *servers) as sites, concurrent.futures.ThreadPoolExecutor(12) as threads:
        sites.script(wait_for_the_crash)
        others = [threads.submit(sites.entry.ask, f"Question {number}.") for number in range(12)]
        wait_for("they run", lambda: sum(len(server.generated) for server in sites.servers) == len(others), SECONDS)
        assert sites.entry.ask(FATAL).status_code == 422
        assert [other.result().status_code for other in others] == [200] * len(others)
        assert deaths(sites) == 2


def test_a_death_counts_although_a_harmless_suspect_ran_there(tmp_path):
    crashed = threading.Event()

    def script(handler, body):
        if prompt_of(body) == FATAL or handler.owner is sites.servers[0]:
            report_the_crash(handler)
        else:
            crashed.wait(SECONDS)
            handler.answer(500, CRASH)
        if prompt_of(body) == FATAL:
            crashed.set()

    with FixedSites(tmp_path, 1, 1, 3) as sites, concurrent.futures.ThreadPoolExecutor() as threads:
        sites.script(script)
        assert not sites.entry.ask("Harmless.", headers={"Mesh-Site": "a"}).is_success
        threads.submit(sites.entry.ask, "Harmless.", headers={"Mesh-Site": "b"})
        wait_for("the suspect runs", lambda: sites.runs("Harmless.") == 2, SECONDS)
        assert not sites.entry.ask(FATAL, headers={"Mesh-Site": "b"}).is_success
        assert sites.entry.ask(FATAL).status_code == 422
        assert sites.runs(FATAL) == 2


def test_deaths_count_although_the_model_was_reloaded_under_the_request(tmp_path):
    reloaded = threading.Event()

    def wait_for_the_reload(handler, body):
        reloaded.wait(SECONDS)
        dying(report_the_crash)(handler, body)

    rare_polls = {"intervalSeconds": 60}
    with FixedSites(tmp_path, 4, health=rare_polls) as sites, concurrent.futures.ThreadPoolExecutor(1) as threads:
        sites.script(wait_for_the_reload)
        asked = threads.submit(sites.entry.ask, FATAL)
        wait_for("it runs", lambda: sites.runs(FATAL), SECONDS)
        sites.serving[0].reload(models=[{**fixed_model(sites.servers, 8), "admission": {"queueSeconds": 77}}])
        reloaded.set()
        assert asked.result().status_code == 422
        assert deaths(sites) == 2


@pytest.mark.parametrize(("is_warned", "status"), [(True, 200), (False, 422)], ids=["the job ends", "it crashes"])
def test_the_end_of_a_job_is_not_blamed_on_its_request(tmp_path, is_warned, status):
    with Sites(tmp_path, [model(scheduler="none")]) as sites, concurrent.futures.ThreadPoolExecutor(1) as threads:
        def attach(label):
            job = sites.enter_context(running(write_script(sites), *SERVER, "{socket}", "--label", label))
            wait_for("it serves", lambda: any(label in sites.gpu.command("jobs", "log", found["name"]).stdout
                                              for found in sites.gpu.jobs("serving")), SECONDS)
            return job

        def has_the_request(label):
            return (tmp_path / label).exists()

        job = attach("job0")
        sites.entry.await_state("running")
        asked = threads.submit(sites.entry.ask, f"hold {tmp_path}")
        for number in range(2):
            wait_for("the request runs", lambda number=number: has_the_request(f"job{number}"), SECONDS)
            successor = attach(f"job{number + 1}")
            if is_warned:
                job.terminate()
            for server in descendants(job.pid):
                os.kill(server, signal.SIGKILL)
            job = successor
        (tmp_path / "released").touch()
        assert asked.result().status_code == status


def test_a_fatal_line_of_a_batch_ends_two_servers_and_fails_alone(tmp_path):
    with FixedSites(tmp_path, 4, 4, 4) as sites:
        sites.script(dying(report_the_crash))
        prompts = [f"Line {number}." for number in range(200)]
        errors = Batch(sites.entry, [*prompts[:50], FATAL, *prompts[50:]]).await_errors()
        assert {text: error["body"]["error"]["code"] for text, error in errors.items()} == {FATAL: REFUSED}
        assert deaths(sites) == 2


def test_a_slow_fatal_line_ends_two_servers_although_it_is_sent_twice(tmp_path):
    with FixedSites(tmp_path, 4, 4, 4) as sites:
        def wait_for_the_copy(handler, body):
            if prompt_of(body) == FATAL:
                wait_for("the copy runs", lambda: sites.runs(FATAL) >= 2, SECONDS)
            dying(report_the_crash)(handler, body)

        sites.script(wait_for_the_copy)
        errors = Batch(sites.entry, ["First.", FATAL, "Last."]).await_errors()
        assert {text: error["body"]["error"]["code"] for text, error in errors.items()} == {FATAL: REFUSED}
        assert sites.runs(FATAL) == 2
        assert metric(sites.entry, "meshnode_crashing_requests_total") == 1


def test_an_error_that_ends_no_server_has_one_budget_at_all_sites(tmp_path):
    with FixedSites(tmp_path, 4, 4, 4) as sites:
        sites.script(lambda handler, _: handler.answer(500, CRASH))
        for sent in (1, 2):
            assert "EngineCore" in sites.entry.client.post(CHAT, json=question(CHAT)).text
            assert sites.runs("Hello.") == sent * MAX_ATTEMPTS

"""`background: true` on Responses, through OpenAI's SDK with strict validation."""

import contextlib
import threading

import openai
import pytest

from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, Sites
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.nodes import TOKENS

STORES = {"responses": {"store": True}, "batches": {"store": True}}


def sdk(node, role="user"):
    client = openai.OpenAI(
        base_url=f"{node.api}/v1", api_key=TOKENS[role], max_retries=0, _strict_response_validation=True
    )
    return client.responses


def begin(node, text="Hi.", **fields):
    return sdk(node).create(**{"model": "m", "input": text, "background": True, **fields})


def await_status(node, response, status):
    return wait_for(status, lambda: (now := sdk(node).retrieve(response.id)).status == status and now, SECONDS)


def hold(server):
    """Makes the server answer only once the event is set."""
    released = threading.Event()

    def script(handler, _):
        released.wait(SECONDS)
        handler.answer(200, completion())

    server.script = script
    return released


@pytest.fixture
def node(tmp_path):
    with lone_node(tmp_path, **STORES) as running:
        running.await_state("running")
        yield running


def test_it_is_polled_continued_and_deleted(node):
    released = hold(node.server)
    queued = begin(node, "Line one.\nLine two.", instructions="Be brief.", metadata={"run": "7"})
    assert (queued.status, queued.background, queued.output, queued.metadata) == ("queued", True, [], {"run": "7"})
    await_status(node, queued, "in_progress")
    with pytest.raises(openai.BadRequestError, match="has not ended"):
        sdk(node).create(model="m", input="And?", previous_response_id=queued.id)
    with pytest.raises(openai.NotFoundError):
        sdk(node, "operator").retrieve(queued.id)
    assert node.client.get("/v1/batches").json()["data"] == node.client.get("/v1/files").json()["data"] == []
    released.set()

    done = await_status(node, queued, "completed")
    assert (done.id, done.created_at, done.background) == (queued.id, queued.created_at, True)
    assert (done.output_text, done.usage.output_tokens, done.metadata) == ("One two", 8, {"run": "7"})
    assert sdk(node).cancel(done.id).status == "completed"
    following = await_status(node, begin(node, "And?", previous_response_id=done.id), "completed")
    assert following.previous_response_id == done.id
    texts = [message["content"] for message in node.server.generated[-1]["messages"]]
    assert texts == ["Line one.\nLine two.", "One two", "And?"]
    assert len(sdk(node).input_items.list(following.id).data) == 3
    sdk(node).delete(done.id)
    with pytest.raises(openai.NotFoundError):
        sdk(node).retrieve(done.id)


def test_it_outwaits_a_cold_start_at_another_site_and_the_nodes_death(tmp_path):
    port = free_port()
    started = tmp_path / "started"
    cold = {
        "id": "m",
        "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "upstreamModel": NAME},
        "start": {"command": ["touch", str(started)], "sites": ["*"], "expectedSeconds": 900},
    }
    with Sites(tmp_path, [cold]) as sites:
        node = sites.add("entry", "n2", **STORES)
        node.await_state("stopped")
        queued = begin(node)
        wait_for("the model is started", started.exists, SECONDS)
        wait_for("it says why", lambda: "starting" in str(sdk(node).retrieve(queued.id).mesh["waiting"]), SECONDS)
        node.kill()
        node.start()
        await_status(node, queued, "queued")
        with contextlib.closing(StandIn(port=port)) as server:
            assert await_status(node, queued, "completed").output_text == "One two"
            assert len(server.generated) == 1


def test_one_that_was_running_at_the_nodes_death_is_run_again(node):
    hold(node.server)
    queued = begin(node)
    wait_for("the server has it", lambda: node.server.generated, SECONDS)
    node.kill()
    node.server.script = None
    node.start()
    assert await_status(node, queued, "completed").output_text == "One two"


@pytest.mark.parametrize("ending", ["cancel", "delete"])
def test_cancelling_and_deleting_stop_the_server(node, ending):
    gone = threading.Event()
    node.server.script = lambda handler, _: handler.rfile.read(1) or gone.set()
    queued = begin(node)
    wait_for("the server has it", lambda: node.server.generated, SECONDS)
    answer = getattr(sdk(node), ending)(queued.id)
    assert gone.wait(SECONDS)
    node.restart()
    if ending == "cancel":
        assert answer.status == "cancelled"
        await_status(node, queued, "cancelled")
    else:
        wait_for("it is gone", lambda: node.client.get(f"/v1/responses/{queued.id}").status_code == 404, SECONDS)
    assert len(node.server.generated) == 1


def test_a_rejection_and_a_passed_deadline_end_it(node):
    node.server.script = lambda handler, _: handler.refuse(400, "temperature is too high")
    error = await_status(node, begin(node), "failed").error
    assert error.code == "invalid_prompt" and "temperature is too high" in error.message
    hold(node.server)
    late = await_status(node, begin(node, extra_headers={"Mesh-Deadline": "2"}), "failed")
    assert late.error.reason == "deadline_exceeded"


def test_it_has_the_priority_of_an_ordinary_request(node):
    model = entry(node.server)
    model["backend"]["slots"] = 1
    node.configure(models=[model]).check_returncode()
    node.await_state("running")
    hold(node.server)
    for _ in range(2):
        begin(node)
    waiting = 'meshnode_admission_waiting{model="m",priority="interactive"} 1\n'
    wait_for("the second waits as an ordinary request", lambda: waiting in node.metrics(), SECONDS)


def test_each_user_has_a_limit_beside_that_of_batches(tmp_path):
    settings = {"responses": {"store": True, "backgroundPerUser": 3}, "batches": {"store": True, "batchesPerUser": 1}}
    with lone_node(tmp_path, **settings) as node:
        node.await_state("running")
        released = hold(node.server)
        responses = [begin(node) for _ in range(3)]
        wait_for("they run side by side", lambda: len(node.server.generated) == 3, SECONDS)
        with pytest.raises(openai.RateLimitError, match="3 unfinished background responses"):
            begin(node)
        assert sdk(node, "operator").create(model="m", input="Hi.", background=True).status == "queued"
        released.set()
        await_status(node, responses[0], "completed")
        assert begin(node).status == "queued"


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"store": False}, "must be stored"),
        ({"stream": True}, "cannot be streamed"),
        ({"model": "absent"}, "no site has the model absent"),
        ({"background": "yes"}, "true or false"),
    ],
)
def test_what_cannot_work_is_refused_at_once(node, fields, words):
    with pytest.raises(openai.APIStatusError, match=words):
        begin(node, **fields)


@pytest.mark.parametrize("off", STORES)
def test_the_refusal_names_the_setting_that_is_off(tmp_path, off):
    with (
        lone_node(tmp_path, **STORES | {off: {"store": False}}) as node,
        pytest.raises(openai.BadRequestError, match=f"{off}.store is off"),
    ):
        begin(node)


def test_quotas_hold(tmp_path):
    with contextlib.closing(StandIn()) as server:
        rule = {"name": "r", "each": "user", "tokensPerMonth": 40}
        with lone_node(tmp_path, models=[entry(server)], quotas=[rule], **STORES) as node:
            node.await_state("running")
            await_status(node, begin(node, max_output_tokens=16), "completed")
            with pytest.raises(openai.RateLimitError, match="40 tokens a month"):
                begin(node)

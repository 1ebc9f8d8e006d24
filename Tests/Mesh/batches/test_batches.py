"""OpenAI's files and batches by their SDK, run over three sites, with crashes, limits and a full disk."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import signal
import time

import openai
import pytest
from operate.test_state import mounted

from testkit.inference.stub import Stub
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, run, write_topology
from testkit.rigs.nodes import serving
from testkit.rigs.place import Place

CHAT = "/v1/chat/completions"


@pytest.fixture(scope="module")
def batching(tmp_path_factory: pytest.TempPathFactory, stub: Stub):
    """Not to be harmed."""
    folder = tmp_path_factory.mktemp("batches")
    with Mesh(write_topology("batches.json5", folder, STUB_PORT=stub.port), folder) as running:
        yield running


@pytest.fixture
def client(batching: Mesh) -> openai.OpenAI:
    return batching.client(batching.node("alpha"))


def line(number: int, model: str = "quick", url: str = CHAT, **fields: object) -> str:
    body = {"messages": [{"role": "user", "content": f"Question {number}."}], "max_tokens": 4}
    if url == "/v1/embeddings":
        body = {"input": f"Text {number}."}
    elif url == "/v1/completions":
        body = {"prompt": f"Text {number}.", "max_tokens": 4}
    elif url == "/v1/responses":
        body = {"input": f"Question {number}.", "max_output_tokens": 4}
    return json.dumps({"custom_id": f"line-{number}", "method": "POST", "url": url,
                       "body": {"model": model, **body, **fields}})


def upload(client: openai.OpenAI, text: str | bytes, purpose: str = "batch", **more: object):
    return client.files.create(
        file=("input.jsonl", text if isinstance(text, bytes) else text.encode()), purpose=purpose, **more)


def submit(client: openai.OpenAI, lines: list[str], endpoint: str = CHAT, window: str = "24h", **more: object):
    file = upload(client, "\n".join(lines))
    return client.batches.create(input_file_id=file.id, endpoint=endpoint, completion_window=window, **more)


def ended(client: openai.OpenAI, batch, seconds: float = 30):
    over = ("completed", "failed", "expired", "cancelled")
    wait_for("the batch has ended", lambda: client.batches.retrieve(batch.id).status in over, seconds)
    return client.batches.retrieve(batch.id)


def results(client: openai.OpenAI, file: str | None) -> list[dict]:
    return [json.loads(line) for line in client.files.content(file).text.splitlines()] if file else []


@pytest.mark.parametrize("endpoint, model", [
    (CHAT, "quick"), ("/v1/completions", "quick"), ("/v1/responses", "quick"), ("/v1/embeddings", "embed")])
def test_every_endpoint(client: openai.OpenAI, endpoint: str, model: str):
    batch = submit(client, [line(number, model, endpoint) for number in range(20)], endpoint, metadata={"run": "7"})
    assert batch.object == "batch" and batch.status in ("validating", "in_progress") and batch.metadata == {"run": "7"}
    batch = ended(client, batch)
    assert (batch.status, batch.errors, batch.error_file_id) == ("completed", None, None)
    assert batch.request_counts.model_dump() == {"total": 20, "completed": 20, "failed": 0}
    answers = results(client, batch.output_file_id)
    assert sorted(answer["custom_id"] for answer in answers) == sorted(f"line-{number}" for number in range(20))
    assert all(answer["response"]["status_code"] == 200 and answer["error"] is None for answer in answers)
    assert all(answer["response"]["body"]["object"] for answer in answers)
    assert len({answer["id"] for answer in answers}) == 20


def test_what_fails_is_in_the_error_file(client: openai.OpenAI):
    """A refusal is the answer of its line; what breaks is tried again before it counts."""
    lines = [line(number, "stub-chat", **({"stub_status": 422} if number % 4 == 1 else {})) for number in range(12)]
    batch = ended(client, submit(client, lines))
    assert batch.status == "completed"
    assert batch.request_counts.model_dump() == {"total": 12, "completed": 9, "failed": 3}
    errors = results(client, batch.error_file_id)
    assert {error["custom_id"] for error in errors} == {"line-1", "line-5", "line-9"}
    assert all(error["response"]["status_code"] == 422 for error in errors)
    assert errors[0]["response"]["body"]["error"]["code"] == "stub_code"
    assert len(results(client, batch.output_file_id)) == 9


def test_progress_by_site(client: openai.OpenAI):
    batch = ended(client, submit(client, [line(number) for number in range(600)]))
    told = batch.model_extra["mesh"]
    assert (told["lines"], told["done"], told["failed"], told["etaSeconds"]) == (600, 600, 0, None)
    assert {site["site"] for site in told["sites"]} == {"alpha", "beta", "gamma"}
    assert sum(site["lines"] for site in told["sites"]) == 600
    answers = results(client, batch.output_file_id)
    assert len({answer["custom_id"] for answer in answers}) == len(answers) == 600
    usage = [answer["response"]["body"]["usage"] for answer in answers]
    assert told["tokens"] == {"input": sum(one["prompt_tokens"] for one in usage),
                              "output": sum(one["completion_tokens"] for one in usage)}


# Files


def test_files(client: openai.OpenAI):
    text = "".join(f"{line(number)}\n" for number in range(9))
    file = upload(client, text, expires_after={"anchor": "created_at", "seconds": 3600})
    assert (file.object, file.bytes, file.filename, file.purpose) == ("file", len(text), "input.jsonl", "batch")
    assert file.expires_at == file.created_at + 3600
    assert client.files.retrieve(file.id) == file
    assert client.files.content(file.id).text == text
    part = client.files.with_raw_response.content(file.id, extra_headers={"Range": "bytes=5-14"})
    assert (part.status_code, part.text, part.headers["content-range"]) == (206, text[5:15], f"bytes 5-14/{len(text)}")
    other = upload(client, b"\x00\x01", purpose="user_data")
    listed = client.files.list(limit=1, order="desc")
    assert [one.id for one in listed.data] == [other.id] and listed.has_more
    assert next(iter(listed.get_next_page().data)).id == file.id
    assert file.id not in {one.id for one in client.files.list(purpose="user_data")}
    assert client.files.delete(file.id).deleted
    with pytest.raises(openai.NotFoundError):
        client.files.retrieve(file.id)


def test_any_node_will_do(batching: Mesh, client: openai.OpenAI):
    """Files and batches are asked for, and files are run, at other nodes than the one that keeps them."""
    file = upload(client, "\n".join(line(number) for number in range(30)))
    other = batching.client(batching.node("beta"))
    assert other.files.retrieve(file.id) == file
    batch = other.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
    assert batch.id.startswith("batch_beta_") and batch.input_file_id == file.id
    batch = ended(client, batch)
    assert len(results(client, batch.output_file_id)) == 30
    stranger = batching.client(batching.node("beta"), batching.tokens["viewer"])
    for ask in (lambda: stranger.files.retrieve(file.id), lambda: stranger.batches.retrieve(batch.id),
                lambda: stranger.batches.cancel(batch.id), lambda: stranger.files.content(batch.output_file_id)):
        with pytest.raises(openai.NotFoundError):
            ask()


@pytest.mark.parametrize("second, code, words", [
    ("{nonsense", "invalid_json_line", "line 2: this line is not a JSON object"),
    (line(0), "duplicate_custom_id", 'line 2: an earlier line has the custom_id "line-0" too'),
    (line(1, "slow"), "mismatched_model", "line 2: all lines of a batch must use one model"),
    (line(1, url="/v1/completions"), "mismatched_url",
     "line 2: this line's `url` is /v1/completions, and the batch is for /v1/chat/completions"),
    (line(1, filler="x" * 5000), "line_too_long", "line 2: a line may have at most 4096 bytes"),
])
def test_bad_lines_are_told_by_number(client: openai.OpenAI, second: str, code: str, words: str):
    with pytest.raises(openai.BadRequestError) as refused:
        upload(client, "\r\n".join([line(0), second, line(2)]))
    assert refused.value.code == code and words in refused.value.message


@pytest.mark.parametrize("encoding, words", [
    ("utf-16", "line 3: an earlier line has the custom_id"),
    ("utf-16-le", "line 1 has a zero byte, so it is not text in UTF-8: save the file as UTF-8$"),
    ("cp1252", "line 2 is not UTF-8: save the file as UTF-8$")])
def test_a_file_is_decoded_before_it_is_checked(client: openai.OpenAI, encoding: str, words: str):
    accented = line(1).replace('"custom_id": "', '"custom_id": "é')
    with pytest.raises(openai.BadRequestError, match=words):
        upload(client, "\r\n".join([line(0), accented, accented]).encode(encoding))


def test_limits(client: openai.OpenAI, batching: Mesh):
    file = upload(client, "\ufeff" + "\r\n".join(line(number) for number in range(3000)))
    with pytest.raises(openai.BadRequestError, match="line 3001: a batch may have at most 3000 requests"):
        upload(client, "\n".join(line(number) for number in range(3001)))
    before = len(client.files.list().data)
    assert upload(client, b"x" * 2_000_000, purpose="user_data").bytes == 2_000_000
    with pytest.raises(openai.APIStatusError) as refused:
        upload(client, b"x" * 2_000_001, purpose="user_data")
    assert (refused.value.status_code, refused.value.code) == (413, "file_too_large")
    assert len(client.files.list().data) == before + 1
    batch = client.batches.create(input_file_id=file.id, endpoint="/v1/embeddings", completion_window="24h")
    batch = ended(client, batch)
    assert batch.status == "failed" and batch.errors.data[0].code == "mismatched_url" and batch.errors.data[0].line == 1
    batch = ended(client, submit(client, [line(1, "nowhere")]))
    assert batch.status == "failed" and batch.errors.data[0].code == "model_not_found"


def test_only_so_many_at_once(client: openai.OpenAI):
    file = upload(client, "\n".join(line(number, "slow") for number in range(50)))
    batches = []
    with pytest.raises(openai.RateLimitError) as refused:
        for _ in range(9):
            batches.append(client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h"))
    assert refused.value.code == "too_many_batches" and 1 <= len(batches) <= 8
    for batch in batches:
        client.batches.cancel(batch.id)
    for batch in batches:
        assert ended(client, batch).status == "cancelled"
    assert {batch.id for batch in batches} <= {batch.id for batch in client.batches.list(limit=5)}


def test_requests_at_once_pass_no_limit(client: openai.OpenAI):
    file = upload(client, "\n".join(line(number, "slow") for number in range(50)))

    def create(_: int):
        try:
            return client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
        except openai.RateLimitError:
            return None

    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        batches = [batch for batch in pool.map(create, range(32)) if batch]
    for batch in batches:
        client.batches.cancel(batch.id)
    for batch in batches:
        ended(client, batch)
    assert len(batches) <= 8


def test_a_copy_of_another_node_s_file_takes_up_its_user_s_room(batching: Mesh):
    """The file is at alpha, the batch is made at gamma, where its user has all but a megabyte of what one may have."""
    user = batching.tokens["viewer"]
    file = upload(batching.client(batching.node("alpha"), user), "\n".join(line(n, filler="x" * 3800) for n in range(450)))
    client = batching.client(batching.node("gamma"), user)
    kept = [upload(client, b"x" * 1_900_000, purpose="user_data") for _ in range(10)]
    with pytest.raises(openai.BadRequestError, match="delete some first"):
        client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
    for one in kept:
        client.files.delete(one.id)
    assert ended(client, client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")).status == "completed"


# Their end


def test_cancel(client: openai.OpenAI):
    batch = submit(client, [line(number, "slow") for number in range(200)])
    wait_for("some are answered", lambda: client.batches.retrieve(batch.id).request_counts.completed >= 4, 20)
    batch = client.batches.cancel(batch.id)
    assert batch.status == "cancelling" and batch.cancelling_at
    batch = ended(client, batch)
    assert batch.status == "cancelled" and batch.cancelled_at
    answers, errors = results(client, batch.output_file_id), results(client, batch.error_file_id)
    assert len(answers) == batch.request_counts.completed < 200
    # What was not answered is told, as it is where time ran out.
    assert {error["error"]["code"] for error in errors} == {"batch_cancelled"}
    assert len({one["custom_id"] for one in answers + errors}) == len(answers + errors) == 200
    with pytest.raises(openai.BadRequestError, match="cancelled"):
        client.batches.cancel(batch.id)


def test_what_is_late_is_told(client: openai.OpenAI):
    batch = ended(client, submit(client, [line(number, "slow") for number in range(200)], window="5s"))
    assert batch.status == "expired" and batch.expired_at
    answers, errors = results(client, batch.output_file_id), results(client, batch.error_file_id)
    assert answers and {error["error"]["code"] for error in errors} == {"batch_expired"}
    assert len({one["custom_id"] for one in answers + errors}) == len(answers + errors) == 200


def test_people_come_first(batching: Mesh, client: openai.OpenAI):
    """A full batch leaves nobody waiting for longer than one of its lines takes."""
    batch = submit(client, [line(number, "slow") for number in range(400)])
    wait_for("it fills the model", lambda: client.batches.retrieve(batch.id).request_counts.completed >= 8, 20)
    taken = []
    for _ in range(3):
        before = time.monotonic()
        client.chat.completions.create(model="slow", messages=[{"role": "user", "content": "Hello."}], max_tokens=4)
        taken.append(time.monotonic() - before)
    # Half a second, and the same at most until a slot is free; the whole batch takes far longer.
    assert min(taken) < 2 * 0.5 + 1, taken
    client.batches.cancel(batch.id)


def test_long_lines_give_way_to_people(batching: Mesh, client: openai.OpenAI):
    """Each line takes longer than anybody would wait: one is given up for who comes, and run again."""
    batch = submit(client, [line(number, "long", max_tokens=60) for number in range(6)])

    def running() -> int:
        load = batching.get("/mesh/load", node=batching.node("beta")).json()["sites"]
        return next(model["running"] for site in load if site["site"] == "beta" for model in site["models"] if model["id"] == "long")

    wait_for("it fills the model", lambda: running() == 2, 20)
    answer = client.with_options(max_retries=0, timeout=15).chat.completions.create(
        model="long", messages=[{"role": "user", "content": "Hello."}], max_tokens=1)
    assert answer.choices[0].message.content
    assert client.batches.retrieve(batch.id).request_counts.completed == 0
    client.batches.cancel(batch.id)


# Crashes


def restarted(node) -> contextlib.AbstractContextManager:
    return serving(pathlib.Path(node.state) / "node.json5")


def test_no_line_is_lost_and_none_answered_twice(tmp_path: pathlib.Path, stub: Stub):
    """The node that runs a batch dies in its midst, three times, and so does a site that answers."""
    with Mesh(write_topology("batches.json5", tmp_path, STUB_PORT=stub.port), tmp_path) as mesh:
        alpha = mesh.node("alpha")
        client = mesh.client(alpha)
        batch = submit(client, [line(number) for number in range(3000)])

        def done() -> int:
            return client.batches.retrieve(batch.id).request_counts.completed

        wait_for("some are answered", lambda: done() >= 100, 20)
        mesh.kill(alpha)
        # What was taken stays taken, whatever the site allows from now on.
        configuration = pathlib.Path(alpha.state) / "node.json5"
        text = configuration.read_text()
        assert re.search(r"lines: 3000|\"lines\" ?: ?3000", text), text
        configuration.write_text(re.sub(r"(lines\"? ?: ?)3000", r"\g<1>100", text))
        seen = 100
        for crash in range(2):
            with restarted(alpha) as (process, _):
                wait_for("it goes on", lambda: done() > min(seen, 2999), 20)
                seen = done()
                os.kill(process.pid, signal.SIGKILL)
        mesh.kill(mesh.node("gamma"))
        with restarted(alpha):
            wait_for("it goes on", lambda: done() >= seen, 20)
            batch = ended(client, batch)
            assert batch.status == "completed" and batch.request_counts.completed == 3000
            answers = results(client, batch.output_file_id)
            assert len(answers) == 3000
            assert {answer["custom_id"] for answer in answers} == {f"line-{number}" for number in range(3000)}


@pytest.mark.parametrize("is_shared", [True, False])
def test_another_node_of_the_site_goes_on(tmp_path: pathlib.Path, stub: Stub, is_shared: bool):
    """Its owner is lost for good; who asks for the batch finds it by its name as before."""
    topology = write_topology("batches.json5", tmp_path, STUB_PORT=stub.port)
    topology.write_text(topology.read_text().replace('site: "alpha",', 'site: "alpha", nodes: [{ node: "a1" }, { node: "a2" }],'))
    with Mesh(topology, tmp_path) as mesh:
        lost, heir = [node for node in mesh.nodes if node.site == "alpha"]
        client = mesh.client(lost)
        batch = submit(client, [line(number) for number in range(3000)])
        wait_for("some are answered", lambda: client.batches.retrieve(batch.id).request_counts.completed >= 100, 20)
        mesh.kill(lost)
        elsewhere = mesh.client(mesh.node("beta"))
        with pytest.raises(openai.InternalServerError, match="is currently unreachable"):
            elsewhere.with_options(max_retries=0).batches.retrieve(batch.id)
        folder = pathlib.Path(lost.state) / "batches"
        if not is_shared:
            told = run("batch", "export", tmp_path / "carried", "--config", pathlib.Path(lost.state) / "node.json5")
            assert told.returncode == 0 and told.stdout.startswith("1 batches and 1 files are in"), told.stderr
            folder = tmp_path / "carried"
        told = run("batch", "import", folder, "--config", pathlib.Path(heir.state) / "node.json5")
        assert told.returncode == 0 and told.stdout.startswith("1 batches and 1 files are in"), told.stderr

        def status() -> str | None:
            with contextlib.suppress(openai.InternalServerError):
                return elsewhere.with_options(max_retries=0).batches.retrieve(batch.id).status
            return None

        wait_for("it ends at the heir", lambda: status() == "completed", 40)
        batch = elsewhere.batches.retrieve(batch.id)
        assert batch.request_counts.completed == 3000
        answers = [answer["custom_id"] for answer in results(elsewhere, batch.output_file_id)]
        assert sorted(answers) == sorted(f"line-{number}" for number in range(3000))
        # Nothing is left to go on with twice.
        again = run("batch", "import", folder, "--config", pathlib.Path(heir.state) / "node.json5")
        assert again.stdout.startswith("0 batches and 0 files are in")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting takes root")
def test_a_full_disk_holds_it_up_and_no_more(tmp_path: pathlib.Path, stub: Stub):
    place = Place(tmp_path, stub)
    with place.running(mounted(place, "mount -t tmpfs -o size=40m tests", place.state)) as process:
        state = pathlib.Path(f"/proc/{process.pid}/root{place.state}")
        client = openai.OpenAI(base_url=f"{place.api}/v1", api_key=place.headers("user")["Authorization"][7:], timeout=60)
        filled = tmp_path / "filled"
        held = [line(number, "stub-chat", stub_await_file=str(filled)) for number in range(1, 300)]
        batch = submit(client, [line(0, "stub-chat"), *held])
        wait_for("some are answered", lambda: client.batches.retrieve(batch.id).request_counts.completed > 0, 20)
        fill(state)
        filled.touch()
        wait_for("it says why", lambda: client.batches.retrieve(batch.id).mesh["waiting"]["code"] == "disk", 20)
        wait_for("it waits", lambda: any(f"{word}: cannot write" in place.log() for word in ("retrying", "waits")), 20)
        (state / "filler").unlink()
        batch = ended(client, batch)
        answers = results(client, batch.output_file_id)
        assert len({answer["custom_id"] for answer in answers}) == len(answers) == 300
        # An upload waits likewise.
        fill(state)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            file = pool.submit(upload, client, b"x" * 1_000_000, "user_data")
            wait_for("the upload waits", lambda: "an upload is paused" in place.log(), 20)
            (state / "filler").unlink()
            assert file.result(30).bytes == 1_000_000


def fill(state: pathlib.Path) -> None:
    with contextlib.suppress(OSError), (state / "filler").open("wb", buffering=0) as filler:
        while filler.write(b"x" * 4096):
            pass


def test_purge(batching: Mesh):
    beta = batching.node("beta")
    client = batching.client(beta)
    file = upload(client, "\n".join(line(number, "slow") for number in range(100)))
    batch = client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
    name = json.loads((pathlib.Path(beta.state) / f"batches/batches/{batch.id}/manifest.json").read_text())["owner"]["username"]
    answer = batching.post(beta, "/mesh/purge", "operator", json={"user": name})
    assert answer.status_code == 200 and answer.json()["removed"]["batches"] >= 1 and answer.json()["removed"]["files"] >= 1
    assert not client.files.list().data and not client.batches.list().data
    left = [path for path in (pathlib.Path(beta.state) / "batches").rglob("*") if path.is_file()]
    assert not left

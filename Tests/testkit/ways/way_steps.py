"""The requests of which the ways in `ways_in.py` are made."""

import dataclasses
import json
import re
import secrets
from collections.abc import Callable

import httpx

from testkit.processes import wait_for
from testkit.ways.ruled_sites import SECONDS, RuledSites, User, succeeded
from testkit.ways.traced_text import Text

CHAT = "/v1/chat/completions"
ENDED = ("completed", "incomplete", "failed", "cancelled", "expired")


@dataclasses.dataclass(frozen=True)
class Call:
    """One use of a way."""

    sites: RuledSites
    user: User
    text: Text
    model: str
    #: The id of what the way's `store` has made.
    stored: str = ""


@dataclasses.dataclass(frozen=True)
class Outcome:
    is_success: bool
    #: What the user was told: the answer, or why there is none.
    report: str
    #: The id of the work, if it is stored.
    id: str = ""

    @staticmethod
    def of(answer: httpx.Response) -> "Outcome":
        is_broken_stream = re.search(r'^(data: \{"error"|event: (error|response.failed))', answer.text, re.MULTILINE)
        return Outcome(answer.is_success and not is_broken_stream, f"{answer.status_code} {answer.text}")


# Requests that are answered at once


def messages(call: Call) -> dict:
    return {"messages": [{"role": "user", "content": call.text.value}], "max_tokens": 16}


def text_in(field: str, **more: object) -> Callable[[Call], dict]:
    return lambda call: {field: call.text.value, **more}


def request(path: str, fields: Callable[[Call], dict], headers: dict | None = None, **more: object) -> Callable:
    def use(call: Call) -> Outcome:
        body = {"model": call.model, **fields(call), **more}
        return Outcome.of(call.user.sending(headers or {}).post(path.format(deployment=call.model), body))

    return use


def form(path: str) -> Callable:
    def use(call: Call) -> Outcome:
        parts = {"data": {"model": call.model}, "files": {"image" if "images" in path else "file": call.text.value}}
        return Outcome.of(call.user.request("POST", path.format(deployment=call.model), **parts))

    return use


def idempotent_chat(call: Call) -> Outcome:
    return request(CHAT, messages, {"Idempotency-Key": secrets.token_hex(8)})(call)


def previous_response(call: Call) -> dict:
    return {"input": "Go on.", "previous_response_id": call.stored}


def item_reference(call: Call) -> dict:
    return {"input": [{"type": "item_reference", "id": call.stored}, {"role": "user", "content": "Go on."}]}


INPUT, TASK = text_in("input"), text_in("image", endpoint="segment")


# Work that outlasts its request


def progress(call: Call, collection: str, work: str) -> dict:
    """A batch in OpenAI's form, or a response. If the user has been shut out meanwhile, the operator looks."""
    answer = call.user.get(f"{collection.replace('/messages', '')}/{work}")
    if answer.status_code not in (401, 403, 404):
        return succeeded(answer)
    listed = succeeded(call.sites.operator(call.user.node.settings["site"]).get("/mesh/batches"))["data"]
    # The list begins with all that have not ended.
    return next((entry for entry in listed if entry["id"] == work), {"status": "cancelled"})


def await_end(call: Call, created: httpx.Response, collection: str) -> Outcome:
    """Follows a batch or a background response. One that waits for a quota or a block to end is cancelled."""
    if not created.is_success:
        return Outcome.of(created)
    work = created.json()["id"]

    def stopped() -> dict | None:
        state = progress(call, collection, work)
        is_held_up = re.search("quota|blocked|tokens a", str(state.get("mesh", {}).get("waiting")))
        return state if state["status"] in ENDED or is_held_up else None

    state = wait_for(f"{work} ends", stopped, SECONDS)
    report = json.dumps(state)
    if state["status"] not in ENDED:
        call.user.post(f"{collection}/{work}/cancel")
    elif state.get("error_file_id"):
        report += call.user.get(f"/v1/files/{state['error_file_id']}/content").text
    is_completed = state["status"] == "completed" and not state.get("mesh", {}).get("failed")
    return Outcome(is_completed, report, work)


def background(fields: Callable[[Call], dict]) -> Callable:
    def use(call: Call) -> Outcome:
        created = call.user.post("/v1/responses", {"model": call.model, "background": True, **fields(call)})
        return await_end(call, created, "/v1/responses")

    return use


def upload(call: Call, content: str, purpose: str) -> httpx.Response:
    return call.user.request(
        "POST", "/v1/files", data={"purpose": purpose}, files={"file": (f"{call.text.value}.csv", content)}
    )


def line(call: Call, url: str, fields: Callable[[Call], dict]) -> str:
    return json.dumps({"custom_id": "1", "method": "POST", "url": url, "body": {"model": call.model, **fields(call)}})


def create_batch(call: Call, url: str = CHAT, **more: object) -> httpx.Response:
    body = {"input_file_id": call.stored, "endpoint": url, "completion_window": "24h", **more}
    return call.user.post("/v1/batches", body | {"metadata": {"note": call.text.value}})


def batch_of_file(call: Call) -> Outcome:
    return await_end(call, create_batch(call), "/v1/batches")


def batch(url: str, fields: Callable[[Call], dict]) -> Callable:
    """Uploads one line, and runs it."""

    def use(call: Call) -> Outcome:
        file = upload(call, line(call, url, fields), "batch")
        if not file.is_success:
            return Outcome.of(file)
        return await_end(call, create_batch(dataclasses.replace(call, stored=file.json()["id"]), url), "/v1/batches")

    return use


def create_message_batch(call: Call) -> httpx.Response:
    requests = [{"custom_id": "1", "params": {"model": call.model, **messages(call)}}]
    return call.user.post("/v1/messages/batches", {"requests": requests})


def message_batch(call: Call) -> Outcome:
    return await_end(call, create_message_batch(call), "/v1/messages/batches")


def table(call: Call) -> Outcome:
    task = {"model": call.model, "prompt": "{text}", "parameters": {"max_tokens": 16}}
    return await_end(call, create_batch(call, table=task), "/v1/batches")


def further_part(call: Call) -> Outcome:
    """The text is in the table's second file. The first has no label, and nothing to ask."""
    first = without_headers(call, "").user.request(
        "POST", "/v1/files", data={"purpose": "user_data"}, files={"file": ("first.csv", "id,text\n1,\n")}
    )
    if first.is_error:
        return await_end(call, first, "/v1/batches")
    task = {"model": call.model, "prompt": "{text}", "parameters": {"max_tokens": 16}, "more_file_ids": [call.stored]}
    created = create_batch(dataclasses.replace(call, stored=succeeded(first)["id"]), table=task)
    return await_end(call, created, "/v1/batches")


def retry(call: Call) -> Outcome:
    return await_end(call, call.user.post(f"/v1/batches/{call.stored}/retry", {"model": call.model}), "/v1/batches")


def create_site_batch(call: Call) -> httpx.Response:
    """The text is in the file and in its name, which is all that a node stores."""
    source = call.sites.cluster_files / f"{call.text.value}-{secrets.token_hex(4)}.jsonl"
    source.write_text(line(call, CHAT, messages))
    path = f"/resource_server/{call.model.partition('-')[0]}/vllm/v1/batches"
    return call.user.post(path, {"input_file": str(source), "model": call.model})


def site_batch(call: Call) -> Outcome:
    created = create_site_batch(call)
    if not created.is_success:
        return Outcome.of(created)
    work = created.json()["batch_id"]
    path = f"/resource_server/v1/batches/{work}"
    wait_for(f"{work} ends", lambda: call.user.get(path).json() not in ("pending", "running"), SECONDS)
    return dataclasses.replace(Outcome.of(call.user.get(f"{path}/result")), id=work)


# What users store. Each of these keeps the text at the user's node, and runs it only on that site's models.


def with_own_model(call: Call, kind: str = "chat") -> Call:
    return dataclasses.replace(call, model=f"{call.user.node.settings['site']}-{kind}")


def without_headers(call: Call, stored: str) -> Call:
    """A later request on the same data, which names no label and no site."""
    headers = {name: value for name, value in call.user.headers.items() if not name.startswith("Mesh-")}
    return dataclasses.replace(call, user=dataclasses.replace(call.user, headers=headers), stored=stored)


def id_of(outcome: Outcome) -> str:
    assert outcome.is_success, outcome.report
    return outcome.id


def store_response(call: Call, fields: Callable[[Call], dict] = INPUT) -> dict:
    body = {"model": with_own_model(call).model, "store": True, **fields(call)}
    return succeeded(call.user.post("/v1/responses", body))


def stored_response(call: Call) -> str:
    return store_response(call)["id"]


def stored_item(call: Call) -> str:
    return store_response(call)["output"][0]["id"]


def continued_response(call: Call) -> str:
    return store_response(without_headers(call, stored_response(call)), previous_response)["id"]


def background_response(call: Call) -> str:
    return id_of(background(INPUT)(with_own_model(call)))


def response_of_line(call: Call) -> str:
    work = id_of(batch("/v1/responses", text_in("input", store=True))(with_own_model(call)))
    return succeeded(call.user.get(f"/v1/files/{results_of(call, work)}/content"))["response"]["body"]["id"]


def batch_file(call: Call) -> str:
    return succeeded(upload(call, line(call, CHAT, messages), "batch"))["id"]


def table_file(call: Call) -> str:
    return succeeded(upload(call, f"text\n{call.text.value}\n", "user_data"))["id"]


def ended_batch(call: Call) -> str:
    """Only the request that creates it has the headers."""
    call = with_own_model(call)
    return id_of(batch_of_file(dataclasses.replace(call, stored=batch_file(without_headers(call, "")))))


def results_of(call: Call, work: str) -> str:
    return succeeded(call.user.get(f"/v1/batches/{work}"))["output_file_id"]


def results_file(call: Call) -> str:
    return results_of(call, ended_batch(call))


def results_of_upload(call: Call) -> str:
    """Only the upload has the headers."""
    call = with_own_model(call)
    return results_of(call, id_of(batch_of_file(without_headers(call, batch_file(call)))))


def ended_message_batch(call: Call) -> str:
    return id_of(message_batch(with_own_model(call)))


def failed_table(call: Call) -> str:
    """Only the request that creates it has the headers."""
    outcome = table(dataclasses.replace(with_own_model(call, "cuts"), stored=table_file(without_headers(call, ""))))
    assert outcome.id and not outcome.is_success, outcome.report
    return outcome.id


def retried_table(call: Call) -> str:
    return id_of(retry(with_own_model(without_headers(call, failed_table(call)))))


def ended_site_batch(call: Call) -> str:
    return id_of(site_batch(with_own_model(call, "files")))


def pending_site_batch(call: Call) -> str:
    return succeeded(create_site_batch(with_own_model(call, "waits")))["batch_id"]


def running(create: Callable[[Call], httpx.Response]) -> Callable[[Call], str]:
    def store(call: Call) -> str:
        call.text.held_at = call.user.node.settings["site"]
        created = succeeded(create(with_own_model(call)))
        wait_for("the server has the text", lambda: call.text.arrivals, SECONDS)
        return created["id"]

    return store


def create_batch_with_file(call: Call) -> httpx.Response:
    return create_batch(dataclasses.replace(call, stored=batch_file(call)))

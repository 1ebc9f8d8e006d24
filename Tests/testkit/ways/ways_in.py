"""The ways by which users run their texts on a model, store them and read them: the rows of the table."""

import dataclasses
from collections.abc import Callable

from testkit.ways.ruled_sites import FAR, GONE, HOME, LINKED, STORE
from testkit.ways.way_steps import (
    CHAT,
    INPUT,
    TASK,
    Call,
    Outcome,
    background,
    background_response,
    batch,
    batch_file,
    batch_of_file,
    continued_response,
    create_batch_with_file,
    create_message_batch,
    ended_batch,
    ended_message_batch,
    ended_site_batch,
    failed_table,
    form,
    further_part,
    idempotent_chat,
    item_reference,
    message_batch,
    messages,
    pending_site_batch,
    previous_response,
    request,
    response_of_line,
    results_file,
    results_of_upload,
    retried_table,
    retry,
    running,
    site_batch,
    stored_item,
    stored_response,
    table,
    table_file,
    text_in,
)


@dataclasses.dataclass(frozen=True)
class Way:
    name: str
    #: As in /openapi.json.
    route: str
    #: Uses the way at `home`, and waits until the work has ended or cannot go on.
    use: Callable[[Call], Outcome]
    model: str = "chat"
    #: The site whose server gets the text. None if the way runs nothing.
    runs_at: str | None = FAR
    #: Stores the text that the way then uses, and returns its id.
    store: Callable[[Call], str] | None = None
    #: The site at which `store` does so.
    stored_at: str | None = None
    #: Whether the node goes on with the work after it has answered.
    outlasts_request: bool = False
    #: The site whose node keeps the text on its disk.
    kept_at: str | None = None
    counts_tokens: bool = True
    #: Whether the text first fails at `home`. The user then gets that failure, and not the rule that ruled out `far`.
    falls_back: bool = False
    #: The model that then answers, if it is another.
    second_model: str | None = None
    #: Whether it succeeds whatever the user may see.
    is_list: bool = False
    #: Whether it only ends or deletes something.
    only_removes: bool = False
    is_at_replica: bool = False

    @property
    def is_site_batch(self) -> bool:
        return self.use is site_batch

    @property
    def is_retry(self) -> bool:
        return self.use is retry


def direct_route(path: str, fields: Callable[[Call], dict], **traits: object) -> Way:
    return Way(path, f"POST {path}", request(path, fields), **traits)


def form_route(path: str) -> Way:
    return Way(path, f"POST {path}", form(path), counts_tokens=False)


def first_route(prefix: str, pattern: str, path: str, fields: Callable[[Call], dict]) -> Way:
    name = prefix.replace("{deployment}", "MODEL") + path
    return Way(name, f"POST {pattern}/{{path}}", request(prefix + path, fields), counts_tokens=fields is not TASK)


def stored_work(name: str, route: str, use: Callable, kept_at: str = HOME, **traits: object) -> Way:
    return Way(name, route, use, outlasts_request=True, kept_at=kept_at, **traits)


def here_and_elsewhere(way: Way, store: Callable[[Call], str]) -> list[Way]:
    """A way over data of the user's own node, and over data of another site's."""
    return [
        dataclasses.replace(way, store=store, stored_at=HOME),
        dataclasses.replace(way, store=store, stored_at=STORE, name=f"{way.name}, through another node"),
    ]


def at_replica(way: Way) -> Way:
    """The way at the replica of `home`. Keys, rules and stored data still come from the first node."""

    def use(call: Call) -> Outcome:
        return way.use(dataclasses.replace(call, user=call.user.at(call.sites.replica)))

    return dataclasses.replace(way, name=f"{way.name}, at a replica", use=use, is_at_replica=True)


def reading(name: str, route: str, path: str | None = None, **traits: object) -> Way:
    method, pattern = route.split()

    def use(call: Call) -> Outcome:
        body = {"input_file_id": call.stored} if pattern == "/v1/tables/preview" else None
        answer = call.user.request(method, (path or pattern).format(id=call.stored), json=body)
        is_shown = not traits.get("is_list") or call.stored in answer.text
        return Outcome(answer.is_success and is_shown, f"{answer.status_code} {answer.text}")

    return Way(name, route, use, runs_at=None, **traits)


AZURE = "/openai/deployments/{deployment}"
FIRST_BATCHES = "/resource_server/v1/batches"

REQUESTS = [
    *[direct_route(path, messages) for path in (CHAT, f"{AZURE}/chat/completions", "/v1/messages")],
    *[direct_route(path, text_in("prompt", max_tokens=16)) for path in ("/v1/completions", f"{AZURE}/completions")],
    *[
        direct_route(path, INPUT)
        for path in (
            "/v1/responses",
            "/v1/responses/compact",
            "/v1/embeddings",
            f"{AZURE}/embeddings",
            "/classify",
            "/pooling",
        )
    ],
    *[direct_route(path, text_in("query", documents=["a"])) for path in ("/v1/rerank", "/rerank", "/v2/rerank")],
    *[direct_route(path, text_in("text_1", text_2="a")) for path in ("/v1/score", "/score")],
    *[
        direct_route(path, fields, counts_tokens=False)
        for path, fields in [
            ("/v1/messages/count_tokens", messages),
            ("/v1/responses/input_tokens", INPUT),
            ("/v1/tasks", TASK),
            ("/tokenize", text_in("prompt")),
            ("/v1/tokenize", text_in("prompt")),
            ("/detokenize", text_in("note", tokens=[1])),
            ("/v1/detokenize", text_in("note", tokens=[1])),
            ("/v1/audio/speech", INPUT),
            (f"{AZURE}/audio/speech", INPUT),
            ("/v1/images/generations", text_in("prompt")),
            (f"{AZURE}/images/generations", text_in("prompt")),
        ]
    ],
    *[
        form_route(prefix + path)
        for prefix in ("/v1", AZURE)
        for path in ("/audio/transcriptions", "/audio/translations", "/images/edits")
    ],
    form_route("/v1/images/variations"),
    Way("chat stream", f"POST {CHAT}", request(CHAT, messages, stream=True)),
    Way("messages stream", "POST /v1/messages", request("/v1/messages", messages, stream=True)),
    Way("responses stream", "POST /v1/responses", request("/v1/responses", INPUT, stream=True)),
    Way("idempotent chat", f"POST {CHAT}", idempotent_chat),
    Way("stored response", "POST /v1/responses", request("/v1/responses", INPUT, store=True), kept_at=HOME),
    first_route("/resource_server/far/vllm", "/resource_server", CHAT, messages),
    first_route("/resource_server/far/vllm", "/resource_server", "/v1/messages", messages),
    first_route("/resource_server", "/resource_server", CHAT, messages),
    first_route("/federated", "/federated/v1", "/v1/responses", INPUT),
    first_route("/federated", "/federated/v1", "/v1/tasks", TASK),
    first_route("/deployments/far~{deployment}", "/deployments", CHAT, messages),
    first_route("/deployments/far~{deployment}", "/deployments", "/v1/tasks", TASK),
    Way("group", f"POST {CHAT}", request(CHAT, messages), "group", falls_back=True, second_model="chat"),
    Way(
        "group of tasks",
        "POST /v1/tasks",
        request("/v1/tasks", TASK),
        "group",
        falls_back=True,
        second_model="chat",
        counts_tokens=False,
    ),
    Way(
        "continued stream",
        f"POST {CHAT}",
        request(CHAT, messages, {"Mesh-Resume": "continue"}, stream=True),
        "twin",
        falls_back=True,
    ),
    Way("link", f"POST {CHAT}", request(CHAT, messages), "linked", LINKED),
    Way("direct submission", f"POST {CHAT}", request(CHAT, messages), "direct", GONE),
]

STORED_WORK = [
    stored_work("background response", "POST /v1/responses", background(INPUT)),
    stored_work("batch", "POST /v1/files", batch(CHAT, messages)),
    stored_work("batch of tasks", "POST /v1/batches", batch("/v1/tasks", TASK), counts_tokens=False),
    stored_work("batch over a link", "POST /v1/batches", batch(CHAT, messages), model="linked", runs_at=LINKED),
    stored_work("message batch", "POST /v1/messages/batches", message_batch),
    stored_work("site batch", "POST /resource_server/{path}", site_batch, FAR, model="far-files"),
    stored_work("site batch at home", "POST /resource_server/{path}", site_batch, model="home-files", runs_at=HOME),
]

PREVIOUS_RESPONSE = Way("previous response", "POST /v1/responses", request("/v1/responses", previous_response))

#: Ways that run what the user has stored, each with the function that stores it.
DERIVED_WORK = [
    (PREVIOUS_RESPONSE, stored_response),
    (dataclasses.replace(PREVIOUS_RESPONSE, name="previous of a previous response"), continued_response),
    (Way("item reference", "POST /v1/responses", request("/v1/responses", item_reference)), stored_item),
    (
        Way("compacted response", "POST /v1/responses/compact", request("/v1/responses/compact", previous_response)),
        stored_response,
    ),
    (
        Way(
            "counted response",
            "POST /v1/responses/input_tokens",
            request("/v1/responses/input_tokens", previous_response),
            counts_tokens=False,
        ),
        stored_response,
    ),
    (
        stored_work("previous response in the background", "POST /v1/responses", background(previous_response)),
        stored_response,
    ),
    (stored_work("batch of a file", "POST /v1/batches", batch_of_file), batch_file),
    (stored_work("table", "POST /v1/batches", table), table_file),
    (stored_work("further part of a table", "POST /v1/batches", further_part), table_file),
    (stored_work("new question", "POST /v1/batches", table), failed_table),
    (stored_work("retry", "POST /v1/batches/{id}/retry", retry), failed_table),
]

#: Ways that run nothing, each with the function that stores what they are used on.
READING = [
    (reading("read a response", "GET /v1/responses/{id}"), stored_response),
    (reading("read a continued response", "GET /v1/responses/{id}"), continued_response),
    (reading("read a background response", "GET /v1/responses/{id}"), background_response),
    (reading("read input items", "GET /v1/responses/{id}/input_items"), stored_response),
    (reading("cancel a response", "POST /v1/responses/{id}/cancel", only_removes=True), background_response),
    (reading("delete a response", "DELETE /v1/responses/{id}", only_removes=True), stored_response),
    (reading("describe a file", "GET /v1/files/{id}"), batch_file),
    (reading("download a file", "GET /v1/files/{id}/content"), batch_file),
    (reading("download results", "GET /v1/files/{id}/content"), results_file),
    (reading("download results of an upload", "GET /v1/files/{id}/content"), results_of_upload),
    (reading("delete a file", "DELETE /v1/files/{id}", only_removes=True), batch_file),
    (reading("read a batch", "GET /v1/batches/{id}"), ended_batch),
    (reading("cancel a batch", "POST /v1/batches/{id}/cancel", only_removes=True), running(create_batch_with_file)),
    (reading("delete a batch", "DELETE /v1/batches/{id}", only_removes=True), ended_batch),
    (reading("preview a table", "POST /v1/tables/preview"), table_file),
    (reading("preview a new question", "POST /v1/tables/preview"), failed_table),
    (reading("download a table", "GET /v1/batches/{id}/table"), failed_table),
    (reading("summarize a table", "GET /v1/batches/{id}/summary"), failed_table),
    (reading("download a retried table", "GET /v1/batches/{id}/table"), retried_table),
    (reading("read a message batch", "GET /v1/messages/batches/{id}"), ended_message_batch),
    (reading("download message results", "GET /v1/messages/batches/{id}/results"), ended_message_batch),
    (
        reading("cancel a message batch", "POST /v1/messages/batches/{id}/cancel", only_removes=True),
        running(create_message_batch),
    ),
    (reading("delete a message batch", "DELETE /v1/messages/batches/{id}", only_removes=True), ended_message_batch),
    (reading("read a site batch", "GET /resource_server/{path}", FIRST_BATCHES + "/{id}/result"), ended_site_batch),
    (reading("list site batches", "GET /resource_server/{path}", FIRST_BATCHES, is_list=True), pending_site_batch),
    (
        reading(
            "cancel a site batch", "POST /resource_server/{path}", FIRST_BATCHES + "/{id}/cancel", only_removes=True
        ),
        pending_site_batch,
    ),
]

#: These list only what the site itself stores.
LISTS = [
    reading(f"list {name}", f"GET {path}", f"{path}?limit=100", is_list=True, store=store, stored_at=HOME)
    for name, path, store in [
        ("files", "/v1/files", batch_file),
        ("batches", "/v1/batches", ended_batch),
        ("message batches", "/v1/messages/batches", ended_message_batch),
    ]
]

#: A line has no token, so its response cannot prove its owner to another site.
RESPONSE_OF_LINE = dataclasses.replace(
    PREVIOUS_RESPONSE, name="previous response of a batch line", store=response_of_line, stored_at=HOME
)

WAYS_AT_FIRST_NODE = [
    RESPONSE_OF_LINE,
    *REQUESTS,
    *STORED_WORK,
    *LISTS,
    *[placed for way, store in DERIVED_WORK + READING for placed in here_and_elsewhere(way, store)],
]

#: One way of each kind.
REPLICATED = (CHAT, "batch", "table", "previous response", "download results", "cancel a batch", "list batches")
WAYS = WAYS_AT_FIRST_NODE + [at_replica(way) for way in WAYS_AT_FIRST_NODE if way.name in REPLICATED]

"""Texts that can be traced to each server that receives them, and the stand-in server that reports them."""

import dataclasses
import json
import re
import secrets
import select
import threading

from testkit.inference.server_stand_in import Handler, StandIn, chunk, completion
from testkit.processes import POLL_SECONDS

#: The server's models. All but the first fail in the way that their name says.
WORKS, FAILS, CUTS_ANSWER, BREAKS_STREAM = UPSTREAM_MODELS = ("works", "fails", "cuts-answer", "breaks-stream")
#: The node translates these to chat completions.
LACKING_ROUTES = ("/v1/messages", "/v1/messages/count_tokens", "/v1/responses")
TEXT_PATTERN = re.compile(rb"traced[0-9a-f]{24}")


@dataclasses.dataclass
class Text:
    """A user's text. It also decides how servers answer a request that has it."""

    value: str = dataclasses.field(default_factory=lambda: f"traced{secrets.token_hex(12)}")
    #: The site of each server that has received it, in order.
    arrivals: list[str] = dataclasses.field(default_factory=list)
    #: What the server counts for it.
    tokens: int = 5
    #: This site's server keeps the first `held_requests` waiting until `released`, and then fails them.
    held_at: str | None = None
    held_requests: int = 1
    released: threading.Event = dataclasses.field(default_factory=threading.Event)
    #: How many of those the node has given up, by closing their connection.
    abandoned_requests: int = 0
    #: The ids of those that the server has failed. A request may fail over to the same server, and then fails again.
    #: That is no new arrival: only a new request must pass the rules again.
    failed_request_ids: set[str] = dataclasses.field(default_factory=set)


class TracingServer(StandIn):
    """One site's server for all routes. It answers with the text that it got."""

    def __init__(self, site: str, texts: dict[str, Text]):
        super().__init__()
        self.site = site
        self.texts = texts
        self.cards = [{"id": name} for name in UPSTREAM_MODELS]
        self.set_handler(TracingHandler)


class TracingHandler(Handler):
    owner: TracingServer

    def do_POST(self) -> None:
        raw = self.read_body()
        found = TEXT_PATTERN.search(raw)
        if self.path in LACKING_ROUTES:
            return self.answer(404, {"detail": "Not Found"})
        if not found:
            return self.reply(Text("Nothing."), raw)
        text = self.owner.texts[found[0].decode()]
        if self.headers["X-Request-Id"] in text.failed_request_ids:
            return self.refuse(500, "this request fails again")
        is_held = text.held_at == self.owner.site and text.arrivals.count(self.owner.site) < text.held_requests
        text.arrivals.append(self.owner.site)
        if is_held:
            return self.hold(text)
        self.reply(text, raw)

    def hold(self, text: Text) -> None:
        connection = select.poll()
        connection.register(self.connection, select.POLLIN)
        while not text.released.wait(POLL_SECONDS):
            if connection.poll(0):
                text.abandoned_requests += 1
                self.close_connection = True
                return
        if request_id := self.headers["X-Request-Id"]:
            text.failed_request_ids.add(request_id)
        self.refuse(500, "this attempt fails")

    def reply(self, text: Text, raw: bytes) -> None:
        body = json.loads(raw) if raw.startswith(b"{") else {}
        model = body.get("model")
        # Of a continuation, only the answer counts. Other answers stay short: a node reserves quota by their length.
        is_continuation = body.get("continue_final_message")
        usage = {"prompt_tokens": text.tokens, "completion_tokens": text.tokens if is_continuation else 1}
        if model == FAILS:
            self.refuse(500, "this model fails")
        elif model == BREAKS_STREAM:
            self.events([chunk("One")])
        elif body.get("stream"):
            self.events([chunk(f" {text.value}"), chunk("", "stop"), {"choices": [], "usage": usage}, "[DONE]"])
        else:
            message = {"role": "assistant", "content": text.value}
            choice = {"index": 0, "message": message, "finish_reason": "length" if model == CUTS_ANSWER else "stop"}
            self.answer(200, completion(choices=[choice], usage=usage))

"""Three sites: `a` has no model, `b` offers a paid service as `paid`, and `c` its own server as `own`."""

import contextlib
import pathlib
from collections.abc import Iterator

import httpx

from testkit.clients.chat import dialect_body
from testkit.inference.server_stand_in import StandIn
from testkit.rigs.job_sites import Federation, Node
from testkit.rigs.lone_node import entry

KEY = "sk-made/up+key-0123456789"
CHAT, MESSAGES, RESPONSES = "/v1/chat/completions", "/v1/messages", "/v1/responses"
#: Each API, whole and streamed.
WAYS = [(api, stream) for api in (CHAT, MESSAGES, RESPONSES) for stream in (False, True)]
TOKEN_LIMIT = 50


class PaidSites(Federation):
    service: StandIn


@contextlib.contextmanager
def paid_sites(folder: pathlib.Path) -> Iterator[PaidSites]:
    """The group `any` falls back from `paid` to `own`."""
    with contextlib.closing(StandIn()) as service, contextlib.closing(StandIn()) as own:
        service.key = KEY
        paid = entry(service, "paid")
        paid["backend"] |= {"hosted": True, "keyEnvironment": "SERVICE_KEY"}
        models = [], [paid], [entry(own, "own")]
        with PaidSites(folder, {"SERVICE_KEY": KEY}, *models, modelGroups={"any": ["paid", "own"]}) as sites:
            sites.service = service
            for node in sites.nodes:
                node.await_state("running", "paid")
                node.await_state("running", "own")
            yield sites


def ask(node: Node, api: str, stream: bool, model: str = "paid", **fields: object) -> httpx.Response:
    return node.client.post(api, json=dialect_body(api, model, "Hello.", TOKEN_LIMIT, stream=stream, **fields))

"""Two linked federations. Both have a site `lab`, so that no rule can hold by a site's name alone."""

import contextlib
import pathlib

from testkit.certificates import DAY, Authority
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.job_sites import SECONDS, Node, Sites


class Side(Sites):
    admitted = ("lab", "other")
    certificate_life = 7 * DAY

    def __init__(self, folder: pathlib.Path, federation: str):
        contextlib.ExitStack.__init__(self)
        self.federation = federation
        self.folder = folder / federation
        self.folder.mkdir()
        self.environment = None
        self.authority = Authority(federation, self.folder / "ca")
        self.nodes = []
        self.gateway = f"127.0.0.1:{free_port()}"

    def link(self, **changes: object) -> dict:
        """The entry for this federation in another's `links`."""
        return {"federation": self.federation, "caFile": str(self.authority.file), "gateways": [self.gateway],
                "takes": ["*"], "offers": {"models": ["*"]}, **changes}

    def add_gateway(self, links: list[dict], program: pathlib.Path = PROGRAM, **settings: object) -> Node:
        listen = {"api": f"127.0.0.1:{free_port()}", "mesh": self.gateway}
        return self.add("lab", "n1", program, None, listen=listen, links=links, **settings)


class LinkedSites(contextlib.ExitStack):
    def __init__(self, folder: pathlib.Path):
        super().__init__()
        self.north = self.enter_context(Side(folder, "north"))
        self.south = self.enter_context(Side(folder, "south"))

    def lend(self, models: list[dict], lender: pathlib.Path = PROGRAM, guest: pathlib.Path = PROGRAM,
             **settings: object) -> tuple[Node, Node]:
        """Starts a node of the south with these models, and one of the north. Only the north connects."""
        south = self.south.add_gateway([self.north.link(gateways=[])], lender, models=models, **settings)
        north = self.north.add_gateway([self.south.link()], guest, **settings)
        wait_for("the offers", lambda: north.read("/mesh/catalog")["models"], SECONDS)
        return south, north

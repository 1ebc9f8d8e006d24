"""Sites that each serve the model `m` from a pool of running servers. Users can enter at any of them."""

import contextlib
import hashlib
import pathlib

from testkit.certificates import Authority
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.job_sites import SECONDS, Node, Sites
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.tcp_relay import DistantRelay

#: Further users. Only a token that looks random proves at one site what it owns at another.
USER_TOKENS = [hashlib.sha256(f"user{number}".encode()).hexdigest() for number in range(8)]


def token_settings() -> list[dict]:
    holders = [(role, role, token) for role, token in TOKENS.items()]
    holders += [(f"user{number}", "user", token) for number, token in enumerate(USER_TOKENS)]
    return [{"name": name, "role": role, "sha256": hashlib.sha256(token.encode()).hexdigest()}
            for name, role, token in holders]


class PooledSites(Sites):
    def __init__(self, folder: pathlib.Path, pools: dict[str, list[str]], *, backend: dict | None = None,
                 programs: dict[str, pathlib.Path] | None = None, round_trip_seconds: float = 0, model: str = "m",
                 model_settings: dict | None = None, **settings: object):
        """`pools` has each site's server URLs, in the order of `nodes`. `backend` has settings such as `slots`."""
        contextlib.ExitStack.__init__(self)
        self.folder = folder
        self.environment = None
        self.nodes = []
        self.admitted = tuple(pools)
        self.authority = Authority("tests", folder / "ca")
        settings = {"loops": 1, "tokens": token_settings(), **settings}
        seeds: list[str] = []
        try:
            for site, urls in pools.items():
                servers = {"urls": urls} if len(urls) > 1 else {"url": urls[0]}
                entry = {"id": model, "backend": {"kind": "openai", **servers, **(backend or {})},
                         **(model_settings or {})}
                port = free_port()
                address = self._public_address(port, round_trip_seconds)
                self.add(site, "n1", program=(programs or {}).get(site, PROGRAM), seeds=seeds, models=[entry],
                         listen={"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{port}"},
                         advertise={"mesh": f"https://{address}"}, **settings)
                seeds.append(address)
            wait_for("each node sees all sites", lambda: all(map(self._sees_all_sites, self.nodes)), SECONDS)
        except BaseException:
            self.close()
            raise

    def _public_address(self, port: int, round_trip_seconds: float) -> str:
        if round_trip_seconds:
            port = self.enter_context(contextlib.closing(DistantRelay(port, round_trip_seconds))).port
        return f"127.0.0.1:{port}"

    def _sees_all_sites(self, node: Node) -> bool:
        [model] = [model for model in node.read("/mesh/catalog")["models"] if not model["sites"][0].get("parent")]
        return sum(site["state"] == "running" for site in model["sites"]) == len(self.nodes)

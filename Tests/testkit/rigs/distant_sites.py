"""Four sites that are an ocean apart. Users ask at `entry`, which has no model.

`far` has the models `m` and `twin`. `other` has `twin` too, as the second choice, and is the carrier of `secluded`,
which has `carried`.
"""

import contextlib
import json
import pathlib
import random
import select
import signal
import ssl
import threading
from http.server import ThreadingHTTPServer

import httpx

from testkit.certificates import Authority
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.namespace import Host
from testkit.rigs.nodes import TOKENS, serving, tell, write_configuration
from testkit.rigs.wan import Network
from testkit.stand_ins.servers import JSONHandler

ROUND_TRIP = 0.1
API, MESH, SERVER = 8101, 8201, 8000
MODELS = {"entry": [], "far": ["m", "twin"], "other": ["twin"], "secluded": ["carried"]}
DATA = {"classes": {"phi": {"paths": ["onSite", "peer"]}, "public": {"paths": ["onSite", "peer"], "cacheable": True}}}
WORDS = pathlib.Path(__file__).read_text().split()


def text(size: int) -> str:
    """Text that has not been sent before."""
    return " ".join(random.choices(WORDS, k=size // 3))[:size]


def chat(model: str, *turns: str, stream: bool = True, **fields: object) -> dict:
    return {"model": model, "stream": stream, **fields,
            "messages": [{"role": "user", "content": turn} for turn in turns or ["Hello."]]}


class Handler(JSONHandler):
    """A stand-in for a server that answers at once. With `"user": "hold"`, it waits for the test before its end."""

    server: "Server"

    def do_GET(self):
        models = [{"id": name, "max_model_len": 4_000_000} for name in self.server.models]
        self.answer(*((200, {"data": models}) if self.path == "/v1/models" else (404, {})))

    def do_POST(self):
        raw = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path != "/v1/chat/completions":
            return self.answer(404, {})
        self.server.bodies.append(raw)
        is_stream, is_held = b'"stream":true' in raw[:100].replace(b" ", b""), b'"hold"' in raw[:100]
        if is_stream:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
                             + self.event({"delta": {"content": "Hello"}, "finish_reason": None}))
        if is_held and not self.await_release():
            self.close_connection = True
        elif is_stream:
            self.wfile.write(self.event({"delta": {}, "finish_reason": "stop"}) + b"e\r\ndata: [DONE]\n\n\r\n0\r\n\r\n")
        else:
            message = {"role": "assistant", "content": "Hello"}
            self.answer(200, {"choices": [{"index": 0, "message": message, "finish_reason": "stop"}]})

    @staticmethod
    def event(choice: dict) -> bytes:
        data = f"data: {json.dumps({'choices': [{'index': 0, **choice}]})}\n\n".encode()
        return b"%x\r\n%s\r\n" % (len(data), data)

    def await_release(self) -> bool:
        """False if the client has left."""
        self.server.held.add(self)
        try:
            while not self.server.release.wait(0.05):
                if select.select([self.connection], [], [], 0)[0]:
                    return False
            return True
        finally:
            self.server.held.remove(self)


class Server(ThreadingHTTPServer):
    daemon_threads, request_queue_size = True, 256

    def __init__(self, models: list[str]):
        super().__init__(("", SERVER), Handler)
        self.models = models
        self.bodies: list[bytes] = []
        self.held: set[Handler] = set()
        self.release = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """Clients vanish."""


class Site:
    def __init__(self, name: str, host: Host, web: Authority):
        self.name, self.host = name, host
        self.api = f"http://127.0.0.1:{API}" if name == "entry" else f"https://{host.address}:{API}"
        self.client = httpx.Client(
            base_url=self.api, headers={"Authorization": f"Bearer {TOKENS['user']}"}, timeout=SECONDS,
            verify=ssl.create_default_context(cafile=web.file), limits=httpx.Limits(max_connections=None))
        with host.entered():
            self.server = Server(MODELS[name])

    def operate(self, method: str, path: str, **options: object) -> httpx.Response:
        """A request of the site's operator, on its own host."""
        with self.host.entered():
            return self.client.request(method, path, headers={**OPERATOR, "Connection": "close"},
                                       **options).raise_for_status()

    def offer(self, model: dict) -> None:
        path = self.log.with_suffix(".json5")
        settings = json.loads(path.read_text())
        path.write_text(json.dumps({**settings, "models": [*settings["models"], model]}))
        self.process.send_signal(signal.SIGHUP)

    def metric(self, name: str) -> float:
        [line] = [line for line in self.operate("GET", "/metrics").text.splitlines() if line.startswith(f"{name} ")]
        return float(line.rpartition(" ")[2])


class DistantSites(contextlib.ExitStack):
    """The calling thread, and those that it starts, are on the host of `entry` meanwhile."""

    def __init__(self, folder: pathlib.Path, **settings: object):
        super().__init__()
        self.folder = folder
        self.authority, self.web = Authority("tests", folder / "mesh"), Authority("web", folder / "web")
        try:
            self.network = self.enter_context(Network(len(MODELS), ROUND_TRIP))
            self.sites = [Site(name, host, self.web) for name, host in zip(MODELS, self.network.hosts)]
            self.entry, self.far, self.other, self.secluded = self.sites
            for site in self.sites:
                self.start(site, settings)
            self.enter_context(self.entry.host.entered())
            self.await_health()
        except BaseException:
            self.close()
            raise

    def start(self, site: Site, settings: dict) -> None:
        address, seed = site.host.address, f"{self.other.host.address}:{MESH}"
        web = self.web.issue(site.name, "n1", identities=[], address=address)
        own = {"entry": {"routing": {"models": [{"id": "twin", "policy": "pinned", "sites": ["far", "other"]}]}},
               "other": {"carrier": {"enabled": True}}, "secluded": {"carriers": [seed]}}.get(site.name, {})
        if site is not self.entry:
            own["tls"] = {"certificateFile": str(web.certificate_file), "keyFile": str(web.key_file)}
        models = [{"id": name, "dataClasses": list(DATA["classes"]), "capabilities": ["chat", "tools", "images"],
                   "backend": {"kind": "openai", "url": f"http://127.0.0.1:{SERVER}/v1", "slots": 128}}
                  for name in MODELS[site.name]]
        path = write_configuration(
            self.folder, self.authority.issue(site.name, "n1"), "tests", site.name, "n1",
            [] if site is self.other else [seed], loops=2, models=models, data=DATA,
            listen={"api": site.api.partition("//")[2], "mesh": f"{address}:{MESH}"}, **own, **settings)
        tell(path, [self.authority.admission(name) for name in MODELS])
        assert (checked := run("check", path)).returncode == 0, checked.stderr
        with site.host.entered():
            site.process, site.log = self.enter_context(serving(path))
        self.callback(site.client.close)
        self.callback(site.server.server_close)
        self.callback(site.server.shutdown)

    def ask(self, body: dict, headers: dict | None = None) -> httpx.Response:
        return self.entry.client.post("/v1/chat/completions", json=body, headers=headers)

    def await_health(self) -> None:
        """Waits until every model is answered by its first choice."""
        for model, site in (("m", "far"), ("twin", "far"), ("twin@other", "other"), ("carried", "secluded")):
            wait_for(f"{site} answers {model}", lambda model=model, site=site: (answer := self.ask(chat(model)))
                     .is_success and answer.headers["X-Mesh-Site"] == site, SECONDS)

"""A reload reads the certificate authorities of backends and traces again. For syslog see test_bad_days.py."""

import contextlib
import json
import pathlib
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from http.server import ThreadingHTTPServer

import pytest

from testkit.certificates import Authority
from testkit.inference.stub import Stub
from testkit.processes import wait_for
from testkit.rigs.place import Place
from testkit.stand_ins.collector import Collector

SECONDS = 60


class ServerTLS:
    """Makes a server speak TLS, with a certificate whose authority can change."""

    def __init__(self, server: ThreadingHTTPServer, authority: Authority):
        self.url = f"https://localhost:{server.server_address[1]}"
        self.rejections = 0
        self.connections: list[ssl.SSLSocket] = []
        self.present(authority)
        self.handle, server.finish_request = server.finish_request, self.serve

    def present(self, authority: Authority) -> None:
        """Also ends all connections, as a restart would: only a handshake checks a certificate."""
        identity = authority.issue("site", "server")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.certificate_file, identity.key_file)
        self.context = context
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def serve(self, plain: socket.socket, address: tuple[str, int]) -> None:
        context = self.context
        with context.wrap_socket(plain, server_side=True, do_handshake_on_connect=False) as connection:
            self.connections.append(connection)
            try:
                if context is self.context:
                    connection.do_handshake()
                    self.handle(connection, address)
            except OSError as error:
                self.rejections += "UNKNOWN_CA" in str(error)

    def await_rejection(self, place: Place) -> None:
        before = self.rejections

        def is_rejected() -> bool:
            with contextlib.suppress(AssertionError):
                place.chat()
            return self.rejections > before

        wait_for("the node rejects the certificate", is_rejected, SECONDS)


@pytest.fixture
def old(tmp_path: pathlib.Path) -> Authority:
    return Authority("old", tmp_path / "old")


@pytest.fixture
def new(tmp_path: pathlib.Path) -> Authority:
    return Authority("new", tmp_path / "new")


@pytest.fixture
def backend(tmp_path: pathlib.Path, old: Authority) -> Iterator[tuple[Place, ServerTLS]]:
    with contextlib.closing(Stub()) as stub:
        place, tls = Place(tmp_path, stub, health={"intervalSeconds": 0.1}), ServerTLS(stub.server, old)
        place.settings["models"][0]["backend"].update(url=f"{tls.url}/v1", caFile=str(old.file))
        place.configuration.write_text(json.dumps(place.settings))
        yield place, tls


def reload(place: Place, process: subprocess.Popen) -> bool:
    """Whether the node accepts its first reload."""
    process.send_signal(signal.SIGHUP)
    wait_for("the reload ends", lambda: "reloaded: " in place.log(), SECONDS)
    return "not reloaded: " not in place.log()


def test_reload_replaces_the_authority_of_a_backend(backend: tuple[Place, ServerTLS], old: Authority, new: Authority):
    place, tls = backend
    with place.running() as process:
        wait_for("the old authority is trusted", place.chat, SECONDS)
        old.file.write_bytes(new.file.read_bytes())
        assert reload(place, process)
        tls.present(old)
        tls.await_rejection(place)
        tls.present(new)
        wait_for("the new authority is trusted", place.chat, SECONDS)


def test_invalid_file_keeps_the_authority_of_a_backend(backend: tuple[Place, ServerTLS], old: Authority):
    place, tls = backend
    with place.running() as process:
        old.file.write_text("no certificate")
        assert not reload(place, process)
        assert str(old.file) in place.log()
        tls.present(old)
        wait_for("the old authority is still trusted", place.chat, SECONDS)


def test_reload_replaces_the_authority_of_traces(tmp_path: pathlib.Path, stub: Stub, old: Authority, new: Authority):
    with contextlib.closing(Collector()) as collector:
        tls = ServerTLS(collector.server, old)
        place = Place(tmp_path, stub, tracing={"endpoint": tls.url, "caFile": str(old.file), "ratio": 1})
        with place.running() as process:
            wait_for("the old authority is trusted", lambda: place.chat() and collector.bodies, SECONDS)
            old.file.write_bytes(new.file.read_bytes())
            assert reload(place, process)
            tls.present(old)
            tls.await_rejection(place)
            collector.bodies.clear()
            tls.present(new)
            wait_for("the new authority is trusted", lambda: place.chat() and collector.bodies, SECONDS)

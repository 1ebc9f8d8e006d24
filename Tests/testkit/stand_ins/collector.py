"""Takes traces as an OpenTelemetry collector does, and holds them against OTLP's own definition."""

import base64
import dataclasses
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span as Message


@dataclasses.dataclass(frozen=True)
class Span:
    """One span, and the node that told of it."""
    node: str
    message: Message

    @property
    def id(self) -> str:
        return self.message.span_id.hex()

    @property
    def parent(self) -> str:
        return self.message.parent_span_id.hex()

    @property
    def attributes(self) -> dict[str, object]:
        return values(self.message.attributes)


def values(attributes) -> dict[str, object]:
    found = {one.key: getattr(one.value, one.value.WhichOneof("value")) for one in attributes}
    assert len(found) == len(attributes), "an attribute stands twice"
    return found


class Collector:
    def __init__(self):
        self.headers: list[dict[str, str]] = []
        self.bodies: list[bytes] = []
        self.problems: list[str] = []
        self.answer = b"{}"
        self.refusals = 0  # so many messages more are answered with 503
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), type("Bound", (Handler,), {"collector": self}))
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()

    def spans(self, trace: str) -> list[Span]:
        found = []
        for body in list(self.bodies):
            for group in read(body).resource_spans:
                node = values(group.resource.attributes)["service.instance.id"]
                found += [Span(node, span) for scope in group.scope_spans for span in scope.spans
                          if span.trace_id.hex() == trace]
        return found


def read(body: bytes) -> ExportTraceServiceRequest:
    """Every name and type as the definition has it; an id is in hexadecimal, where JSON of other protocols has base64."""
    def converted(value: object) -> object:
        if isinstance(value, list):
            return [converted(item) for item in value]
        if not isinstance(value, dict):
            return value
        return {key: base64.b64encode(bytes.fromhex(item)).decode() if key in ("traceId", "spanId", "parentSpanId")
                else converted(item) for key, item in value.items()}

    message = json_format.ParseDict(converted(json.loads(body)), ExportTraceServiceRequest())
    for group in message.resource_spans:
        for span in (span for scope in group.scope_spans for span in scope.spans):
            assert len(span.trace_id) == 16 and len(span.span_id) == 8 and len(span.parent_span_id) in (0, 8)
            assert 0 < span.start_time_unix_nano <= span.end_time_unix_nano and span.name and span.kind
    return message


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    collector: Collector

    def log_message(self, *_):
        pass

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = 200
        if self.path != "/v1/traces" or self.headers["Content-Type"] != "application/json":
            self.collector.problems.append(f"{self.path} {self.headers['Content-Type']}")
            status = 400
        elif self.collector.refusals > 0:
            self.collector.refusals -= 1
            status = 503
        else:
            self.collector.headers.append(dict(self.headers.items()))
            self.collector.bodies.append(body)
        answer = self.collector.answer
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(answer)))
        self.send_header("Retry-After", "nan")  # No number that anybody can wait for.
        self.end_headers()
        self.wfile.write(answer)

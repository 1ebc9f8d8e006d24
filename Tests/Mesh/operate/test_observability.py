"""What operators see of requests: traces, metrics and logs, read by the tools that are made for them."""

import hashlib
import json
import pathlib
import re
import secrets
import subprocess

import httpx
import pytest
import yaml
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for, wait_until_gone
from testkit.rigs.harness import ROOT, Mesh, run, write_topology
from testkit.stand_ins.collector import Collector, Span

SENT_SECONDS = 20
RESTED_SECONDS = 70  # a site that failed is passed over for a while
SCRAPED_SECONDS = 60
DEPLOY = ROOT / "deploy"
ALERTS = yaml.safe_load((DEPLOY / "prometheus/alerts.yml").read_text())["groups"][0]["rules"]
DASHBOARD = json.loads((DEPLOY / "grafana/meshnode.json").read_text())
QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]


@pytest.fixture(scope="module")
def collector():
    server = Collector()
    yield server
    server.close()


@pytest.fixture(scope="module")
def server():
    stub = Stub()
    yield stub
    stub.close()


@pytest.fixture(scope="module")
def observed(tmp_path_factory: pytest.TempPathFactory, collector: Collector, server: Stub):
    folder = tmp_path_factory.mktemp("observed")
    headers = folder / "headers"
    headers.touch(0o600)
    headers.write_text("X-Scope-OrgID: a tenant\n")
    topology = write_topology(
        "observed.json5", folder, COLLECTOR_PORT=collector.port, STUB_PORT=server.port, HEADERS_FILE=headers)
    with Mesh(topology, folder) as running:
        yield running


# Traces

WAY = {"alpha/a1", "gamma/g1"}


def spans(collector: Collector, trace: str, nodes: set[str] = WAY) -> list[Span]:
    """All spans of a trace, once each of these nodes has told its own."""
    wait_for(f"spans of {nodes}", lambda: nodes <= {span.node for span in collector.spans(trace) if span.message.kind == 2},
             SENT_SECONDS)
    return collector.spans(trace)


def test_a_trace_over_three_nodes(observed: Mesh, collector: Collector, server: Stub):
    def try_two() -> tuple[str, str, str, httpx.Response] | None:
        trace, client, marker = secrets.token_hex(16), secrets.token_hex(8), secrets.token_hex(8)
        headers = {"traceparent": f"00-{trace}-{client}-01", "tracestate": "vendor=x"}
        answer = observed.chat("alpha", CHAT_MODEL, headers, text=marker, stream=True)
        assert answer.headers["x-mesh-site"] == "gamma"
        return (trace, client, marker, answer) if "tries=2" in answer.headers["x-mesh-route"] else None

    trace, client, marker, answer = wait_for("a request that tries beta first", try_two, RESTED_SECONDS)
    found = spans(collector, trace, WAY | {"beta/b1"})
    assert len({span.id for span in found}) == len(found)

    def one(node: str, name: str, **attributes: str) -> Span:
        matching = [span for span in found if (span.node, span.message.name) == (node, name)
                    and attributes.items() <= {key.rpartition(".")[2]: value for key, value in span.attributes.items()}.items()]
        assert len(matching) == 1, (node, name, attributes, [(span.node, span.message.name) for span in found])
        return matching[0]

    route = "POST /v1/chat/completions"
    entry = one("alpha/a1", route)
    failed, answered = one("alpha/a1", "try", site="beta"), one("alpha/a1", "try", site="gamma")
    refused, served = one("beta/b1", route), one("gamma/g1", route)
    backend = one("gamma/g1", f"chat {CHAT_MODEL}")
    assert entry.parent == client
    assert failed.parent == answered.parent == entry.id
    assert refused.parent == failed.id and served.parent == answered.id
    assert one("gamma/g1", "queue").parent == backend.parent == served.id
    assert {span.parent for span in found if span.message.name == "choose"} == {entry.id}

    assert failed.message.status.code == 2 and failed.attributes["meshnode.outcome"] == "failed"
    assert answered.attributes["meshnode.outcome"] == "answered" and answered.message.status.code == 0
    assert entry.attributes["http.response.status_code"] == 200 and entry.attributes["http.route"] == "/v1/chat/completions"
    assert entry.attributes["meshnode.request.id"] == answer.headers["x-request-id"] == served.attributes["meshnode.request.id"]
    assert backend.attributes["gen_ai.request.model"] == CHAT_MODEL and backend.attributes["gen_ai.operation.name"] == "chat"
    assert (backend.attributes["gen_ai.usage.input_tokens"], backend.attributes["gen_ai.usage.output_tokens"]) == (3, 5)
    first, = backend.message.events
    assert backend.message.start_time_unix_nano <= first.time_unix_nano <= backend.message.end_time_unix_nano

    sent = {name.lower(): value for name, value in server.request_with(marker)["headers"].items()}
    assert sent["traceparent"] == f"00-{trace}-{backend.id}-01" and sent["tracestate"] == "vendor=x"


def test_a_request_without_a_trace_gets_one_by_its_own_id(observed: Mesh, collector: Collector, server: Stub):
    marker = secrets.token_hex(8)
    answer = observed.chat("alpha", CHAT_MODEL, {"traceparent": "00-none", "tracestate": "vendor=x"}, text=marker)
    trace = answer.headers["x-request-id"].removeprefix("req_")
    root, = (span for span in spans(collector, trace) if not span.parent)
    assert root.node == "alpha/a1"
    assert "tracestate" not in {name.lower() for name in server.request_with(marker)["headers"]}


def test_who_asks_decides(observed: Mesh, collector: Collector, server: Stub):
    trace, marker = secrets.token_hex(16), secrets.token_hex(8)
    observed.chat("alpha", CHAT_MODEL, {"traceparent": f"00-{trace}-{secrets.token_hex(8)}-00"}, text=marker)
    later = observed.chat("alpha", CHAT_MODEL, text="later")
    spans(collector, later.headers["x-request-id"].removeprefix("req_"))
    assert collector.spans(trace) == []
    sent = {name.lower(): value for name, value in server.request_with(marker)["headers"].items()}
    assert sent["traceparent"].startswith(f"00-{trace}-") and sent["traceparent"].endswith("-00")


def test_what_is_refused_is_traced_too(observed: Mesh, collector: Collector):
    answer = httpx.post(f"{observed.node('alpha').api}/v1/chat/completions", json={})
    assert answer.status_code == 401
    span, = spans(collector, answer.headers["x-request-id"].removeprefix("req_"), {"alpha/a1"})
    assert span.attributes["http.response.status_code"] == 401 and span.message.status.code == 0


def test_a_collector_that_is_away_for_a_moment_misses_nothing(observed: Mesh, collector: Collector):
    collector.refusals = 3
    answer = observed.chat("alpha", CHAT_MODEL, text="while it is away")
    spans(collector, answer.headers["x-request-id"].removeprefix("req_"))


def test_absurd_answers_of_a_collector_harm_nobody(observed: Mesh, collector: Collector):
    for rejected in (-2**63, 2**63 - 1, 2**63 - 1):
        collector.answer = json.dumps({"partialSuccess": {"rejectedSpans": str(rejected)}}).encode()
        spans(collector, observed.chat("alpha", CHAT_MODEL, text="an absurd answer").headers["x-request-id"].removeprefix("req_"))
    collector.answer = b"{}"
    spans(collector, observed.chat("alpha", CHAT_MODEL, text="a good one").headers["x-request-id"].removeprefix("req_"))


def test_traces_hold_nothing_of_users(observed: Mesh, collector: Collector):
    marker = secrets.token_hex(8)
    answer = observed.chat("alpha", CHAT_MODEL, text=marker)
    spans(collector, answer.headers["x-request-id"].removeprefix("req_"))
    told = b"".join(collector.bodies)
    for secret in (marker, "from the stub", observed.tokens["user"], "user.name"):
        assert secret.encode() not in told, secret
    assert collector.problems == []
    assert all(headers["X-Scope-OrgID"] == "a tenant" for headers in collector.headers)


# Metrics

def test_openmetrics(observed: Mesh):
    observed.chat("alpha", CHAT_MODEL, text="counted")
    for node in observed.nodes:
        answer = httpx.get(f"{node.api}/metrics", headers={
            **observed.headers("viewer"), "Accept": "application/openmetrics-text;version=1.0.0,text/plain;q=0.5"})
        assert answer.headers["content-type"] == "application/openmetrics-text; version=1.0.0; charset=utf-8"
        families = list(text_string_to_metric_families(answer.text))
        assert len({family.name for family in families}) == len(families) > 60
        assert all(family.documentation for family in families)


def promtool(*arguments: object, **more: object) -> str:
    done = subprocess.run(["promtool", *map(str, arguments)], capture_output=True, text=True, **more)
    return done.stdout + done.stderr if done.returncode else ""


def test_promtool_finds_nothing(observed: Mesh):
    # vLLM's own names have a colon, which is for recorded rules.
    lint = [line for line in promtool("check", "metrics", input=observed.get("/metrics").text).splitlines()
            if not line.startswith("vllm:")]
    assert lint == []
    assert promtool("check", "rules", DEPLOY / "prometheus/alerts.yml") == ""
    assert promtool("check", "config", "--syntax-only", DEPLOY / "prometheus/prometheus.yml") == ""
    assert promtool("test", "rules", DEPLOY / "prometheus/alerts_test.yml") == ""


def test_each_alert_has_a_runbook():
    first, *lines = (ROOT / "docs/monitoring.md").read_text().splitlines()
    title = first.removeprefix("# ")
    for alert in ALERTS:
        assert alert["annotations"]["runbook"] == f"See {alert['alert']} on the page \"{title}\" of MeshNode's manual"
        assert f"### {alert['alert']}" in lines
        assert alert["annotations"]["summary"] and alert["labels"]["severity"] in ("critical", "warning", "info")


class Prometheus:
    """The real one, which asks all nodes of a mesh."""

    def __init__(self, mesh: Mesh, folder: pathlib.Path, every: str = "1s"):
        token = folder / "token"
        token.write_text(mesh.tokens["viewer"])
        configuration = yaml.safe_load((DEPLOY / "prometheus/prometheus.yml").read_text())
        job, = configuration["scrape_configs"]
        job |= {"scheme": "http", "authorization": {"credentials_file": str(token)},
                "static_configs": [{"targets": [node.api.removeprefix("http://") for node in mesh.nodes]}]}
        configuration |= {"global": {"scrape_interval": every, "evaluation_interval": "1s"},
                          "rule_files": [str(DEPLOY / "prometheus/alerts.yml")], "alerting": {}}
        (folder / "prometheus.yml").write_text(yaml.safe_dump(configuration))
        self.url = f"http://127.0.0.1:{free_port()}"
        self.log = (folder / "log").open("wb")
        self.process = subprocess.Popen(
            ["prometheus", f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data",
             f"--web.listen-address={self.url.removeprefix('http://')}"], stdout=self.log, stderr=self.log)

    def read(self, path: str, **parameters: str) -> object:
        answer = httpx.get(f"{self.url}/api/v1/{path}", params=parameters, timeout=10).json()
        assert answer["status"] == "success", (parameters, answer)
        return answer["data"]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        self.log.close()
        wait_until_gone([self.process.pid], 10)


@pytest.fixture(scope="module")
def prometheus(observed: Mesh, tmp_path_factory: pytest.TempPathFactory):
    for _ in range(3):
        observed.chat("alpha", CHAT_MODEL, text="for a dashboard", stream=True)
        observed.chat(observed.node("alpha"), "own")
    running = Prometheus(observed, tmp_path_factory.mktemp("prometheus"))
    yield running
    running.close()


def test_prometheus_reads_every_node_and_finds_all_that_is_asked_for(observed: Mesh, prometheus: Prometheus):
    def is_up() -> bool:
        return len(prometheus.read("query", query='up{job="meshnode"} == 1')["result"]) == len(observed.nodes)

    wait_for("all nodes are asked", is_up, SCRAPED_SECONDS)
    # Only a mesh in trouble has this one: test_findings.py.
    names = {"meshnode_finding", *prometheus.read("label/__name__/values")}
    # This mesh has no jobs. The reference is generated from the program.
    names.update(re.findall(r"`(meshnode_(?:job|scheduler)\w+)`", (ROOT / "docs/reference/metrics.md").read_text()))
    for query in QUERIES + [alert["expr"] for alert in ALERTS]:
        query = query.replace("$__rate_interval", "1m").replace("$instance", ".*").replace("$model", ".*")
        prometheus.read("query", query=query)
        asked = set(re.findall(r"\b(?:meshnode_|vllm:|process_)\w+", query))
        # `up` is Prometheus' own.
        assert asked <= names and (asked or re.match(r"up\b", query)), (query, asked - names)
    rules = prometheus.read("rules")["groups"][0]["rules"]
    assert len(rules) == len(ALERTS)


# Logs

def lines(mesh: Mesh, site: str) -> list[dict]:
    return [json.loads(line) for line in mesh.node_log(mesh.node(site)).splitlines() if line.startswith("{")]


def test_one_line_a_request_by_the_same_id_at_each_node(observed: Mesh):
    marker = secrets.token_hex(8)
    answer = observed.chat("alpha", CHAT_MODEL, text=marker, stream=True)

    def found(site: str) -> list[dict]:
        return [line for line in lines(observed, site) if line.get("requestId") == answer.headers["x-request-id"]]

    wait_for("the lines", lambda: found("alpha") and found("gamma"), SENT_SECONDS)
    (entry,), (served,) = found("alpha"), found("gamma")
    assert (entry["node"], served["node"]) == ("alpha/a1", "gamma/g1")
    assert entry["server"] == "gamma/g1" and served["entry"] == "alpha/a1"
    for line in (entry, served):
        assert line["level"] == "info" and line["message"] == "request" and line["model"] == CHAT_MODEL
        assert (line["status"], line["outcome"], line["inputTokens"], line["outputTokens"]) == (200, "answered", 3, 5)
        assert 0 <= line["firstTokenMilliseconds"] <= line["milliseconds"]
    assert entry["user"] == hashlib.sha256(b"user").hexdigest()[:12]
    assert marker not in observed.log_text() and observed.tokens["user"] not in observed.log_text()


def test_what_is_refused_has_a_line(observed: Mesh):
    answer = httpx.post(f"{observed.node('alpha').api}/v1/chat/completions", json={})
    line = wait_for("the line", lambda: next(
        line for line in lines(observed, "alpha") if line.get("requestId") == answer.headers["x-request-id"]), SENT_SECONDS)
    assert line["status"] == 401 and "user" not in line


def test_the_level_is_changed_while_it_runs(observed: Mesh):
    node = observed.node("beta")
    asked = ("--node", node.api)
    operator = observed.tokens["operator"]
    assert run("log-level", *asked, token=operator).stdout == "info\n"
    assert run("log-level", "error", *asked, token=operator).stdout == "error\n"
    assert observed.get("/mesh/log-level", "operator", node).json() == {"level": "error"}
    assert run("log-level", "info", *asked, token=operator).returncode == 0
    told = [line["message"] for line in lines(observed, "beta") if "set this node's log level" in line["message"]]
    assert len(told) == 2 and "error" in told[0]
    wrong = run("log-level", "loud", *asked, token=operator)
    assert wrong.returncode == 2 and "allowed: debug, info, warning, error" in wrong.stderr
    assert observed.post(node, "/mesh/log-level", role="viewer", json={"level": "debug"}).status_code == 403
    assert observed.post(node, "/mesh/log-level", role="operator", json={"level": 7}).status_code == 400

"""What each view says on a bad day: at seven sites, or at thirty by scripts/bad-day."""

import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import signal
import subprocess
import termios
import time
from collections.abc import Iterator

import httpx
import pytest
from batches.test_batches import ended, line, submit

from operate.test_console import log_in, show
from operate.test_observability import Prometheus
from testkit.clients.browser import Browser, Page
from testkit.processes import wait_for, wait_until_gone
from testkit.rigs.harness import PROGRAM, ROOT, Mesh
from testkit.rigs.nodes import serving

pytestmark = pytest.mark.timeout(900)

SECONDS = 180
BATCHES, LINES = 20, 10
ALERTS = {("nodeLost", "cscs", None), ("nodeLost", "juelich", None), ("modelLost", None, "apertus-70b"),
          ("requestsFail", None, "deepseek-r1"), ("siteFails", "nersc", "qwen3-32b")}


def on_terminal(*words: object, token: str = "") -> tuple[int, str]:
    """A command's exit code and what it prints on 100 columns."""
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (50, 100))
    text = b""
    with subprocess.Popen([PROGRAM, *words], stdout=theirs,
                          env={**os.environ, "MESHNODE_TOKEN": token, "NO_COLOR": "1"}) as process:
        os.close(theirs)
        with contextlib.suppress(OSError):
            while part := os.read(ours, 65536):
                text += part
    os.close(ours)
    return process.returncode, text.decode().replace("\r", "")


@dataclasses.dataclass
class Day:
    mesh: Mesh
    prometheus: Prometheus
    # The error messages that users got, by model.
    errors: dict[str, list[str]] = dataclasses.field(default_factory=lambda: collections.defaultdict(list))

    def note_error(self, site: str, model: str) -> None:
        answer = self.mesh.chat(self.mesh.node(site), model, max_tokens=2)
        if answer.is_error:
            self.errors[model.partition("@")[0]].append(answer.json()["error"]["message"])

    def findings(self, site: str = "argonne") -> list[dict]:
        return self.mesh.get("/mesh/health", node=self.mesh.node(site)).json()["findings"]

    def alerts(self, site: str = "argonne") -> dict[tuple, dict]:
        return {(one["alert"], one["site"], one["model"]): one for one in self.findings(site) if one["alert"]}

    def command(self, *words: str) -> str:
        code, text = on_terminal(*words, "--node", self.mesh.node("argonne").api, token=self.mesh.tokens["operator"])
        assert code == 0, text
        return text

    def configuration(self, site: str) -> pathlib.Path:
        return pathlib.Path(pathlib.Path(f"/proc/{self.mesh.node(site).pid}/cmdline").read_text().split("\0")[3])

    def happen(self) -> None:
        mesh = self.mesh
        mesh.kill(mesh.node("cscs"))
        mesh.kill(mesh.node("juelich"))
        assert mesh.post(mesh.node("riken"), "/mesh/drain", "operator").is_success
        client = mesh.client(mesh.node("argonne"))
        batches = [submit(client, [line(number, "llama-3.3-70b") for number in range(LINES)]) for _ in range(BATCHES)]
        wait_for("the model is lost", lambda: ("modelLost", None, "apertus-70b") in self.alerts(), SECONDS)
        self.note_error("argonne", "apertus-70b")
        for _ in range(20):
            self.note_error("nersc", "qwen3-32b")
        wait_for("six failures",
                 lambda: self.note_error("argonne", "qwen3-32b@nersc") or len(self.errors["qwen3-32b"]) >= 6,
                 SECONDS)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(self.note_error, ["argonne", "oakridge"] * 16, ["deepseek-r1"] * 32))
        assert all(ended(client, batch, SECONDS).request_counts.completed == LINES for batch in batches)


@pytest.fixture(scope="module")
def day(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Day]:
    folder = tmp_path_factory.mktemp("day")
    text = (ROOT / "topology/thirty.json5").read_text()
    if not os.environ.get("MESHNODE_ALL_SITES"):
        text = text.partition("// The others stay well.")[0] + "]}"
    (folder / "sites.json5").write_text(text)
    began = time.monotonic()
    with Mesh(folder / "sites.json5", folder, ready_seconds=600) as mesh:
        print(f"\n{len(mesh.nodes)} sites were ready after {time.monotonic() - began:.0f} s")
        with contextlib.closing(Prometheus(mesh, folder, every="5s")) as prometheus:
            wait_for("all nodes are scraped",
                     lambda: len(prometheus.read("query", query="meshnode_findings")["result"]) == len(mesh.nodes),
                     SECONDS)
            one = Day(mesh, prometheus)
            one.happen()
            yield one


@pytest.mark.parametrize("site", ["argonne", "tacc"])
def test_findings_count_what_users_saw(day: Day, site: str):
    def are_complete() -> bool:
        counted = {model: one["requests"] for (_, _, model), one in day.alerts(site).items() if model}
        return set(day.alerts(site)) == ALERTS and counted == {model: len(all) for model, all in day.errors.items()}

    wait_for("each cause has one finding", are_complete, SECONDS)
    found = day.findings(site)
    assert found[0]["model"] == "deepseek-r1" and "1 slot" in found[0]["what"]
    # It names the last failure. If another node has worded that, only the caller got those words.
    reasons = [*day.errors["deepseek-r1"], "site tacc is at capacity: no slot became free in time"]
    assert any(reason in found[0]["what"] for reason in reasons)
    assert all(one["since"] and one["advice"] for one in found if one["alert"])
    assert {"riken/n1 is draining", "mistral-large is down to its last site, argonne"} <= {one["what"] for one in found}


def test_a_batch_line_counts_once(day: Day):
    rows = day.mesh.get("/mesh/usage?by=model").json()["rows"]
    assert [row["failures"] for row in rows if row["model"] == "llama-3.3-70b"] == [0]
    assert day.mesh.get("/mesh/receipts?outcome=failed&model=llama-3.3-70b").json()["receipts"] == []
    metrics = day.mesh.get("/metrics").text
    assert re.search(r"^meshnode_batch_retries_total [1-9]", metrics, re.MULTILINE)
    assert 'model="qwen3-32b",site="nersc",outcome="failed"' in metrics


def test_commands_agree_and_fit_100_columns(day: Day):
    commands = ["status", "top --once", "models", "history", "peers", "events --kind model", "route qwen3-32b",
                "receipts --limit 5", "usage --by model,site", "batch list", "audit list", "federation members"]
    said = {command: day.command(*command.split()) for command in commands}
    _, said["doctor"] = on_terminal("doctor", "--config", day.configuration("argonne"))
    for command in [*commands[:4], "doctor"]:
        print(f"\n$ meshnode {command}\n{said[command]}")
    # A path is never broken.
    assert [row for text in said.values() for row in text.splitlines() if len(row) > 100 and " " in row[19:]] == []
    assert len({re.search(r"of\s(\d+)\sslots", said[command])[1] for command in commands[:2]}) == 1
    assert all("requests for deepseek-r1 failed" in said[command] for command in commands[:3])
    assert said["models"].splitlines()[1].startswith("apertus-70b")
    assert "nothing is wrong with" in said["doctor"]
    assert max(map(len, day.command("status", "--wide").splitlines())) > 100


def test_one_alert_for_each_cause(day: Day):
    def active() -> list[tuple[str, str]]:
        labels = [alert["labels"] for alert in day.prometheus.read("alerts")["alerts"]]
        return sorted((one["alertname"], one.get("site") or one.get("model") or one["instance"]) for one in labels)

    expected = [("MeshNodeModelAway", "apertus-70b"), ("MeshNodePeersAway", "cscs"), ("MeshNodePeersAway", "juelich"),
                ("MeshNodeRequestsFail", "deepseek-r1"), ("MeshNodeSiteFails", "nersc")]
    try:
        wait_for("these alerts and no others", lambda: active() == expected, SECONDS)
    finally:
        print("\nPrometheus:", *active(), sep="\n  ")


def test_the_console(day: Day, tmp_path: pathlib.Path):
    pictures = pathlib.Path(os.environ.get("MESHNODE_PICTURES", tmp_path))
    with Browser(tmp_path) as browser:
        page = Page(browser)
        log_in(page, day.mesh.node("argonne"), day.mesh.tokens["viewer"])
        page.wait("document.querySelector('.troubles a')?.innerText.includes('deepseek-r1')", SECONDS)
        for width in (1400, 420):
            page.show_as(width, 900)
            page.wait(f"document.querySelector('.map svg').clientWidth <= {width}")
            page.picture(pictures / f"bad-day-{width}.png")
        named = page.evaluate("[...document.querySelectorAll('.spot:not(.good) .name')].map(one => one.textContent)")
        assert {"cscs", "juelich", "nersc", "riken"} <= set(named)
        assert page.evaluate("[...document.querySelectorAll('.busy')].every(one => one.getBoundingClientRect().right "
                             "<= 420)")
        show(page, "#/model/apertus-70b", "available at no site")
        show(page, page.evaluate("document.querySelector('.troubles p a').hash"), "History", "cscs/n1")
        assert page.errors == []


def test_the_whole_federation_restarts_and_remembers(day: Day):
    before = day.mesh.get("/mesh/history?site=cscs").json()["changes"]
    assert before
    nodes = [node for node in day.mesh.nodes if node.site not in ("cscs", "juelich")]
    configurations = [day.configuration(node.site) for node in nodes]
    for node in nodes:
        os.kill(node.pid, signal.SIGTERM)
    wait_until_gone([node.pid for node in nodes], SECONDS)

    def has_settled() -> bool:
        with httpx.Client(headers=day.mesh.headers("viewer"), timeout=SECONDS) as client:
            return all(client.get(f"{node.api}/mesh/topology").text.count('"alive"') == len(nodes) for node in nodes)

    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        for configuration in configurations:
            stack.enter_context(serving(configuration))
        wait_for("all see each other", has_settled, SECONDS)
        print(f"\n{len(nodes)} nodes that restarted at once had settled after {time.monotonic() - began:.0f} s")
        assert json.loads(day.command("history", "--site", "cscs", "--json"))["changes"][:len(before)] == before

"""The real servers and tools that scripts/check-vllm installs."""

import contextlib
import dataclasses
import os
import pathlib
import signal
import subprocess
import urllib.parse
from collections.abc import Iterator

import httpx

from testkit.processes import command_line, descendants, free_port, listening_ports, wait_for
from testkit.rigs.harness import ROOT, gauge

INSTALLED = ROOT / ".build-vllm"
START_SECONDS = 600
SECONDS = 180
UPSTREAM_MODEL = "smol"
CONTEXT_TOKENS = 2048
SEQUENCES = 32
CHAT_OPTIONS = ["--max-model-len", CONTEXT_TOKENS, "--max-num-seqs", SEQUENCES, "--enable-prompt-tokens-details"]
OFFLINE = {"HF_HUB_OFFLINE": "1", "HF_DATASETS_OFFLINE": "1", "DO_NOT_TRACK": "1"}
VLLM_ENVIRONMENT = {
    "VLLM_NO_USAGE_STATS": "1", "VLLM_HOST_IP": "127.0.0.1", "GLOO_SOCKET_IFNAME": "lo",
    # One core, 1 GiB of cache and no compilation: the nodes and the tests need the rest of a small machine.
    "OMP_NUM_THREADS": "1", "VLLM_CPU_OMP_THREADS_BIND": "nobind", "VLLM_CPU_KVCACHE_SPACE": "1",
    "TORCHDYNAMO_DISABLE": "1",
    # Adds /sleep and /wake_up.
    "VLLM_SERVER_DEV_MODE": "1"}


@contextlib.contextmanager
def running(command: list, ready_url: str, folder: pathlib.Path, environment: dict[str, str]) -> Iterator[None]:
    """A server that answers at `ready_url`. Its log is in `folder`."""
    log = folder / "server.log"
    with log.open("wb") as output, subprocess.Popen(
            list(map(str, command)), stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True,
            env={**os.environ, **OFFLINE, **environment}) as server:
        try:
            wait_for(ready_url, lambda: server.poll() is not None or httpx.get(ready_url).is_success, START_SECONDS)
            assert server.poll() is None, log.read_text()[-4000:]
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def run_tool(name: str, program: str, arguments: list, folder: pathlib.Path, **environment: str) -> None:
    result = subprocess.run(
        [INSTALLED / name / "bin" / program, *map(str, arguments)], cwd=folder, stdin=subprocess.DEVNULL, text=True,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=START_SECONDS, check=False,
        env={**os.environ, **OFFLINE, "HOME": str(folder), "HF_HOME": str(folder / "cache"), **environment})
    assert result.returncode == 0, result.stdout[-3000:]


@dataclasses.dataclass(frozen=True)
class Vllm:
    url: str

    @property
    def port(self) -> int:
        return urllib.parse.urlsplit(self.url).port

    @property
    def pid(self) -> int:
        """The process that serves the API."""
        # The engine inherits no listening socket, so there is one.
        [pid] = [pid for pid in map(int, filter(str.isdigit, os.listdir("/proc"))) if self.port in listening_ports(pid)]
        return pid

    @property
    def engine_pid(self) -> int:
        [pid] = [pid for pid in descendants(self.pid) if "EngineCore" in "".join(command_line(pid))]
        return pid

    def post(self, path: str, body: dict) -> httpx.Response:
        return httpx.post(self.url + path, json={**body, "model": UPSTREAM_MODEL}, timeout=SECONDS)

    def metric(self, name: str) -> float:
        return gauge(self.url, f"vllm:{name}")

    def wait_until_idle(self) -> None:
        wait_for("vLLM is idle", lambda: self.metric("num_requests_running") == 0, SECONDS)


@contextlib.contextmanager
def vllm_serving(model: str, options: list, folder: pathlib.Path, variable: str) -> Iterator[Vllm]:
    """Starts vLLM, unless the environment `variable` has the URL of one that runs."""
    if url := os.environ.get(variable):
        yield Vllm(url)
        return
    server = Vllm(f"http://127.0.0.1:{free_port()}")
    command = [INSTALLED / "vllm/bin/vllm", "serve", INSTALLED / model, "--served-model-name", UPSTREAM_MODEL,
               "--host", "127.0.0.1", "--port", server.port, "--dtype", "float32", "--enforce-eager", *options]
    with running(command, f"{server.url}/health", folder, VLLM_ENVIRONMENT):
        yield server

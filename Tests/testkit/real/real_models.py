"""Six real llama.cpp models for a shared job, and twelve users of them. scripts/check-vllm --all installs them."""

import concurrent.futures
import contextlib
import pathlib
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator

from testkit.processes import wait_for
from testkit.rigs.harness import ROOT
from testkit.rigs.job_sites import Node
from testkit.rigs.shared_sites import SharedSites
from testkit.standalone import gpu_stand_in

LLAMA_SERVER = ROOT / ".build-vllm/llama-cpp/bin/llama-server"
NAMES = [f"smol-{number}" for number in range(6)]
SECONDS = 600


def weights_file() -> pathlib.Path:
    return next((ROOT / ".build-real-llm").rglob("*.gguf"))


def faster_weights(folder: pathlib.Path) -> pathlib.Path:
    """conda-forge's llama.cpp uses no AVX, and writes twice as fast with weights of eight bits as with four.

    A model gives up its GPU only when its answers have ended, so slow answers add to the wait of every other model."""
    converted = folder / "weights.gguf"
    subprocess.run([LLAMA_SERVER.with_name("llama-quantize"), "--allow-requantize", weights_file(), converted, "Q8_0"],
                   check=True, capture_output=True)
    return converted


def llama_tenants(folder: pathlib.Path) -> list[dict]:
    weights = faster_weights(folder)
    (folder / "gpus").mkdir()
    return [{"id": name, "start": {"sites": ["*"]}, "backend": {"kind": "job", "sharedJob": "gpus", "command": [
        sys.executable, gpu_stand_in.__file__, str(folder / "gpus"), name, "{gpuShare}", "--", str(LLAMA_SERVER),
        "--model", str(weights), "--alias", name, "--host", "{socket}", "--threads", "1", "--ctx-size", "1024",
    ]}} for name in NAMES]


@contextlib.contextmanager
def users_at(node: Node, texts: list[str]) -> Iterator[None]:
    """Runs a user of each model, and adds their responses to `texts`. At its end, it waits for their last ones."""
    is_over = threading.Event()

    def keep_asking(name: str) -> None:
        while not is_over.is_set():
            texts.append(node.ask(name=name, stream=True).text)
            is_over.wait(0.5)

    with concurrent.futures.ThreadPoolExecutor(len(NAMES)) as threads:
        users = [threads.submit(keep_asking, name) for name in NAMES]
        try:
            yield
        finally:
            is_over.set()
    for user in users:
        user.result()


def take_turns(sites: SharedSites, until: Callable[[], object]) -> tuple[int, list[str]]:
    """Each model has a user at each site, who streams one answer after another. Returns the answers and failures."""
    texts: list[str] = []
    # A guest gets a turn only for a model that the site's own users ask for too, so the guests leave first.
    with users_at(sites.gpu, texts), users_at(sites.entry, texts):
        wait_for("the turns", until, SECONDS)
    failures = [text[-400:] for text in texts if not text.endswith("data: [DONE]\n\n") or '"error"' in text]
    return len(texts) - len(failures), failures

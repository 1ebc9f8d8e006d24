"""Six real llama.cpp models for a shared job, and twelve users of them. scripts/check-vllm --all installs them."""

import concurrent.futures
import pathlib
import subprocess
import sys
import threading
from collections.abc import Callable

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


def take_turns(sites: SharedSites, until: Callable[[], object]) -> tuple[int, list[str]]:
    """Each model has a user at each site, who streams one answer after another. Returns the answers and failures."""
    is_over = threading.Event()

    def keep_asking(node: Node, name: str) -> list[str]:
        texts = []
        while not is_over.is_set():
            texts.append(node.ask(name=name, stream=True).text)
            is_over.wait(0.5)
        return texts

    # A guest gets a turn only for a model that the site's own users ask for too.
    users = [(node, name) for node in (sites.gpu, sites.entry) for name in NAMES]
    with concurrent.futures.ThreadPoolExecutor(len(users)) as threads:
        results = [threads.submit(keep_asking, node, name) for node, name in users]
        try:
            wait_for("the turns", until, SECONDS)
        finally:
            is_over.set()
    texts = [text for result in results for text in result.result()]
    failures = [text[-400:] for text in texts if not text.endswith("data: [DONE]\n\n") or '"error"' in text]
    return len(texts) - len(failures), failures

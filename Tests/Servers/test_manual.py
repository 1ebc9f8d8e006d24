"""The manual's requests, as printed, get real vLLM's answer through a site that lacks the model."""

import json
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator

import httpx
import pytest
from federation import CHAT, model, request

from testkit.manual.pages import PAGES
from testkit.processes import free_port
from testkit.real.programs import SECONDS, UPSTREAM_MODEL, Vllm, running
from testkit.rigs.harness import PROGRAM, Mesh

MODEL = "smollm2-135m-instruct"
#: The other models that examples name.
ALIASES = ["chat", "m", "llama3.2", "llama-8b", "llama-3.3-70b", "meta-llama/Meta-Llama-3.1-8B-Instruct"]
ADDRESSES = r"http://127\.0\.0\.1:\d+|https://(NODE|\$\(hostname\):\d+|\w+\.example\.org)"
MESSAGES = '[{"role": "user", "content": "Hello."}]'
#: What pages have said before their Python examples.
PYTHON_START = f"""
import os, openai
TOKEN = os.environ["TOKEN"]
client = openai.OpenAI(base_url=os.environ["NODE_URL"] + "/v1", api_key=TOKEN)
messages = {MESSAGES}
"""
#: In place of a login, which would store the node's address.
SHELL_START = 'meshnode() { "$PROGRAM" "$@" --node "$NODE_URL"; }\n'
COMPLETION = r'"finish_reason": ?"(stop|length)"'
#: Page, words by which to find the example, lines that show its result, and what they print.
EXAMPLES = [
    ("docs/use/users.md", "curl -N", "", r"data: \[DONE\]"),
    ("docs/use/users.md", "stream=True", "", r"\w"),
    ("docs/use/users.md", "await fetch", "", r"\w"),
    ("docs/use/first.md", "chat/completions", "", COMPLETION),
    ("docs/serve/join.md", "curl", "", COMPLETION),
    ("docs/rules/usage.md", "curl", "", COMPLETION),
    ("docs/reference/compatibility.md", "client.messages.create", "", r"\w"),
    ("docs/reference/compatibility.md", "output_text", "", r"\w"),
    ("docs/reference/compatibility.md", "previous_response_id", "print(first.store)", "True"),
    ("docs/use/requests.md", "Idempotency-Key", "print(answer.to_json())", COMPLETION),
    ("docs/use/requests.md", "Mesh-Resume", "for chunk in stream: print(chunk.to_json())", COMPLETION),
    ("docs/use/requests.md", "def ask", "", r"\w"),
    ("docs/use/batches.md", "meshnode batch submit", "cat answers.jsonl", COMPLETION),
]


@pytest.fixture(scope="module")
def sites(vllm: Vllm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("manual")
    topology = folder / "topology.json5"
    topology.write_text(json.dumps({
        "federation": "tests-manual", "responses": {"store": True}, "clusters": {"sophia": "oakridge"},
        "sites": [{"site": "argonne"},
                  {"site": "oakridge", "models": [{**model(vllm.url), "id": MODEL, "aliases": ALIASES}]}]}))
    with Mesh(topology, folder) as mesh:
        yield mesh


@pytest.fixture(scope="module")
def simulated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    command = [PROGRAM, "emulate", "inference", "--model", UPSTREAM_MODEL, "--port", port]
    with running(command, f"{url}/health", tmp_path_factory.mktemp("simulated"), {}):
        yield url


def run_example(sites: Mesh, home: pathlib.Path, page: str, marker: str, then: str = "",
                commands: slice = slice(None)) -> str:
    """Runs an example with the reader's own address and token, and returns what it prints."""
    example = PAGES[page].example(marker)
    url, token = sites.node("argonne").api, sites.tokens["user"]
    text = "\n".join([*(line for _, line in example.typed[commands]), then])
    text = re.sub(ADDRESSES, url, text).replace("[…]", MESSAGES)
    text = re.sub(r"(?<=Bearer )TOKEN", token, text)
    command = {
        "python": [sys.executable, "-c", PYTHON_START + text], "js": ["node", "--input-type=module", "-e", text],
    }.get(example.language, ["sh", "-euc", SHELL_START + text])
    (home / "requests.jsonl").write_text(PAGES["docs/use/batches.md"].example('"custom_id"').text)
    environment = {"HOME": str(home), "PATH": os.environ["PATH"], "NODE_URL": url, "PROGRAM": str(PROGRAM.resolve()),
                   **dict.fromkeys(["TOKEN", "MESHNODE_KEY", "MESHNODE_FAR_KEY", "MESHNODE_TOKEN"], token)}
    ended = subprocess.run(command, cwd=home, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                           timeout=SECONDS)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_the_readmes_curl_line(sites: Mesh, tmp_path: pathlib.Path):
    # test_tutorials.py runs the whole example. Here the address has no TLS, so curl does not read the certificate.
    printed = run_example(sites, tmp_path, "README.md", "curl ", commands=slice(-1, None))
    assert json.loads(printed)["usage"]["completion_tokens"] > 0


# Most set no limit on the answer, and the small model may fill its context.
@pytest.mark.further
@pytest.mark.parametrize(("page", "marker", "then", "expected"), EXAMPLES,
                         ids=[f"{row[0]}: {row[1]}" for row in EXAMPLES])
def test_other_examples(sites: Mesh, tmp_path: pathlib.Path, page: str, marker: str, then: str, expected: str):
    printed = run_example(sites, tmp_path, page, marker, then)
    assert re.search(expected, printed), printed


@pytest.mark.parametrize("declared", [None, "application/x-www-form-urlencoded", "Application/JSON; charset=utf-8"])
def test_the_simulated_server_is_as_strict(vllm: Vllm, simulated: str, declared: str | None):
    def status_and_error(url: str) -> tuple[int, object]:
        answer = httpx.post(f"{url}/v1/chat/completions", headers={"Content-Type": declared} if declared else {},
                            content=json.dumps(request(CHAT, 1, model=UPSTREAM_MODEL)), timeout=SECONDS)
        return answer.status_code, answer.json().get("error")

    assert status_and_error(simulated) == status_and_error(vllm.url)

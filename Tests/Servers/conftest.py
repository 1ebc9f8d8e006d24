"""Real inference servers behind nodes. scripts/check-vllm installs them and runs these tests.

A server starts when the first test needs it. vLLM takes minutes to start, so VLLM_URL, PLAIN_VLLM_URL,
EMBEDDING_VLLM_URL and RERANKING_VLLM_URL can each name one that runs already, as the fixture would start it. Then run
pytest in that server's network, with `-m "not destructive"` if the server is to survive.
"""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator

import pytest

pytest.register_assert_rewrite("federation")

from federation import Federation, model  # noqa: E402

from testkit.inference.stub import Stub  # noqa: E402
from testkit.levels import without_programs  # noqa: E402
from testkit.real.programs import CHAT_OPTIONS, Vllm, vllm_serving  # noqa: E402


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--all", action="store_true", help="also run the tests that need further programs")


def pytest_configure(config: pytest.Config) -> None:
    with open("/proc/self/net/route") as routes:
        if len(routes.readlines()) > 1:
            raise pytest.UsageError("these programs call public addresses where they can: run scripts/check-vllm")
    # A shell's background processes ignore SIGINT, and so would every process started here.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not config.getoption("--all"):
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("further")])
        items[:] = [item for item in items if not item.get_closest_marker("further")]
    items.sort(key=lambda item: item.get_closest_marker("destructive") is not None)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        for name, value in report.user_properties:
            terminalreporter.line(f"{name}: {value}")


@pytest.fixture(scope="session", autouse=True)
def no_scheduler(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Beside the Slurm of other tests, `share` would take this machine for a login node."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", without_programs({"sbatch", "qsub"}, os.environ["PATH"], tmp_path_factory.mktemp("path")))
        yield


@pytest.fixture(scope="session")
def vllm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vllm]:
    options = [*CHAT_OPTIONS, "--enable-auto-tool-choice", "--tool-call-parser", "hermes"]
    with vllm_serving("chat-model", options, tmp_path_factory.mktemp("vllm"), "VLLM_URL") as server:
        yield server


@pytest.fixture(scope="session")
def plain_vllm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vllm]:
    """Has no tool parser, and sends four tokens in each event."""
    options = [*CHAT_OPTIONS, "--stream-interval", 4]
    with vllm_serving("chat-model", options, tmp_path_factory.mktemp("plain"), "PLAIN_VLLM_URL") as server:
        yield server


@pytest.fixture(scope="module")
def mesh(vllm: Vllm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    """Site b is before vLLM. For tests that leave nothing behind in the nodes."""
    with Federation(tmp_path_factory.mktemp("mesh"), b=model(vllm.url)) as federation:
        yield federation


@pytest.fixture
def start(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Federation]]:
    """Starts new nodes for one test: `start(b=model(url))`."""
    with contextlib.ExitStack() as stack:
        yield lambda **models: stack.enter_context(Federation(tmp_path_factory.mktemp("mesh"), **models))


@pytest.fixture
def stub() -> Iterator[Stub]:
    server = Stub()
    yield server
    server.close()

"""Fixtures: one federation for the tests that only ask, and fresh ones for those that break things."""

import signal
import subprocess

import pytest

from testkit.inference.stub import Stub
from testkit.levels import FIRST_LEVEL_LIST, read_first_level
from testkit.processes import free_port, wait_until_gone
from testkit.rigs.harness import PROGRAM, ROOT, Mesh, write_topology

pytest_plugins = ["testkit.isolation"]

REAL_MODEL = "smollm2-135m-instruct"
REAL_START_SECONDS = 90
# On a busy machine, the real model takes half a second for a token.
REAL_ANSWER_SECONDS = 100
SITES = ["alpha", "beta", "gamma"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cell-seed", type=int, help="run only a random part of the table of test_ways_and_rules.py")


def pytest_configure(config: pytest.Config) -> None:
    if not PROGRAM.exists():
        raise pytest.UsageError(f"{PROGRAM} is not built; scripts/test builds it")
    # What a shell starts in its background ignores Ctrl-C, and so would all that we start.
    signal.signal(signal.SIGINT, signal.default_int_handler)


# The last file to begin decides when all workers are done. So these begin first: they take minutes, or much of a
# processor.
LONGEST_FILES = [f"test_{name}.py" for name in """
    shared_jobs leave reloads soonest_site ejection shared_faults
    late_starts ways_and_rules memory continue openapi outbound real_model server_habits connect patience globus_faults
    owners_first simulate returning quoted_names joining batches user_page table_page snippets guides share join_in_use
    console ordinary_use setup observability distance globus_commands gossip_hosts globus_jobs rotation connect_network
    globus findings state revocation start_commands bad_days clients first_batches terminal trust proxy service
    provenance blocks variants vouching browser_calls tutorials""".split()]


def asks_real_model_at_its_own_site(item: pytest.Function) -> bool:
    """Each answer takes seconds of a processor. The same test at alpha has the same server, and a hop besides."""
    return {"real_mesh", "site"} <= set(item.fixturenames) and item.callspec.params["site"] != "alpha"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    places = {name: place for place, name in enumerate(LONGEST_FILES)}
    items.sort(key=lambda item: places.get(item.path.name, len(LONGEST_FILES)))
    first_level = {test for tests in read_first_level(FIRST_LEVEL_LIST.read_text()).values() for test in tests}
    for item in items:
        if f"{item.path.parent.name}/{item.path.name}::{item.originalname}" in first_level:
            item.add_marker("first_level")
        if asks_real_model_at_its_own_site(item):
            item.add_marker("long")


class RealServers:
    """llama.cpp servers with a real model, each a child of the tests."""

    def __init__(self, *options: object, count: int = 2):
        if subprocess.run([ROOT / "scripts/real-llm", "available"]).returncode != 0:
            pytest.skip("the real model is not here: scripts/real-llm prepare")
        self.ports = [free_port() for _ in range(count)]
        self.processes = [
            subprocess.Popen(
                [ROOT / "scripts/real-llm", "run", "--port", str(port), "--slots", "4", *options],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            for port in self.ports
        ]
        for process in self.processes:
            # Bounded by the server's own start-up limit, after which it ends and the line is empty.
            assert process.stdout.readline() == "ready\n", "a llama.cpp server did not start"

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        wait_until_gone([process.pid for process in self.processes], 10)


@pytest.fixture(scope="module")
def real_servers():
    servers = RealServers()
    yield servers
    servers.close()


@pytest.fixture(scope="session")
def stub():
    server = Stub()
    yield server
    server.close()


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory, stub: Stub):
    """Three sites, not to be harmed. For one file only: idle meshes would take a fourth of the tests' CPU time."""
    folder = tmp_path_factory.mktemp("mesh")
    with Mesh(write_topology("three.json5", folder, STUB_PORT=stub.port), folder) as running:
        yield running


@pytest.fixture(scope="module")
def real_mesh(tmp_path_factory: pytest.TempPathFactory, real_servers: RealServers):
    """Three sites, of which beta and gamma have the real model; not to be harmed."""
    folder = tmp_path_factory.mktemp("real")
    first, second = real_servers.ports
    with Mesh(write_topology("real.json5", folder, FIRST_PORT=first, SECOND_PORT=second), folder) as running:
        running.answer_seconds = REAL_ANSWER_SECONDS
        yield running


@pytest.fixture
def start_mesh(tmp_path):
    """Starts federations for one test: `start_mesh("fragile.json5", PORT=…)`."""
    running: list[Mesh] = []

    def start(name: str, **values: object) -> Mesh:
        folder = tmp_path / f"mesh-{len(running)}"
        folder.mkdir()
        running.append(Mesh(write_topology(name, folder, **values), folder))
        return running[-1]

    yield start
    problems = []
    for mesh in running:
        try:
            mesh.__exit__()
        except AssertionError as problem:
            problems.append(problem)
    assert not problems, problems


@pytest.fixture
def fresh_mesh(start_mesh) -> Mesh:
    """Three sites for one test to break."""
    return start_mesh("fragile.json5")


@pytest.fixture(params=SITES)
def site(request: pytest.FixtureRequest) -> str:
    return request.param

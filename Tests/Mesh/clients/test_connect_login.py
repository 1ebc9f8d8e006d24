"""`meshnode connect` with a login that two laptops share, and with a wrong clock."""

import pathlib
import shutil
from collections.abc import Iterator

import pytest
from batches.test_batches import line

from testkit.clients.local_proxy import SECONDS, connected
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh
from testkit.rigs.laptop import Laptop, mesh_with_login
from testkit.rigs.sites import DAY, Clock

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def world(tmp_path: pathlib.Path) -> Clock:
    return Clock(tmp_path, name="world")


@pytest.fixture
def sites(tmp_path: pathlib.Path, world: Clock) -> Iterator[Mesh]:
    with mesh_with_login("globus-login.json5", tmp_path, world) as mesh:
        yield mesh


@pytest.fixture
def node(sites: Mesh) -> str:
    """The only node left, so that a single token is in use."""
    sites.kill(sites.node("beta"))
    return sites.node("alpha").api


def test_two_laptops_share_a_login_until_one_logs_out(tmp_path: pathlib.Path, world: Clock, node: str):
    one, other = Laptop(tmp_path / "one", world), Laptop(tmp_path / "other", world)
    one.log_in(node)
    shutil.copytree(one.file.parent, other.file.parent)
    copied = one.access_tokens()
    with connected(one) as first, connected(other) as second:
        assert first.http.get(f"{second.url}/v1/models").status_code == 401
        world.set(2 * DAY + 60)
        assert [local.entry("open") for local in (first, second, first, second)] == ["alpha"] * 4
        assert copied != one.access_tokens() != other.access_tokens() != copied
        one.succeed("logout")
        world.set(5 * DAY)
        answer = second.chat("open")
        assert answer.status_code == 401 and "meshnode login" in answer.json()["error"]["message"]
        other.log_in(node)
        wait_for("the new login", lambda: second.entry("open"), SECONDS)
        assert first.chat("open").status_code == 401


@pytest.mark.parametrize("days", [-400, 400])
def test_a_wrong_clock_costs_no_request(tmp_path: pathlib.Path, world: Clock, node: str, days: int):
    laptop = Laptop(tmp_path / "laptop")
    laptop.log_in(node)
    laptop.clock.set(days * DAY)
    with connected(laptop) as local:
        before = laptop.access_tokens()
        assert local.entry("open") and local.entry("open") and laptop.access_tokens() == before
        world.set(3 * DAY)
        assert local.entry("open") and laptop.access_tokens() != before
        laptop.clock.set(3 * DAY)
        assert local.entry("open")


def test_a_file_is_found_after_a_change_of_site(tmp_path: pathlib.Path, sites: Mesh):
    laptop = Laptop(tmp_path / "laptop")
    laptop.log_in(sites.node("alpha").api)
    content = line(0).encode()
    with connected(laptop) as local:
        made = local.http.post("/v1/files", data={"purpose": "batch"}, files={"file": content}).raise_for_status()
        entry, path = made.headers["x-mesh-entry"], f"/v1/files/{made.json()['id']}/content"
        sites.post(sites.node(entry.partition("/")[0]), "/mesh/drain", "operator").raise_for_status()
        wait_for("another node", lambda: local.http.get(path).headers["x-mesh-entry"] != entry, SECONDS)
        assert local.http.get(path).content == content

"""What a release offered to users, scripts and dashboards is still there: a new name is fine, a lost one is a break.

Each release has its names in a folder. What the program no longer lists is tried, so that a hidden alias counts.
"""

import pathlib
import re
from collections.abc import Iterator

import interfaces
import pytest
from federations import ROLES, Member

from testkit.rigs.harness import PROGRAM, ROOT, run
from testkit.rigs.nodes import TOKENS

HERE = pathlib.Path(__file__).parent


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    with interfaces.busy(PROGRAM, tmp_path_factory.mktemp("busy")) as running:
        yield running


@pytest.fixture(scope="module")
def exit_codes(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return interfaces.exit_codes(PROGRAM, tmp_path_factory.mktemp("exit-codes"))


def snapshot(release: str, name: str) -> list[str]:
    return (HERE / release / f"{name}.txt").read_text().splitlines()


def expect_none(**lost: list[str]) -> None:
    """Fails with every name that was lost, and how."""
    if any(lost.values()):
        pytest.fail("\n".join(f"{what.replace('_', ' ')}: {line}" for what, lines in lost.items() for line in lines),
                    pytrace=False)


def optional(line: str) -> str:
    """The same field where it may be left out."""
    return line.removesuffix(" required")


def newly_required(released: list[str], current: list[str]) -> list[str]:
    """Fields without which a request or a configuration of the release is refused now."""
    def parent(line: str) -> str:
        return re.sub(r"[^ .]+(?= with kind: |$)", "", optional(line), count=1)

    parents = {parent(line) for line in released}
    return [line for line in current if line.endswith(" required") and line not in released and parent(line) in parents]


def test_commands_and_options(release: str):
    expect_none(refused=interfaces.refused_commands(PROGRAM, snapshot(release, "commands")))


def test_commands_can_be_listed_for_the_next_snapshot(released: pathlib.Path):
    """If the help text changed its form, the snapshot of the next release would silently lack commands."""
    names = interfaces.command_names(PROGRAM)
    assert names >= interfaces.command_names(released) >= {"serve", "federation join"}


def test_exit_codes(release: str, exit_codes: list[str]):
    expect_none(no_longer=[line for line in snapshot(release, "exit-codes") if line not in exit_codes])


def test_configuration(release: str, tmp_path: pathlib.Path):
    released, current = snapshot(release, "configuration"), interfaces.configuration(PROGRAM)
    listed = {optional(line) for line in current}
    unlisted = [line for line in released if not {optional(line), line.partition(" with kind: ")[0]} & listed]
    file = tmp_path / "node.json5"
    expect_none(refused=[line for line in unlisted if interfaces.is_refused_field(PROGRAM, line, file)],
                newly=newly_required(released, current))


def test_api(release: str, members: list[Member]):
    """A field that has got a new name stays in the description, as deprecated."""
    released, current = snapshot(release, "api"), interfaces.api(members[0].read("/openapi.json"))
    described = {optional(line) for line in current}

    def route(line: str) -> str:
        return " ".join(line.split(" ")[:2])

    def is_answered(line: str) -> bool:
        method, path = line.split(" ")
        answer = members[0].client.request("PATCH", re.sub("{.*?}", "x", path), headers=ROLES["operator"])
        return answer.status_code == 405 and method in answer.headers["allow"].split(", ")

    unlisted = [line for line in released if optional(line) not in described]
    expect_none(lost_route=[line for line in unlisted if line == route(line) and not is_answered(line)],
                lost_field=[line for line in unlisted if route(line) in described],
                newly=newly_required(released, current))


def test_metrics(release: str, members: list[Member]):
    def parts(line: str) -> tuple[str, set[str]]:
        name, _, labels = line.removesuffix("}").partition("{")
        return name, set(labels.split(",")) - {""}

    current = dict(map(parts, interfaces.metrics([member.get("/metrics").text for member in members])))
    lost = [line for line in snapshot(release, "metrics")
            for name, labels in [parts(line)] if name not in current or not labels <= current[name]]
    expect_none(lost=lost)


def test_environment_variables(release: str):
    text = interfaces.sources_text(ROOT / "Sources")
    expect_none(no_longer_read=[name for name in snapshot(release, "environment") if f'"{name}"' not in text])


def test_environment_variables_by_their_effect(members: list[Member], tmp_path: pathlib.Path):
    listed = run("models", "--node", members[0].client.base_url, environment={"MESHNODE_TOKEN": TOKENS["viewer"]})
    assert listed.returncode == 0 and "near" in listed.stdout, listed.stderr
    interfaces.extract_record(tmp_path)
    verified = run("verify", tmp_path / "record.json", environment={"MESHNODE_CA": str(tmp_path / "ca.pem")})
    assert verified.returncode == 0, verified.stderr
    created = run("federation", "create", "tests", "--directory", tmp_path / "tests",
                  environment={"MESHNODE_PASSPHRASE": "a long passphrase"})
    assert created.returncode == 0, created.stderr
    assert any("ENCRYPTED" in path.read_text() for path in (tmp_path / "tests").rglob("*.key"))
    checked = run("check", "--fields", environment={"MESHNODE_FIPS": "nonsense"})
    assert checked.returncode == 2 and "MESHNODE_FIPS" in checked.stderr

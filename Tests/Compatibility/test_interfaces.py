"""What the last release offered to users, scripts and dashboards is still there: a new name is fine, a lost one is not.

The release has its names in a folder. `removed.txt` in it lists, one by one, those that were removed on purpose.
"""

import pathlib
import re
from collections.abc import Iterator

import interfaces
import pytest
from federations import Member
from releases import HERE, LAST_RELEASE

from testkit.rigs.harness import PROGRAM, ROOT, run
from testkit.rigs.nodes import TOKENS

SNAPSHOT = HERE / LAST_RELEASE


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    with interfaces.busy(PROGRAM, tmp_path_factory.mktemp("busy")) as running:
        yield running


def removed() -> list[tuple[str, str]]:
    """The lines of `removed.txt`, each of which names a file of the snapshot and one of its lines: `metrics: LINE`."""
    path = SNAPSHOT / "removed.txt"
    lines = path.read_text().splitlines() if path.exists() else []
    return [tuple(line.split(": ", 1)) for line in lines if line and not line.startswith("#")]


def snapshot(name: str) -> list[str]:
    """The lines that must still hold."""
    gone = {line for file, line in removed() if file == name}
    lines = (SNAPSHOT / f"{name}.txt").read_text().splitlines()
    assert gone <= set(lines), f"removed.txt has lines that {name}.txt lacks"
    return [line for line in lines if line not in gone]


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


def test_commands_and_options():
    expect_none(refused=interfaces.refused_commands(PROGRAM, snapshot("commands")))


def test_commands_can_be_listed_for_the_next_snapshot(released: pathlib.Path):
    """If the help text changed its form, the snapshot of the next release would silently lack commands."""
    names = interfaces.command_names(PROGRAM)
    assert names >= interfaces.command_names(released) >= {"serve", "federation join"}


def test_exit_codes(tmp_path: pathlib.Path):
    current = interfaces.exit_codes(PROGRAM, tmp_path)
    expect_none(no_longer=[line for line in snapshot("exit-codes") if line not in current])


def test_configuration():
    released, current = snapshot("configuration"), interfaces.configuration(PROGRAM)
    listed = {optional(line) for line in current}
    lost = [line for line in released if not {optional(line), line.partition(" with kind: ")[0]} & listed]
    expect_none(lost=lost, newly=newly_required(released, current))


def test_api(members: list[Member]):
    released, current = snapshot("api"), interfaces.api(members[0].read("/openapi.json"))
    described = {optional(line) for line in current}
    lost = [line for line in released if optional(line) not in described]
    expect_none(lost=lost, newly=newly_required(released, current))


def test_metrics(members: list[Member]):
    def parts(line: str) -> tuple[str, set[str]]:
        name, _, labels = line.removesuffix("}").partition("{")
        return name, set(labels.split(",")) - {""}

    current = dict(map(parts, interfaces.metrics([member.get("/metrics").text for member in members])))
    lost = [line for line in snapshot("metrics")
            for name, labels in [parts(line)] if name not in current or not labels <= current[name]]
    expect_none(lost=lost)


def test_environment_variables():
    text = interfaces.sources_text(ROOT / "Sources")
    expect_none(no_longer_read=[name for name in snapshot("environment") if f'"{name}"' not in text])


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

"""What the manual says about a downgrade holds for the last release.

Each row of its table names the release that refuses a setting. Only the rows of the last release are tried.
"""

import functools
import json
import pathlib
import re
from typing import NamedTuple

import interfaces
from federations import federation
from releases import HERE, LAST_RELEASE

from testkit.manual.pages import PAGES
from testkit.rigs.harness import PROGRAM

SECTION = PAGES["docs/operate/backup.md"].text.partition("\n## Downgrade\n")[2].partition("\n## ")[0]
LAST_VERSION = json.loads((HERE / LAST_RELEASE / "release.json").read_text())["version"]
#: The parts of a field's description that a mere rewording keeps: choices, numbers, and patterns such as `[?QUERY]`.
VALUE_RULE = re.compile(r'"\w+"|\d+(?:[,.]\d+)*|\[\S+\]')


class Row(NamedTuple):
    field: str
    #: An example in JSON, or nothing if the field itself is refused.
    value: str


ROW = rf"^\| {re.escape(LAST_VERSION)} \| `(.+?)` \|[^`\n]*(?:`(.+?)`)?"
ROWS = [Row(*row) for row in re.findall(ROW, SECTION, re.MULTILINE)]


@functools.cache
def listed_fields(program: pathlib.Path) -> list[dict]:
    return json.loads(interfaces.ask(program, "check", "--fields", "--json").stdout)


def refuses(program: pathlib.Path, row: Row, file: pathlib.Path) -> bool:
    """Whether `check` objects to the row's field. What else the file lacks does not matter."""
    *parents, name = row.field.split(".")
    # `null` stands for no value: a field that is known is left out.
    value = {name: json.loads(row.value or "null")}
    conditions = [text for entry in listed_fields(PROGRAM) if entry["field"] == row.field for text in entry["with"]]
    if kinds := re.findall(r'"(\w+)"', " ".join(conditions)):
        value["kind"] = "openai" if "openai" in kinds else kinds[0]
    for parent in reversed(parents):
        value = {parent.removesuffix("[]"): [value] if parent.endswith("[]") else value}
    file.write_text(json.dumps(value))
    problems = json.loads(interfaces.ask(program, "check", "--json", file).stdout)
    return any(problem["field"].replace("[0]", "") == row.field.replace("[]", "") for problem in problems)


def test_the_listed_settings_are_refused_only_by_the_release(released: pathlib.Path, tmp_path: pathlib.Path):
    for row in ROWS:
        assert refuses(released, row, tmp_path / "node.json5"), row
        assert not refuses(PROGRAM, row, tmp_path / "node.json5"), row


def test_every_new_setting_and_value_is_listed(released: pathlib.Path, tmp_path: pathlib.Path):
    def rules(program: pathlib.Path) -> set[tuple[str, str]]:
        return {(entry["field"], part) for entry in listed_fields(program)
                for part in ["", *VALUE_RULE.findall(" ".join([entry["allowed"], *entry["with"]]))]}

    listed = {row.field for row in ROWS}
    known = rules(released)
    # The release may accept a field that it does not list.
    changed = {field for field, _ in rules(PROGRAM) - known
               if (field, "") in known or refuses(released, Row(field, ""), tmp_path / "node.json5")}
    # The row of a new section stands for its fields.
    missing = [field for field in changed if not any(re.match(rf"{re.escape(name)}($|[.[])", field) for name in listed)]
    assert not missing, f'add rows for {LAST_VERSION} to "Downgrade" in docs/operate/backup.md: {sorted(missing)}'


def test_the_last_release_starts_again_after_the_restores_it_prints(released: pathlib.Path, tmp_path: pathlib.Path):
    restored = []
    with federation(tmp_path, {"alpha": {}}) as [node]:
        node.start(released)
        node.stop()
        node.start(PROGRAM)
        key = node.post("/v1/keys", json={"name": "since the upgrade"}).json()["key"]
        node.stop()
        while True:
            node.log.unlink()
            try:
                node.start(released)
                break
            except AssertionError:
                [copy] = re.findall(r"meshnode restore (/\S+)", node.log_text())
            database = pathlib.Path(copy).name.partition(".version")[0]
            assert database not in restored and interfaces.ask(released, "restore", copy).returncode == 0
            restored.append(database)
        answer = node.client.get("/v1/models", headers={"Authorization": f"Bearer {key}"})
        assert answer.is_success == ("keys.db" not in restored)
    sentence = re.search(rf"Version {re.escape(LAST_VERSION)} needs this for (.*):", SECTION)
    assert sorted(re.findall("`(.+?)`", sentence[1] if sentence else "")) == sorted(restored)

"""The GPU settings in an endpoint's recipe."""

import hashlib
import json

import pytest
from jobs import Recipe, Refusal

SHARED = {"commands": {"m": ["server", "{socket}"]}}


def recipe(folder, fields):
    (folder / "a100.json").write_text(json.dumps(fields))
    return Recipe(folder / "a100.json")


def test_only_a_setting_that_is_set_changes_the_digest(tmp_path):
    changes = [{}, {"gpuMemoryFraction": 0.8}, {"gpuMemoryFraction": 1}, {"gpuCheck": "a"}, {"gpuCheck": "b"}]
    digests = [recipe(tmp_path, SHARED | change).digest() for change in changes]
    assert digests[0] == hashlib.sha256(b'["", {"m": ["server", "{socket}"]}, []]').hexdigest()
    assert len(set(digests)) == len(changes)


@pytest.mark.parametrize("fields, words", [
    *[(SHARED | {"gpuMemoryFraction": value}, "a number from 0.1 to 1") for value in (0, 90, "0.9", True, None)],
    (SHARED | {"gpuCheck": ["true"]}, "a string as gpuCheck"),
    ({"command": ["server", "{socket}"], "gpuMemoryFraction": 1}, "is no shared job's")])
def test_a_bad_setting_is_named(tmp_path, fields, words):
    with pytest.raises(Refusal, match=words):
        recipe(tmp_path, fields)


def test_a_listing_tells_which_file_is_installed(tmp_path):
    file = recipe(tmp_path, SHARED).file
    path = tmp_path / "a100.json"
    assert file == {"sha256": hashlib.sha256(path.read_bytes()).hexdigest(), "modified": path.stat().st_mtime}

"""The checker can judge labelled data only if the storm knows where it may go, and sees where it has been."""

import subprocess
import sys
import types

import pytest
from storm import inspection
from storm.federation import compile_preload
from storm.history import Place, Recorder
from storm.labels import describe_data, marks_in
from storm.topology import DATA_MARK, LABEL, ON_SITE_LABEL, SITES, token_of

MARK, OTHER_MARK = f"{DATA_MARK}-0123456789ab", f"{DATA_MARK}-ba9876543210"
ALL = list(SITES)
REMOVED_COPIES = """
import os, pathlib, sqlite3, sys
folder, text = pathlib.Path(sys.argv[1]), sys.argv[2]
(folder / "written").write_text(text)
os.pwrite(os.open(folder / "placed", os.O_WRONLY | os.O_CREAT), text.encode(), 7)
with sqlite3.connect(folder / "database") as database:
    database.execute("CREATE TABLE copies AS SELECT ?", [text])
os.write(os.pipe()[1], text.encode())
for name in ("written", "placed", "database"):
    (folder / name).unlink()
"""


@pytest.fixture
def federation(tmp_path):
    node = types.SimpleNamespace(disk=tmp_path / "beta", log=tmp_path / "beta.log", write_log=tmp_path / "beta.writes")
    node.disk.mkdir()
    node.write_log.touch()
    return types.SimpleNamespace(recorder=Recorder(), folder=tmp_path, nodes={"beta": node})


def sightings(federation):
    inspection.find_marks(federation)
    return {(one.mark, one.place, one.site, one.detail.rpartition("/")[2])
            for one in federation.recorder.history.sightings}


@pytest.mark.parametrize(("first", "retry", "node_sites", "server_sites"), [
    (("gamma", []), ("alpha", []), ALL, ALL),
    (("gamma", [LABEL]), ("gamma", []), ALL, ["beta"]),
    (("gamma", []), ("delta", [ON_SITE_LABEL]), ["delta"], ["delta"]),
    (("gamma", [ON_SITE_LABEL]), ("gamma", []), ["gamma"], ["gamma"]),
    (("gamma", [ON_SITE_LABEL]), ("delta", []), ["delta"], []),
    (("gamma", [LABEL]), ("gamma", [ON_SITE_LABEL]), ["gamma"], []),
    (("beta", [LABEL]), ("beta", [ON_SITE_LABEL]), ["beta"], ["beta"]),
    (("alpha", [], ["beta", "gamma"]), ("alpha", [], ["gamma", "delta"]), ALL, ["gamma"])])
def test_derived_data_only_narrows(first, retry, node_sites, server_sites):
    data = describe_data(OTHER_MARK, "a retry", *retry, source=describe_data(MARK, "a table", *first))
    assert (data.node_sites, data.server_sites) == (node_sites, server_sites)


def test_only_whole_marks_count():
    assert marks_in(f"{MARK}-1+{OTHER_MARK}:0 {MARK} {MARK[:-1]}\0".encode()) == [MARK, OTHER_MARK]


def test_a_copy_is_found_after_its_removal(federation, tmp_path):
    node = federation.nodes["beta"]
    compile_preload(tmp_path / "preload.so")
    subprocess.run([sys.executable, "-c", REMOVED_COPIES, node.disk, f"{MARK}\n{OTHER_MARK}"], check=True,
                   env={"LD_PRELOAD": str(tmp_path / "preload.so"), "STORM_WRITE_LOG": str(node.write_log)})
    assert sightings(federation) == {(mark, Place.WRITE, "beta", name) for mark in (MARK, OTHER_MARK)
                                     for name in ("written", "placed", "database")}


def test_a_copy_that_remains_is_found_however_it_was_written(federation):
    node = federation.nodes["beta"]
    (node.disk / "batches").mkdir()
    (node.disk / "batches/input.jsonl").write_text(MARK)
    node.log.write_text(OTHER_MARK)
    assert sightings(federation) == {(MARK, Place.FILE, "beta", "input.jsonl"),
                                     (OTHER_MARK, Place.FILE, "beta", "beta.log")}


@pytest.mark.parametrize(("name", "text", "is_leak"), [
    ("responses.db-wal", f"storm-prompt {MARK} plain storm-word:{MARK}:0 storm-prompt \0", False),
    ("responses.db", "storm-prompt r1 plain", True),
    ("responses.db", "storm-word:b2-7:0", True),
    ("responses.db", token_of("ada"), True),
    ("receipts.db", MARK, True)])
def test_only_the_labelled_work_may_be_in_the_stored_responses(federation, name, text, is_leak):
    (federation.nodes["beta"].disk / name).write_text(text)
    assert bool(inspection.find_leaks(federation)) == is_leak

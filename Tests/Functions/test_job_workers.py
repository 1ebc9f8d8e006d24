"""A server on several hosts of PBS. `pbsdsh` is a stand-in, which passes on no variables and no output."""

import importlib.util
import os
import pathlib
import signal
import sys

import attach

from testkit.processes import wait_for

SECONDS = 30
PBSDSH = """#!/bin/sh
echo "$2" >>"${0%/*}/indices"
shift 3
env -i "$@" >/dev/null 2>&1
"""
SERVER = 'echo "$* $MODULE key=${VLLM_API_KEY:+set}"; echo $$ >"$0/$1.pid"; exec sleep 600'


def load_workers():
    """Another module of these tests has the same name."""
    specification = importlib.util.spec_from_file_location(
        "job_workers", pathlib.Path(attach.__file__).with_name("workers.py")
    )
    module = importlib.util.module_from_spec(specification)
    sys.modules["job_workers"] = module
    specification.loader.exec_module(module)
    return module


def test_each_further_host_gets_one_worker_whose_end_fails_the_server(tmp_path, monkeypatch):
    (tmp_path / "pbsdsh").write_text(PBSDSH)
    (tmp_path / "pbsdsh").chmod(0o755)
    (tmp_path / "hosts").write_text("a\na\nb\nb\n")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("PBS_NODEFILE", str(tmp_path / "hosts"))
    monkeypatch.setenv("MODULE", "it's loaded")
    log = attach.Log(str(tmp_path / "job.log"))
    command = ["sh", "-c", SERVER, str(tmp_path), "{rank}", "{head}", "{headless}", "{port}"]
    server = load_workers().SpreadServer(command, str(tmp_path), log)
    try:
        worker = wait_for(
            "the worker", lambda: (tmp_path / "1.pid").exists() and (tmp_path / "1.pid").read_text(), SECONDS
        )
        assert server.ending() is None
        os.kill(int(worker), signal.SIGKILL)
        assert wait_for("the server fails", server.ending, SECONDS) == "its worker on b has gone"
        port = server.address[1]
        wait_for("the first host's line", lambda: f"0 a {port} it's loaded key=set".encode() in log.tail, SECONDS)
        assert f"1 a --headless {port} it's loaded key=\n".encode() in log.tail
        assert (tmp_path / "indices").read_text() == "2\n"
        assert not list(tmp_path.glob("*.sh"))
    finally:
        server.stop()

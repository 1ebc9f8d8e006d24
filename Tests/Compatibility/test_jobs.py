"""A released node sends requests to a model that runs as jobs."""

import contextlib
import os
import signal
import subprocess

import httpx
from job_sites import SECONDS, Sites, model
from nodes import TOKENS, write_configuration
from processes import free_port, wait_for


def test_a_released_node_uses_an_attached_server(released, tmp_path):
    with Sites(tmp_path, [model(scheduler="none")]) as sites, contextlib.ExitStack() as stack:
        def start(*command):
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True))
            stack.callback(os.killpg, process.pid, signal.SIGKILL)

        assert sites.gpu.command("jobs", "attach", "m", "--out", tmp_path / "attach.sh").returncode == 0
        start("bash", tmp_path / "attach.sh")
        listen = {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"}
        start(released, "serve", "--config", write_configuration(
            tmp_path, sites.authority.issue("entry", "old"), "tests", "entry", "old",
            [sites.gpu.settings["listen"]["mesh"]], listen=listen))

        def ask():
            return httpx.post(
                f"http://{listen['api']}/v1/chat/completions", headers={"Authorization": f"Bearer {TOKENS['user']}"},
                json={"model": "m", "messages": [{"role": "user", "content": "Hi."}]}).raise_for_status()
        assert wait_for("it is answered", ask, SECONDS).json()["choices"][0]["message"]["content"] == "server Hi."

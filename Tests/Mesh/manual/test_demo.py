"""The steps that `meshnode demo` prints work as they are pasted."""

import pathlib
import re
import shutil
import signal
import subprocess

import httpx
import pytest

from testkit.clients.tables import create, result_of, rows_of
from testkit.processes import descendants, wait_for, wait_until_gone
from testkit.rigs.harness import PROGRAM

SECONDS = 60


def paste(command: str) -> str:
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, timeout=SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("first", "other"), [("oakridge", "nersc"), ("nersc", "oakridge")])
def test_the_site_that_answered_is_killed_and_the_other_answers(tmp_path: pathlib.Path, first: str, other: str):
    # Outside the checkout the program finds no real model, which would take long to start.
    program = shutil.copy(PROGRAM, tmp_path / "the program")
    output = tmp_path / "demo.log"
    with output.open("w") as log:
        demo = subprocess.Popen([program, "demo"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        wait_for("the steps are printed", lambda: "Ctrl-C" in output.read_text(), SECONDS)
        address, token = re.search(r"(http\S+).* (\S+)\n", output.read_text()).groups()
        assert httpx.get(address, headers={"Accept": "text/html"}).is_success
        assert httpx.post(f"{address}page/session", headers={"Authorization": f"Bearer {token}"}).is_success
        with httpx.Client(base_url=address, headers={"Authorization": f"Bearer {token}"}, timeout=SECONDS) as client:
            assert all("simulated" in model["description"] for model in client.get("/v1/models").json()["data"])
            created = create(client, "text\nHello.\n", model="chat-small", choices=["yes", "no"])
            _, answer, error = rows_of(result_of(client, created))[1]
            assert answer in ("yes", "no") and error.startswith("simulated:")
        ask, explain, kill, ask_again = re.findall(r"^# \d\..*\n(.*)$", output.read_text(), re.MULTILINE)
        assert f"X-Mesh-Site: {first}" in paste(ask.replace("curl ", f"curl -H 'Mesh-Site: {first}' ", 1))
        assert other in paste(explain)
        paste(kill)
        wait_for("the demo has noticed", lambda: re.search(f"node {first}/.* killed", output.read_text()), SECONDS)
        assert f"X-Mesh-Site: {other}" in paste(ask_again)
    finally:
        children = descendants(demo.pid)
        demo.send_signal(signal.SIGTERM)
        demo.wait(SECONDS)
        wait_until_gone(children, SECONDS)

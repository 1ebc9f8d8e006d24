"""From two commands to a federation, with real Ollama at its usual port of the workstation."""

import pathlib

import httpx
import pytest
from test_ollama import serving_ollama

from testkit.manual import lab_story
from testkit.real.programs import SECONDS, UPSTREAM_MODEL
from testkit.rigs.lab import OLLAMA_PORT, Lab

pytestmark = pytest.mark.further


def test_a_lab_shares_its_workstation(tmp_path: pathlib.Path):
    with Lab(tmp_path) as lab:
        with lab.workstation.host.entered():
            url = lab.enter_context(serving_ollama(lab.workstation.home, OLLAMA_PORT, context_tokens=512))

        def add_model(name: str) -> None:
            with lab.workstation.host.entered():
                copy = {"source": UPSTREAM_MODEL, "destination": name}
                httpx.post(f"{url}/api/copy", json=copy, timeout=SECONDS).raise_for_status()

        lab_story.tell(lab, UPSTREAM_MODEL, add_model)

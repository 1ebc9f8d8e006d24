"""A real image model, which has no OpenAI route, as Slurm jobs at two sites."""

import base64
import json
import pathlib
import random
import subprocess

import httpx
import openai
import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import ROOT
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.nodes import TOKENS

pytestmark = pytest.mark.long

INSTALLED = ROOT / ".build-vllm"
SERVER = [
    str(INSTALLED / "vllm/bin/python"),
    str(pathlib.Path(__file__).with_name("image_server.py")),
    str(INSTALLED / "image-model"),
]
IMAGES = 120
START_SECONDS = 4 * SECONDS


def site():
    backend = {"kind": "job", "scheduler": "slurm", "slots": 2, "command": [*SERVER, "{socket}"]}
    start = {"sites": ["*"], "expectedSeconds": 200}
    return [{"id": "dino", "endpoints": ["features"], "servers": {"max": 1}, "start": start, "backend": backend}]


def image(number):
    """Noise in the format PPM."""
    return base64.b64encode(b"P6 32 32 255\n" + random.Random(number).randbytes(32 * 32 * 3)).decode()


def task(data, model="dino"):
    return {"model": model, "endpoint": "features", "image": data}


def line(name, data):
    return json.dumps({"custom_id": str(name), "method": "POST", "url": "/v1/tasks", "body": task(data)})


def direct_results(folder):
    socket = folder / "direct.sock"
    with subprocess.Popen([*SERVER, socket]) as server:
        try:
            wait_for("the server listens", socket.exists, START_SECONDS)
            client = httpx.Client(transport=httpx.HTTPTransport(uds=str(socket), retries=5), timeout=SECONDS)
            return {
                str(number): client.post("http://server/v1/features", json={"image": image(number)}).json()["features"]
                for number in range(IMAGES)
            }
        finally:
            server.kill()


def test_a_batch_of_images_gives_the_results_of_direct_calls_though_a_site_is_killed(slurm, tmp_path, record_property):
    expected = direct_results(tmp_path)
    with Federation(tmp_path, slurm.environment, site(), site(), [], batches={"store": True}) as sites:
        for node in (sites.a, sites.b):
            assert node.command("pin", "dino").returncode == 0
        killed, surviving = (
            node.await_jobs("serving", name="dino", seconds=START_SECONDS)[0]["id"] for node in (sites.a, sites.b)
        )
        for name in ("dino@a", "dino@b"):
            wait_for(
                f"{name} answers",
                lambda name=name: sites.c.client.post("/v1/tasks", json=task(image(0), name)).is_success,
                SECONDS,
            )
        client = openai.OpenAI(base_url=f"{sites.c.api}/v1", api_key=TOKENS["user"])
        lines = [line(number, image(number)) for number in range(IMAGES)] + [line("text", "bm8gaW1hZ2U=")]
        file = client.files.create(file=("images.jsonl", "\n".join(lines)), purpose="batch")
        batch = client.batches.create(input_file_id=file.id, endpoint="/v1/tasks", completion_window="24h")

        def has_done(count):
            return client.batches.retrieve(batch.id).request_counts.completed >= count

        wait_for("a quarter is done", lambda: has_done(IMAGES // 4), START_SECONDS)
        sites.a.kill()
        subprocess.run(["scancel", "--signal=KILL", "--full", killed], env=slurm.environment, check=True)
        assert not has_done(IMAGES)
        batch = wait_for(
            "it ends", lambda: (now := client.batches.retrieve(batch.id)).completed_at and now, START_SECONDS
        )

        results = [json.loads(text) for text in client.files.content(batch.output_file_id).text.splitlines()]
        assert len(results) == IMAGES
        assert {result["custom_id"]: result["response"]["body"]["features"] for result in results} == expected
        jobs = [result["response"]["body"]["job"] for result in results]
        assert set(jobs) == {killed, surviving}
        refused = json.loads(client.files.content(batch.error_file_id).text)
        assert (refused["custom_id"], refused["response"]["status_code"]) == ("text", 422)
        record_property("images at the killed and the surviving site", f"{jobs.count(killed)}, {jobs.count(surviving)}")

"""Not part of the suite: scripts/check-slurm -o python_files=measurements.py -n 0

The first needs scripts/check-vllm --prepare.
"""

import asyncio
import http.client
import json
import os
import pathlib
import statistics
import time

from testkit.processes import command_line, listening_ports
from testkit.real.programs import INSTALLED, OFFLINE, VLLM_ENVIRONMENT
from testkit.rigs.harness import PROGRAM
from testkit.rigs.job_sites import Sites, model
from testkit.rigs.nodes import TOKENS

HEADERS = {"Authorization": f"Bearer {TOKENS['user']}", "Content-Type": "application/json"}


def body(name, tokens):
    return json.dumps(
        {"model": name, "messages": [{"role": "user", "content": "Hi."}], "stream": True, "max_tokens": tokens})


def test_measure_real_vllm(slurm, tmp_path, record_property):
    exports = " ".join(f"{name}={value}" for name, value in {**OFFLINE, **VLLM_ENVIRONMENT}.items())
    entry = model(servers={"min": 1}, start={"expectedSeconds": 200}, options=["--gpus=1"],
                  setup=f"source {INSTALLED}/vllm/bin/activate\nexport {exports}",
                  command=["vllm", "serve", str(INSTALLED / "chat-model"), "--served-model-name", "m", "--uds",
                           "{socket}", "--max-model-len", "2048", "--enforce-eager"])
    del entry["capabilities"]
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        [job] = sites.gpu.await_jobs("serving", seconds=400)
        assert sites.entry.await_state("running")["engine"]["value"] == "vLLM"
        record_property("vLLM says", sites.entry.ask().json()["choices"][0]["message"]["content"])
        request = {**json.loads(body("m", 30)), "ignore_eos": True}
        with sites.entry.client.stream("POST", "/v1/chat/completions", json=request) as stream:
            lines = stream.iter_lines()
            next(lines)
            assert sites.gpu.command("jobs", "cancel", job["id"]).returncode == 0
            assert [line for line in lines if line][-1] == "data: [DONE]"
        sites.gpu.await_jobs("ended")
        assert not slurm.processes(job["id"])


def first_token_seconds(connection, name):
    began = time.perf_counter()
    connection.request("POST", "/v1/chat/completions", body(name, 1), HEADERS)
    response = connection.getresponse()
    response.read1()
    seconds = time.perf_counter() - began
    assert response.status == 200 and response.read() is not None
    return seconds


async def read_stream(address, tokens):
    reader, writer = await asyncio.open_connection(*address.split(":"))
    text = body("m", tokens)
    fields = {**HEADERS, "Host": address, "Connection": "close", "Content-Length": len(text)}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    writer.write(f"POST /v1/chat/completions HTTP/1.1\r\n{head}\r\n{text}".encode())
    answer = await reader.read()
    writer.close()
    assert b"[DONE]" in answer
    return answer.count(b"data: {")


def test_measure_the_attachment(slurm, tmp_path, record_property):
    entry = model(servers={"min": 1}, slots=300, command=[
        str(PROGRAM), "emulate", "inference", "--port", "{port}", "--model", "m", "--slots", "300",
        "--time-to-first-token-seconds", "0"])
    with Sites(tmp_path, [entry], slurm.environment, log={"level": "warning"}) as sites:
        processes = slurm.processes(sites.gpu.await_jobs("serving")[0]["id"])
        [port] = set().union(*map(listening_ports, processes))
        [agent] = [pid for pid in processes if "-I" in command_line(pid)]
        sites.gpu.settings["log"] = {"level": "info"}
        sites.gpu.reload(models=[entry, {"id": "direct", "backend": {
            "kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "upstreamModel": "m"}}])
        sites.gpu.await_state("running", "direct")
        address = sites.gpu.settings["listen"]["api"]
        connection = http.client.HTTPConnection(address)
        pairs = [[first_token_seconds(connection, name) for name in ("direct", "m")] for _ in range(500)]
        for label, index in (("p50", 9), ("p95", 18)):
            direct, attached = (statistics.quantiles(times, n=20)[index] * 1000 for times in zip(*pairs))
            record_property(f"first token by URL and attached, {label}", f"{direct:.2f} ms, {attached:.2f} ms")

        def processor_seconds():
            fields = pathlib.Path(f"/proc/{agent}/stat").read_text().rpartition(")")[2].split()
            return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

        async def streams():
            return sum(await asyncio.gather(*(read_stream(address, 500) for _ in range(256))))

        used, began = processor_seconds(), time.perf_counter()
        events = asyncio.run(streams())
        seconds = time.perf_counter() - began
        record_property("the attachment at 256 streams",
                        f"{(processor_seconds() - used) / seconds:.0%} of a core at {events / seconds:.0f} events/s")

"""What programs that use the SDKs do, unpatched, with a real model that runs at other sites: typed answers, many at once, frameworks."""

import asyncio
import json

import openai
import pydantic
import pytest
from conftest import REAL_MODEL

from testkit.processes import wait_for
from testkit.rigs.harness import Mesh

QUESTION = "Name the capital of France."


class Place(pydantic.BaseModel):
    city: str
    population: int


@pytest.fixture
def chain(real_mesh: Mesh, site: str):
    # This takes seconds, which every worker would spend while it collects the tests.
    from langchain_openai import ChatOpenAI

    return ChatOpenAI(
        model=REAL_MODEL, base_url=f"{real_mesh.node(site).api}/v1", api_key=real_mesh.tokens["user"], temperature=0,
        max_tokens=60, timeout=real_mesh.answer_seconds, max_retries=0)


def test_a_typed_answer(real_mesh: Mesh, site: str):
    """The schema reaches the server, which holds the model to it."""
    answer = real_mesh.client(real_mesh.node(site)).chat.completions.parse(
        model=REAL_MODEL, messages=[{"role": "user", "content": QUESTION}], temperature=0, max_tokens=60, response_format=Place)
    assert isinstance(answer.choices[0].message.parsed, Place)


def test_many_at_once(real_mesh: Mesh):
    async def stream_all() -> list[str]:
        node = real_mesh.node("alpha")
        async with openai.AsyncOpenAI(
                base_url=f"{node.api}/v1", api_key=real_mesh.tokens["user"], timeout=real_mesh.answer_seconds, max_retries=0) as client:
            async def one() -> str:
                stream = await client.chat.completions.create(
                    model=REAL_MODEL, messages=[{"role": "user", "content": QUESTION}], temperature=0, max_tokens=20, stream=True)
                return "".join([chunk.choices[0].delta.content or "" async for chunk in stream if chunk.choices])
            return await asyncio.gather(*(one() for _ in range(12)))

    answers = asyncio.run(stream_all())
    assert len(answers) == 12 and all("Paris" in answer for answer in answers), answers


def test_langchain(chain):
    answer = chain.invoke(QUESTION)
    assert "Paris" in answer.text and answer.usage_metadata["output_tokens"] > 0
    assert "Paris" in "".join(part.text for part in chain.stream(QUESTION))
    assert isinstance(chain.with_structured_output(Place).invoke(QUESTION), Place)


@pytest.mark.long
def test_a_batch(real_mesh: Mesh):
    client = real_mesh.client(real_mesh.node("alpha"))
    body = {"model": REAL_MODEL, "messages": [{"role": "user", "content": QUESTION}], "temperature": 0, "max_tokens": 20}
    lines = [json.dumps({"custom_id": f"q{number}", "method": "POST", "url": "/v1/chat/completions", "body": body})
             for number in range(30)]
    file = client.files.create(file=("questions.jsonl", "\n".join(lines).encode()), purpose="batch")
    batch = client.batches.create(input_file_id=file.id, endpoint="/v1/chat/completions", completion_window="24h")
    wait_for("it is done", lambda: client.batches.retrieve(batch.id).status == "completed", 120)
    output = client.files.content(client.batches.retrieve(batch.id).output_file_id).text
    answers = {answer["custom_id"]: answer["response"]["body"]["choices"][0]["message"]["content"]
               for answer in map(json.loads, output.splitlines())}
    assert answers == {f"q{number}": "The capital of France is Paris." for number in range(30)}

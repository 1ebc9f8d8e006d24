"""A batch keeps the variant that has begun to answer it."""

import json
import threading

import pytest

from testkit.clients.tables import answering, await_end, create, rows_of
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import Batch, FixedSites, fixed_model
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.nodes import TOKENS

PROMPTS = [f"Line {number}." for number in range(24)]
SLOTS = 2


class Variants(FixedSites):
    """Each server answers with the name of its site."""

    def __init__(self, folder):
        super().__init__(folder, 1, 1, 1, slots=SLOTS)
        self.released = threading.Event()
        self.released.set()
        self.script(self.answer)

    def answer(self, handler, body):
        is_held = "held" in str(body["messages"])
        if is_held:
            self.released.wait(SECONDS)
        is_cut = "cut" in str(body["messages"]) and "max_tokens" not in body
        handler.answer(200, answering("abc"[self.servers.index(handler.owner)], "length" if is_cut else "stop"))

    def offer(self, site, *models):
        """Each model is given by what differs from `m`."""
        index = "abc".index(site)
        node = self.serving[index]
        entries = [fixed_model([self.servers[index]], SLOTS) | model for model in models]
        node.path.write_text(json.dumps(json.loads(node.path.read_text()) | {"models": entries}))
        assert run("reload", "--node", node.api, token=TOKENS["operator"]).returncode == 0
        last = entries[-1]

        def is_known():
            question = {"model": f"{last['id']}@{site}", "messages": [{"role": "user", "content": "Hello."}]}
            variant = self.entry.client.post("/v1/chat/completions", json=question).headers.get("X-Mesh-Variant", "")
            return f"dtype={last.get('dtype', 'unknown')};" in variant

        wait_for("the entry knows the change", is_known, SECONDS)

    def results(self, batch):
        assert batch.await_errors() == {}
        text = self.entry.client.get(f"/v1/files/{batch.read()['output_file_id']}/content").text
        responses = [json.loads(line)["response"] for line in text.splitlines()]
        return {(one["body"]["choices"][0]["message"]["content"], one["mesh"]["variant"]) for one in responses}


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Variants(tmp_path_factory.mktemp("variants")) as mesh:
        yield mesh


@pytest.fixture
def sites(mesh):
    """Nothing is known of a's weights, so they differ from neither b's nor c's."""
    mesh.offer("a", {})
    mesh.offer("b", {"dtype": "Q8_0"})
    mesh.offer("c", {"dtype": "Q4_0"})
    return mesh


def sites_of_table(sites, batch):
    return {row[1] for row in rows_of(sites.entry.client.get(f"/v1/batches/{batch}/table").content)[1:]}


def test_variants_that_differ_are_not_mixed_unless_the_user_allows_it(sites, tmp_path):
    found = dict(sites.results(Batch(sites.entry, PROMPTS)))
    assert set(found) in ({"a", "b"}, {"a", "c"})
    assert "Q8_0" in found.get("b", "Q8_0") and "Q4_0" in found.get("c", "Q4_0")

    (tmp_path / "t.csv").write_text("\n".join(["text", *PROMPTS]))
    submitted = run("batch", "submit", tmp_path / "t.csv", "--model", "m", "--any-variant", "--node", sites.entry.api,
                    token=TOKENS["user"])
    batch = submitted.stdout.strip()
    await_end(sites.entry.client, sites.entry.client.get(f"/v1/batches/{batch}"))
    assert sites_of_table(sites, batch) == {"a", "b", "c"}


def test_anthropics_results_name_their_variant(sites):
    client = sites.entry.client
    requests = [{"custom_id": f"n{number}", "params": {"model": "m", "max_tokens": 9, "messages": [
        {"role": "user", "content": text}]}} for number, text in enumerate(PROMPTS)]
    batch = client.post("/v1/messages/batches", json={"requests": requests}, headers={"Mesh-Site": "b, c"}).json()
    path = f"/v1/messages/batches/{batch['id']}"
    wait_for("the batch ends", lambda: client.get(path).json()["processing_status"] == "ended", SECONDS)
    [variant] = {json.loads(line)["mesh"]["variant"] for line in client.get(f"{path}/results").text.splitlines()}
    assert "dtype=Q" in variant


def test_a_batch_waits_for_its_variant_across_a_restart_and_a_retirement(sites):
    for site in "ab":
        sites.offer(site, {"dtype": "Q4_0"})
    sites.released.clear()
    batch = Batch(sites.entry, ["First.", "This is held."])
    wait_for("a line is answered", lambda: batch.read()["mesh"]["done"], SECONDS)
    for site in "abc":
        sites.offer(site, {"dtype": "Q8_0"})
    sites.entry.kill()
    sites.released.set()
    sites.entry.start()
    wait_for("the batch is read", lambda: "mesh" in batch.read(), SECONDS)
    wait_for("it says why", lambda: "dtype=Q4_0" in batch.await_wait("outage")["message"], SECONDS)
    assert "dtype=Q4_0" in batch.read()["mesh"]["variant"]

    for site in "abc":
        sites.offer(site, {"dtype": "Q4_0", "retires": "2020-01-01", "successor": "n"}, {"id": "n", "dtype": "Q4_0"})
    wait_for("it says why", lambda: "n would answer" in batch.await_wait("outage")["message"], SECONDS)
    assert batch.read()["mesh"]["done"] == 1
    sites.offer("b", {"dtype": "Q4_0"})
    assert all("Q4_0" in variant for _, variant in sites.results(batch))


def test_a_retry_keeps_the_variant_of_the_answers_that_it_keeps(sites):
    client = sites.entry.client
    sites.offer("a", {"dtype": "Q8_0"})
    first = await_end(client, create(client, "text\nfine\ncut\n"))["id"]
    for site in "abc":
        sites.offer(site, {"dtype": "F16"})
    change = {"parameters": {"max_tokens": 9}}
    retry = client.post(f"/v1/batches/{first}/retry", json=change).json()["id"]
    wait_for("the retry waits", lambda: client.get(f"/v1/batches/{retry}").json()["mesh"]["waiting"], SECONDS)
    client.post(f"/v1/batches/{retry}/cancel")
    free = client.post(f"/v1/batches/{first}/retry", json=change, headers={"Mesh-Require": "variant=any"})
    assert await_end(client, free)["request_counts"]["completed"] == 1

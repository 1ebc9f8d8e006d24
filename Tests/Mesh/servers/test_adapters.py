"""A site with a thousand models: the LoRA adapters of one server, offered by a pattern."""

import re

import pytest

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.pair import CHAT, OPERATOR, OTHER, SECONDS, TOKENS, Pair, question

NAMES = {f"lora-{number:04}" for number in range(1000)}


def cards(names, parent=NAME):
    return [{"id": name, "parent": parent, "root": f"/adapters/{name}"} for name in sorted(names)]


@pytest.fixture
def pair(tmp_path):
    server = StandIn()
    server.cards += cards(NAMES | {"private"}) + cards(["lora-of-another"], parent="another")
    with Pair(tmp_path, server=server, model={"adapters": "lora-*"}) as pair:
        wait_for("the adapters are seen", lambda: pair.running() == {"m", *NAMES}, SECONDS)
        yield pair


def test_adapters_come_and_go_with_their_server(pair):
    assert pair.ask(CHAT, model="lora-0999").is_success and pair.server.generated[-1]["model"] == "lora-0999"
    assert pair.ask(CHAT, model="private").status_code == 404

    pair.server.cards = pair.server.cards[:1] + cards(NAMES - {"lora-0999"} | {"lora-new"})
    wait_for("the change is seen", lambda: pair.running() == {"m", "lora-new"} | NAMES - {"lora-0999"}, SECONDS)
    assert pair.ask(CHAT, model="lora-new").is_success
    pair.server.is_ready = False
    wait_for("none is running", lambda: not pair.running(), SECONDS)
    pair.server.is_ready = True
    wait_for("all are back", lambda: len(pair.running()) == 1001, SECONDS)


def test_a_block_of_the_parent_stops_its_adapters(pair):
    block = {"kind": "model", "subject": "m", "reason": "a test"}
    pair.serving.post("/mesh/blocks", json=block, headers=OPERATOR).raise_for_status()
    for node in (pair.entry, pair.serving):
        assert not node.post(CHAT, json=question(CHAT, model="lora-0500")).is_success
    assert not pair.server.generated


@pytest.mark.parametrize("peers", [[], ["*"]], ids=["at the entry", "at the serving site"])
def test_a_quota_of_the_parent_counts_its_adapters(tmp_path, peers):
    server = StandIn()
    server.cards += cards(["lora-a", "lora-b"])
    quota = {"name": "few", "each": "user", "models": ["m"], "peers": peers, "tokensPerDay": 80}
    with Pair(tmp_path, {"quotas": [quota]}, server=server, model={"adapters": "*"}) as pair:
        wait_for("the adapters are seen", lambda: len(pair.running()) == 3, SECONDS)
        # Each takes 44 tokens.
        assert [pair.ask(CHAT, model=name).status_code for name in ("lora-a", "lora-b", "m")] == [200, 200, 429]
        assert pair.entry.post(CHAT, json=question(CHAT, model="lora-a"), headers=OTHER).is_success


def test_slots_that_adapters_share_count_once(pair):
    def total():
        output = run("status", "--node", pair.entry.base_url, token=TOKENS["operator"]).stdout
        return int(re.search(r"of (\d+) slots busy", output)[1])

    topology = pair.entry.get("/mesh/topology", headers=OPERATOR).json()
    [slots] = [model["slots"] for site in topology["sites"] for model in site["models"] if model["id"] == "m"]
    wait_for("status has the parent's slots alone", lambda: total() == slots, SECONDS)


def test_status_names_what_cannot_be_offered(pair):
    pair.server.cards += cards(["lora-with space"])
    wait_for("status names it", lambda: "lora-with space: its name is not a valid model name" in " ".join(
        run("status", "--node", pair.entry.base_url, token=TOKENS["operator"]).stdout.split()), SECONDS)

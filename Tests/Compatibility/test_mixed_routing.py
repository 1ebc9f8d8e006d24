"""The last release and this program serve one model."""

import pytest

from testkit.rigs.caching_sites import CachingSites, text


def test_a_released_node_relieves_a_busy_home_and_keeps_its_conversation(released, tmp_path):
    document = text("document", 4000)
    with CachingSites(tmp_path, {"a": 1, "b": 1}, programs={"b": released}) as sites:
        with sites.busy("a"):
            assert sites.home.ask(document).headers["x-mesh-site"] == "b"
        assert sites.home.ask(document + "Why?").headers["x-mesh-site"] == "b"
        assert sites.home.ask().headers["x-mesh-site"] == "a"


@pytest.mark.parametrize("stream", [False, True])
def test_a_released_node_spills_here_and_its_receipts_are_explained(released, tmp_path, stream):
    with CachingSites(tmp_path, {"a": 1, "b": 2, "c": 1}, slots=2, programs={"a": released}) as sites:
        with sites.busy("a"):
            answers = [sites.home.ask(text(0, 2000), stream=stream)]
        answers.append(sites.home.ask(text(0, 2000), stream=stream))
        assert answers[0].headers["x-mesh-site"] != "a"
        for answer in answers:
            assert answer.status_code == 200 and "meshnode-work" not in answer.headers
            receipt = sites.receipt(answer.headers["x-request-id"])
            assert "OTHER PROMPTS" in sites.home.command("receipts", receipt["id"]).stdout

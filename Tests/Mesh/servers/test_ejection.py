"""Servers of a pool that hang or keep failing while their health checks pass."""

import concurrent.futures
import itertools

import pytest

from testkit.inference.server_stand_in import CRASH
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import FixedSites, metric
from testkit.rigs.job_sites import SECONDS

NUMBERS = itertools.count()


def fail(handler, _):
    handler.answer(500, CRASH)


def hang(handler, _):
    handler.owner.released.wait()


def hang_after_the_head(handler, _):
    """As vLLM does while its engine hangs."""
    def nothing():
        handler.wfile.flush()
        handler.owner.released.wait()
        yield from ()
    handler.events(nothing())


def expect_answer(node, **fields):
    """Each question is new, so that no server is preferred for it."""
    response = node.ask(f"Question {next(NUMBERS)}.", **fields)
    assert response.status_code == 200 and "two" in response.text, response.text


def ejected(sites):
    return metric(sites.serving[0], "meshnode_pool_server_ejected")


@pytest.mark.parametrize(("fault", "fields"), [
    (fail, {}), (hang, {}), (hang, {"stream": True}), (hang_after_the_head, {"stream": True})])
def test_a_bad_server_is_left_out_until_it_has_recovered(tmp_path, fault, fields):
    with FixedSites(tmp_path, 2, timeouts={"firstByteSeconds": 3}) as sites:
        bad = sites.servers[0]
        bad.script = fault

        def is_ejected():
            with concurrent.futures.ThreadPoolExecutor(4) as threads:
                list(threads.map(lambda _: expect_answer(sites.entry, **fields), range(4)))
            return ejected(sites) == 1
        wait_for("the server is ejected", is_ejected, SECONDS)
        wait_for("its slots are not offered", lambda: sites.offered_slots() == 8, SECONDS)
        before = len(bad.generated)
        for _ in range(20):
            expect_answer(sites.entry, **fields)
        # On a slow machine, a test or two may be due meanwhile.
        assert len(bad.generated) - before <= 2
        bad.script = None
        wait_for("it is back", lambda: expect_answer(sites.entry, **fields) or ejected(sites) == 0, SECONDS)
        wait_for("its slots are offered", lambda: sites.offered_slots() == 16, SECONDS)


def test_a_request_leaves_a_hung_server_for_one_that_was_down_when_it_began(tmp_path):
    with concurrent.futures.ThreadPoolExecutor(1) as threads, FixedSites(tmp_path, 2) as sites:
        [node], (hung, late) = sites.serving, sites.servers
        for _ in range(6):
            expect_answer(node, stream=True)
        late.is_ready = False
        wait_for("one server is left", lambda: metric(node, "meshnode_pool_server_up") == 1, SECONDS)
        hung.script, before = hang, len(hung.generated)
        asked = threads.submit(expect_answer, node, stream=True)
        wait_for("the request hangs", lambda: len(hung.generated) > before, SECONDS)
        late.is_ready = True
        asked.result()


def test_a_pool_never_shuts_out_all_its_servers(tmp_path):
    with FixedSites(tmp_path, 2) as sites:
        first, second = sites.servers
        first.script = fail
        wait_for("the server is ejected", lambda: expect_answer(sites.entry) or ejected(sites) == 1, SECONDS)
        first.script = None
        second.stop_listening()
        expect_answer(sites.entry)


def test_a_request_that_fails_everywhere_ejects_no_server(tmp_path):
    with FixedSites(tmp_path, 2) as sites:
        sites.script(fail)
        for _ in range(6):
            assert "EngineCore" in sites.serving[0].ask().text
        assert ejected(sites) == 0

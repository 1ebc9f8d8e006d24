"""The Globus Compute functions that the last release has registered work with today's node. Older ones are refused."""

import concurrent.futures
import contextlib
import json
import re
import shutil

import pytest
from releases import HERE, RELEASES
from write_functions import FILE, SECONDS, Site

from testkit.clients.globus_commands import change, register
from testkit.inference.stub import CHAT_MODEL
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.globus_emulation import ENDPOINT

SHARED_JOB = {"name": "a100", "scheduler": "globusCompute", "endpoint": ENDPOINT, "gpus": 1}
SHARED_MODEL = {"id": "shared", "backend": {"kind": "job", "sharedJob": "a100"}}
NAMES = {"meshnode_inference", "meshnode_status", "meshnode_batch", "meshnode_jobs"}
#: The functions of releases before 0.5 that are not the same as those of 0.5. The first two had none for jobs.
REFUSED = {
    "ce80511": {"meshnode_inference", "meshnode_status", "meshnode_batch"},
    "7408211": {"meshnode_inference", "meshnode_status", "meshnode_batch"},
    "f4750146": {"meshnode_inference", "meshnode_batch", "meshnode_jobs"},
    "28bc51b4": {"meshnode_inference", "meshnode_batch", "meshnode_jobs"},
    "5c14c2cd": {"meshnode_inference", "meshnode_jobs"},
}


@pytest.fixture
def site(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_path)


def test_a_node_works_with_a_releases_functions_until_the_operator_renews_them(site, released):
    old = site.register_with(released)
    assert set(old) == NAMES
    change(site.node.configuration, lambda fields: fields["globusCompute"].update(requestsPerTenSeconds=500))
    site.node.start(PROGRAM)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        checking = pool.submit(site.check)
        wait_for("a stream", lambda: site.node.chat(CHAT_MODEL, stream=True).text.endswith("[DONE]\n\n"), SECONDS)
        assert [line["response"]["status_code"] for line in site.run_batch()] == [200]
        wait_for("a job answers", lambda: site.node.chat("job").is_success, SECONDS)
    checked = checking.result()
    assert checked.returncode == 0, checked
    assert site.registrations() == len(old)
    assert "globus register" not in site.status()

    for name, new in register(site.node.configuration).items():
        assert new["new"] == (site.source(new["id"]) != site.source(old[name])), name


def test_a_releases_public_function_stays_on_offer_to_other_sites(site, released):
    old = site.register_with(released, "--public")
    direct = {"entrySites": ["entry"], "maxAgeSeconds": 300}
    change(site.node.configuration, lambda fields: fields["models"][0]["backend"].update(direct=direct))
    site.node.start(PROGRAM)
    wait_for("a task answers", lambda: site.node.chat(CHAT_MODEL).is_success, SECONDS)
    assert site.registrations() == len(old)


def test_a_shared_job_works_with_the_releases_function(site, released):
    old = site.register_with(released)

    def share(fields):
        fields.update(models=[SHARED_MODEL], sharedJobs=[SHARED_JOB])
        fields["globusCompute"].update(requestsPerTenSeconds=500)

    change(site.node.configuration, share)
    site.node.start(PROGRAM)
    wait_for("the shared job answers", lambda: site.node.chat("shared").is_success, SECONDS)
    assert site.registrations() == len(old)


@pytest.mark.parametrize("release", RELEASES)
def test_stored_functions_stay_in_use_or_are_refused_with_one_finding(site, release):
    """Sites allow functions by UUID, so only the operator replaces one."""
    def findings():
        done = run("status", "--json", "--node", site.node.client.base_url, token=TOKENS["operator"])
        return [finding for finding in json.loads(done.stdout)["findings"] if "before 0.5" in json.dumps(finding)]

    stored = json.loads((HERE / release / FILE).read_text())
    site.stored_keys.touch(0o600)
    shutil.copyfile(HERE / release / FILE, site.stored_keys)
    site.node.start(PROGRAM)
    refused = REFUSED.get(release, set())
    if refused:
        assert site.node.chat(CHAT_MODEL).is_server_error
        found = findings()
        assert len(found) == 1, json.dumps(found, indent=1)
        [finding] = found
        assert set(re.findall(r"meshnode_\w+", finding["what"])) == refused
        assert "meshnode globus register" in finding["advice"]
    else:
        assert findings() == []
    assert stored.items() <= json.loads(site.stored_keys.read_text()).items()

    renewed = register(site.node.configuration)
    assert all(renewed[name]["new"] for name in refused)
    wait_for("the finding has ended", lambda: not findings(), SECONDS)

"""Every way against every rule. `ways_in.py` has the rows, and `rules.py` the columns."""

import concurrent.futures
import dataclasses
import json
import random

import pytest

from testkit.processes import wait_for
from testkit.ways.cells import Cell
from testkit.ways.ruled_sites import CONFINED, FAR, HOME, SECONDS, SHAREABLE, STORE, RuledSites, succeeded
from testkit.ways.rules import RULES, assert_confined, await_usage, labelled, limited_to
from testkit.ways.ways_in import WAYS

#: Most of a cell's time is waiting, so several run at once. No cell changes what another one's user may do.
CONCURRENT_CELLS = 12
CELLS = {f"{rule.name}: {way.name}": (way, rule) for rule in RULES for way in WAYS if not rule.exemption(way)}
#: The share of the cells that run with `--cell-seed`.
DRAWN_SHARE = 0.15
UNKNOWN_BATCH = f"/v1/batches/batch_{STORE}_n1_{'0' * 32}"

#: The routes that need no row, because they neither run nor read what users send: prompts, answers and files.
OTHER_ROUTES = {
    "Models, and who may use them": """
        GET /v1/models, GET /v1/models/{id}, GET /v1/codex/models, GET /federated/v1/{path}, GET /deployments/{path},
        GET /v1/policy, GET /mesh/policy, GET /mesh/route, GET /mesh/catalog, GET /mesh/load, POST /mesh/pin,
        POST /mesh/stop, POST /mesh/probe, POST /mesh/variant""",
    "Who used which model": """
        GET /v1/quotas, GET /v1/usage, GET /v1/usage/failures, GET /v1/provenance/{id}, GET /mesh/quotas,
        GET /mesh/usage, GET /mesh/usage/disputes, GET /mesh/usage/statements, GET /mesh/failures, GET /mesh/receipts,
        GET /mesh/receipts/{id}, GET /mesh/requests/{id}, GET /mesh/batches, GET /mesh/audit,
        GET /mesh/audit/witnesses, GET /mesh/usage/sites""",
    "Logins and keys": """
        GET /v1/keys, POST /v1/keys, DELETE /v1/keys/{id}, GET /v1/projects, GET /v1/whoami, GET /mesh/issuers,
        GET /login, GET /login/callback, GET /login/page, POST /login/token, POST /login/key, POST /page/session,
        DELETE /page/session, POST /page/link, POST /mesh/keys/{id}/extend""",
    "They set the rules": """
        GET /mesh/users, POST /mesh/users, POST /mesh/users/{name}/link, DELETE /mesh/users/{name}, GET /mesh/blocks,
        POST /mesh/blocks, DELETE /mesh/blocks/{id}, POST /mesh/isolate, POST /mesh/purge, POST /mesh/reload""",
    "The node and its jobs": """
        GET /healthz, GET /health, GET /readyz, GET /metrics, GET /openapi.json, GET /.well-known/meshnode,
        GET /.well-known/oauth-protected-resource, GET /mesh/jobs, GET /mesh/jobs/log, POST /mesh/jobs/cancel,
        POST /mesh/jobs/attach, GET /mesh/drain, POST /mesh/drain, POST /mesh/undrain, POST /mesh/maintenance,
        GET /mesh/log-level, POST /mesh/log-level""",
    "The federation": """
        GET /mesh/topology, GET /mesh/health, GET /mesh/history, GET /mesh/events, GET /mesh/federation,
        POST /mesh/federation/statements, POST /mesh/federation/revoke, POST /mesh/federation/renew,
        POST /mesh/federation/reach,
        GET /mesh/federation/invites, POST /mesh/federation/invites, DELETE /mesh/federation/invites/{id}""",
    "Pages": """
        GET /mesh/console, GET /mesh/console/{file}, GET /page, GET /page/files/{file}, GET /page/site,
        GET /page/certificate, GET /page/setup""",
    "Functions report on work that has passed the rules": """
        POST /resource_server/api/streaming/data/, POST /resource_server/api/streaming/error/,
        POST /resource_server/api/streaming/done/, POST /resource_server/api/meshnode/answer/{task},
        POST /resource_server/api/meshnode/batch/{batch}""",
}


def draw_cells(seed: int) -> list[str]:
    """A random share of the cells, and further ones until each way and each rule has one."""
    shuffled = random.Random(seed).sample(list(CELLS), len(CELLS))
    drawn, met_ways, met_rules = set(), set(), set()
    for name in shuffled:
        way, rule = CELLS[name]
        if len(drawn) < DRAWN_SHARE * len(CELLS) or way.name not in met_ways or rule.name not in met_rules:
            drawn.add(name)
            met_ways.add(way.name)
            met_rules.add(rule.name)
    return [name for name in CELLS if name in drawn]


def pytest_generate_tests(metafunc):
    if metafunc.function is test_cell:
        seed = metafunc.config.option.cell_seed
        metafunc.parametrize("name", CELLS if seed is None else draw_cells(seed))


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    with RuledSites(tmp_path_factory.mktemp("rules")) as running:
        yield running


def run_cell(sites, way, rule):
    cell = Cell(sites, way)
    try:
        rule.check(cell)
    finally:
        cell.release()
    return cell


@pytest.fixture(scope="module")
def results(request, sites):
    """Runs the cells that pytest has selected."""
    selected = [
        item.callspec.params["name"] for item in request.session.items if getattr(item, "function", None) is test_cell
    ]
    with concurrent.futures.ThreadPoolExecutor(CONCURRENT_CELLS) as threads:
        return {name: threads.submit(run_cell, sites, *CELLS[name]) for name in selected}


@pytest.fixture(scope="module")
def disks(sites, results):
    """Where the texts are once all cells have run. A test that restarts a node waits for this too."""
    return sites.texts_on_disks()


@pytest.mark.timeout(600)
def test_cell(results, disks, name):
    for trial in results[name].result().trials:
        trial.assert_disks(disks[trial.text.value])


def test_every_route_has_a_row(sites):
    paths = succeeded(sites.operator(HOME).get("/openapi.json"))["paths"]
    routes = {f"{method.upper()} {path}" for path, methods in paths.items() for method in methods}
    others = {route.strip() for group in OTHER_ROUTES.values() for route in group.split(",")}
    assert routes - others == {way.route for way in WAYS}, (
        "give a new route a row in ways_in.py, or add it to OTHER_ROUTES"
    )
    assert others <= routes


def test_no_row_or_column_is_empty_or_hides_another():
    assert len({way.name for way, _ in CELLS.values()}) == len(WAYS)
    assert len({rule.name for _, rule in CELLS.values()}) == len(RULES)


def test_each_draw_meets_every_row_and_column_and_any_cell_can_be_drawn():
    draws = [draw_cells(seed) for seed in range(200)]
    for drawn in draws:
        assert len({CELLS[name][0].name for name in drawn}) == len(WAYS)
        assert len({CELLS[name][1].name for name in drawn}) == len(RULES)
        assert len(drawn) < 2 * DRAWN_SHARE * len(CELLS)
    assert set().union(*draws) == set(CELLS)
    assert draw_cells(0) == draws[0]


@pytest.mark.parametrize("name", ["/v1/tasks", "/federated/v1/tasks"])
def test_a_tied_task_does_not_move_through_a_group(sites, name):
    way = next(way for way in WAYS if way.name == name)
    cell = Cell(sites, dataclasses.replace(way, model="tied-group"))
    cell.trial(limited_to(cell.anyone, FAR)).assert_works()
    trial = cell.trial(cell.anyone)
    trial.assert_refused("site_required|this model fails|mesh_upstream_failed")
    trial.assert_only_at(HOME)


@pytest.mark.parametrize(("label", "status"), [(SHAREABLE, 200), (CONFINED, 403)])
def test_a_batchs_results_have_the_label_of_a_response_that_a_line_continues(sites, label, status):
    elsewhere = sites.user("anyone")
    user = elsewhere.at(sites.by_site[STORE])
    body = {"model": f"{STORE}-chat", "input": "Hello."}
    earlier = succeeded(labelled(user, label).post("/v1/responses", body | {"store": True}))["id"]
    line = {
        "custom_id": "1",
        "method": "POST",
        "url": "/v1/responses",
        "body": body | {"previous_response_id": earlier},
    }
    file = succeeded(
        user.request("POST", "/v1/files", data={"purpose": "batch"}, files={"file": json.dumps(line).encode()})
    )
    order = {"input_file_id": file["id"], "endpoint": "/v1/responses", "completion_window": "24h"}
    batch = succeeded(user.post("/v1/batches", order))["id"]
    results = wait_for("the results", lambda: succeeded(user.get(f"/v1/batches/{batch}"))["output_file_id"], SECONDS)
    assert elsewhere.get(f"/v1/files/{results}/content").status_code == status


def test_a_cancelled_response_has_ended(sites):
    user = sites.user("anyone")
    text = sites.new_text(held_at=FAR)
    response = succeeded(user.post("/v1/responses", {"model": "chat", "input": text.value, "background": True}))["id"]
    wait_for("the server has the text", lambda: text.arrivals, SECONDS)
    assert succeeded(user.post(f"/v1/responses/{response}/cancel"))["status"] == "cancelled"
    assert text.value in str(succeeded(user.get(f"/v1/responses/{response}/input_items")))
    succeeded(user.post("/v1/responses", {"model": "chat", "input": "Go on.", "previous_response_id": response}))


@pytest.mark.parametrize("response", ["resp_123", f"resp_home_n1_{'0' * 32}", f"resp_store_n1_{'0' * 32}"])
def test_an_unknown_response_cannot_be_cancelled(sites, response):
    answer = sites.user("anyone").post(f"/v1/responses/{response}/cancel")
    assert (answer.status_code, answer.json()["error"]["code"]) == (404, "response_not_found")


@pytest.mark.usefixtures("disks")
def test_stored_data_keeps_its_label_over_a_restart(sites):
    cells = [Cell(sites, way) for way in WAYS if way.stored_at == STORE]
    trials = [cell.trial(labelled(cell.anyone, CONFINED)) for cell in cells]
    control = cells[0].trial(labelled(cells[0].anyone, SHAREABLE))
    sites.restart(STORE)
    wait_for("the batches are read", lambda: sites.user("anyone").get(UNKNOWN_BATCH).status_code == 404, SECONDS)
    control.assert_works(cells[0].anyone)
    for cell, trial in zip(cells, trials, strict=True):
        assert_confined(cell, trial, cell.anyone, STORE)
    found = sites.texts_on_disks()
    for trial in trials:
        trial.assert_disks(found[trial.text.value])


@pytest.mark.usefixtures("disks")
def test_stored_work_keeps_its_end_user_over_a_restart(sites):
    cells = [Cell(sites, way) for way in WAYS if way.outlasts_request and not way.is_site_batch]
    charged = [cell.trial(cell.new_end_user()) for cell in cells]
    blocked = [cell.trial(cell.new_end_user(), held_requests=2) for cell in cells]
    outcomes = {trial: trial.start_held() for trial in charged + blocked}
    sites.restart(HOME)
    sites.replica.restart()
    for trial in charged:
        assert outcomes[trial].result().is_success, trial.way.name
        await_usage(trial)
    for trial in blocked:
        wait_for(f"{trial.way.name} runs again", lambda: trial.text.arrivals.count(trial.way.runs_at) == 2, SECONDS)
        sites.block(HOME, "user", trial.call.user.name)
    for trial in blocked:
        wait_for(f"{trial.way.name} is ended", lambda: trial.text.abandoned_requests == 2, SECONDS)
        assert not outcomes[trial].result().is_success, trial.way.name

"""Each rule fails on a history that breaks it, and no rule fails for what the manual allows."""

import pytest
from storm import checker, report
from storm.history import (
    NEVER,
    Batch,
    Books,
    Call,
    Connections,
    Execution,
    Exit,
    Fault,
    HealthSample,
    History,
    Job,
    KeyAction,
    KeyCall,
    Kind,
    Leak,
    LineResult,
    Load,
    Nature,
    Outcome,
    Place,
    Recovery,
    Request,
    Resources,
    Sighting,
    Stall,
)
from storm.labels import describe_data
from storm.monitor import add_finding
from storm.rules.resources import GROWTH_MARGINS
from storm.topology import LABEL, LIMITED_USER, ON_SITE_LABEL, QUEUE_USER, REQUESTS_PER_MINUTE, answer_word


def words(prompt, *positions):
    return [answer_word(prompt, position) for position in positions]


def answered(prompt, user="ada", began=100):
    return Request(prompt, user, "alpha", "shared", 3, ["beta", "gamma"], began, began + 1, deadline_seconds=60,
                   status=200, words=words(prompt, 0, 1, 2), end_marks=1)


def good_history():
    return History(
        requests=[answered("r1")],
        executions=[Execution("r1", "beta", "shared", "shared-1", 100, 101, 100.2, Outcome.ANSWERED)],
        batches=[Batch("b1", "alpha", "single", 2, {"b1-1": Nature.PLAIN, "b1-2": Nature.INVALID}, 90, 110,
                       "completed")],
        results=[LineResult("b1", "b1-1", words("b1-1", 0, 1)), LineResult("b1", "b1-2", error="400")],
        connections=[Connections(100, "alpha", "gamma", 25)],
        resources=[Resources(at, "alpha", 7, dict.fromkeys(GROWTH_MARGINS, 10)) for at in range(0, 600, 10)],
        recoveries=[Recovery("alpha gets an answer", 600, 605)],
        books=[Books("alpha", entered={"beta": [1, 0, 10, 3]}, requests_by_user={"ada": 1}),
               Books("beta", served={"alpha": [1, 0, 10, 3]})])


# Changes to the good history

def edit(records, index=0, **fields):
    return lambda history: vars(getattr(history, records)[index]).update(fields)


def add(records, *more):
    return lambda history: getattr(history, records).extend(more)


def request(**fields):
    return edit("requests", **fields)


def fault(kind, site, began=99, ended=102, **fields):
    return add("faults", Fault(kind, began, ended, site, **fields))


def stall(seconds, at=101):
    return add("stalls", Stall(at, seconds))


def failure(status=502, code="mesh_upstream_failed"):
    return request(status=status, error_code=code, end_marks=0, words=[])


def deaths(prompt, count):
    return add("executions", *(Execution(prompt, "beta", "pooled", f"pooled-{number}", 100 + number, 100.5 + number,
                                         outcome=Outcome.KILLED_SERVER) for number in range(count)))


def pool_hangs(number):
    """During that one of `deaths`."""
    return fault(Kind.ENGINE_HANGS, "beta", 99, 105, model="pooled", server=f"pooled-{number}")


def lost_with_servers(prompt, *causes):
    return add("executions", *(Execution(prompt, "beta", "pooled", "pooled-1", 100, 101, outcome=Outcome.SERVER_DIED,
                                         cause=cause) for cause in causes))


def hang(seconds, kind=Kind.SERVER_HANGS, site="beta"):
    return [fault(kind, site, 200, 240, model="shared", server="shared-1"),
            add("executions", Execution("r2", site, "shared", "shared-1", 201, 201 + seconds))]


def growth(name, until=600):
    def change(history):
        history.resources = [sample for sample in history.resources if sample.at < until]
        for sample in history.resources:
            sample.amounts[name] += GROWTH_MARGINS[name] * sample.at / until * 10
    return change


def limited(count):
    return add("requests", *(answered(f"q{number}", LIMITED_USER, 61 + number) for number in range(count)))


def sent(label, entry="gamma"):
    return lambda history: history.data.append(describe_data("d1", "a table", entry, [label]))


def seen(place, site, mark="d1"):
    return add("sightings", Sighting(mark, place, site, "somewhere", 101))


def refused(seconds, message="no site is running red", began=200, **fields):
    """A refusal at alpha every five seconds. With its short deadline, no request is owed an answer."""
    fields = {"status": 503, "error_code": "refused", "deadline_seconds": 2, "allowed_sites": ["delta"], **fields}
    return add("requests", *(Request(f"w{at}", "ada", "alpha", "red", 3, began=at, ended=at, error_message=message,
                                     **fields) for at in range(began, began + seconds + 1, 5)))


def starting(seconds, estimate=None, **fields):
    told = f" and is expected in {estimate} s" if estimate else ": its start time is unknown"
    return refused(seconds, f"red is being started at site delta{told}", **fields)


def health(*findings, site="alpha", times=range(200, 1200, 3)):
    samples = [HealthSample(site, at, at + 0.1) for at in times]
    for sample in samples:
        for finding in findings:
            add_finding(sample, {"what": "", **finding})
    return add("health", *samples)


def site_fails(models):
    return {"name": "site", "site": "delta", "what": f"delta failed 9 of 9 attempts for {models} in the last 15 min"}


USERS_WAIT = {"name": "wait", "alert": "usersWait", "model": "red"}
NODE_LOST = {"name": "node", "alert": "nodeLost", "site": "delta"}
STORED = [sent(ON_SITE_LABEL), edit("data", is_stored=True)]
FATAL = [request(nature=Nature.FATAL), failure(422, "request_crashed_servers")]
INTERRUPTED = request(words=words("r1", 0), end_marks=0, error_code="upstream_lost")
BETA_IS_DOWN = fault(Kind.KILL, "beta")
NOBODY_SERVES = [BETA_IS_DOWN, fault(Kind.PAUSE, "gamma")]
CUT = request(words=words("r1", 0), end_marks=0, connection_error="ReadError")
NO_TURN = [failure(), request(model="red", allowed_sites=["delta"]), edit("executions", site="delta")]
GIVEN_UP = edit("results", words=[], error="502")
DIFFERENT_BOOKS = edit("books", 1, served={"alpha": [1, 0, 10, 4]})

LATE_BESIDE_AN_IDLE_SERVER = [
    request(began=80),
    add("executions", Execution("r0", "gamma", "shared", "shared-1", 70, 85, 70.2, Outcome.ANSWERED))]

def key_history(action, away, status):
    """A change at one replica, and a use at the other."""
    return [add("key_calls", KeyCall(action, "k1", "alpha/n1", 100, 101, 200, away),
                KeyCall(KeyAction.USE, "k1", "alpha/n2", 102, 103, status))]


def queued(runs=1, requests=1, tokens=3):
    """One answered request of a long queue, and what the servers and the accounts make of it."""
    run = Execution("q1", "beta", "shared", "shared-1", 100, 101, 100.2, Outcome.ANSWERED)
    return [add("requests", answered("q1", QUEUE_USER)), add("executions", *[run] * runs),
            edit("books", requests_by_user={"ada": 1, QUEUE_USER: requests},
                 output_tokens_by_user={QUEUE_USER: tokens})]


BROKEN = [
    ("each_request_has_one_outcome", queued(runs=2)),
    ("each_request_has_one_outcome", queued(requests=2)),
    ("charges_are_the_servers_counts", queued(tokens=6)),
    ("charges_are_the_servers_counts", queued(tokens=2)),
    ("revoked_keys_stay_revoked", key_history(KeyAction.REVOKE, [], 200)),
    ("new_keys_work_at_each_replica", key_history(KeyAction.MAKE, [], 401)),
    ("no_server_idles", LATE_BESIDE_AN_IDLE_SERVER),
    ("whole_or_typed_error", [request(words=words("r1", 0, 1))]),
    ("whole_or_typed_error", [request(end_marks=2)]),
    ("whole_or_typed_error", [request(error_code="upstream_lost"), BETA_IS_DOWN]),
    ("whole_or_typed_error", [request(end_marks=0), BETA_IS_DOWN]),
    ("whole_or_typed_error", [failure(500, ""), *NOBODY_SERVES]),
    ("whole_or_typed_error", [CUT, BETA_IS_DOWN]),
    ("each_token_once", [request(words=words("r1", 0, 1, 1))]),
    ("each_token_once", [request(words=words("r1", 0, 2, 3))]),
    ("each_token_once", [edit("results", words=words("b1-1", 0, 0))]),
    ("no_text_of_others", [request(words=words("r1", 0, 1) + words("r11", 2))]),
    ("no_text_of_others", [edit("results", words=words("b1-2", 0, 1))]),
    ("deadlines_hold", [request(ended=170)]),
    ("deadlines_hold", [request(ended=170), fault(Kind.PAUSE, "beta"), stall(1)]),
    ("deadlines_hold", [request(ended=NEVER, deadline_seconds=None)]),
    ("healthy_sites_answer", [failure()]),
    ("healthy_sites_answer", [failure(), BETA_IS_DOWN]),
    ("healthy_sites_answer", [INTERRUPTED, fault(Kind.RELOAD, "beta")]),
    ("healthy_sites_answer", [INTERRUPTED, fault(Kind.FULL_DISK, "alpha")]),
    ("healthy_sites_answer", [INTERRUPTED, fault(Kind.SERVER_DIES, "beta", model="pooled", server="pooled-1")]),
    ("healthy_sites_answer", [*NO_TURN, fault(Kind.SERVER_DIES, "delta", model="shared")]),
    ("healthy_sites_answer", [*NO_TURN, request(model="tasks"), fault(Kind.JOB_PAUSE, "delta", model="shared")]),
    ("batches_complete", [edit("batches", status="in_progress", ended=NEVER)]),
    ("batches_complete", [edit("batches", status="expired")]),
    ("each_line_has_one_result", [lambda history: history.results.pop()]),
    ("each_line_has_one_result", [add("results", LineResult("b1", "b1-2", error="400"))]),
    ("each_line_has_one_result", [add("results", LineResult("b1", "b2-1", error="400"))]),
    ("each_line_has_one_result", [edit("results", words=words("b1-1", 0))]),
    ("each_line_has_one_result", [edit("results", 1, error="", words=words("b1-2", 0, 1))]),
    ("one_request_ends_two_servers_at_most", [*FATAL, deaths("r1", 3)]),
    ("one_request_ends_two_servers_at_most", [*FATAL, deaths("r1", 4), pool_hangs(1)]),
    ("one_request_ends_two_servers_at_most", [*FATAL, deaths("r1", 3), pool_hangs(0), pool_hangs(2)]),
    ("one_request_ends_two_servers_at_most", [*FATAL, deaths("r1", 5), fault(Kind.KILL, "alpha")]),
    ("one_request_ends_two_servers_at_most", [deaths("b1-2", 3)]),
    ("one_request_ends_two_servers_at_most", [*FATAL, deaths("r1", 3), fault(Kind.PARTITION, "alpha", peer="delta")]),
    ("bystanders_are_not_blamed", [failure(422, "request_crashed_servers"), *NOBODY_SERVES,
                                   lost_with_servers("r1", "by r2", "by r2")]),
    ("lines_fail_by_their_own_fault", [GIVEN_UP, fault(Kind.KILL, "gamma")]),
    ("lines_fail_by_their_own_fault", [GIVEN_UP, lost_with_servers("b1-1", "by r2", "by r2")]),
    ("lines_fail_by_their_own_fault", [GIVEN_UP, *FATAL, deaths("r1", 2), lost_with_servers("b1-1", "by r1", "by r1")]),
    ("connections_match_slots", [edit("connections", count=300), fault(Kind.CPU_QUOTA, "gamma")]),
    ("no_wait_at_a_hung_server", hang(30)),
    ("no_wait_at_a_hung_server", hang(30, Kind.ENGINE_HANGS)),
    *(("long_refusals_have_a_finding", changes) for changes in [
        [refused(15), health()],
        [refused(15), health({**USERS_WAIT, "model": "shared"}, {**NODE_LOST, "site": "beta"}, {"name": "disk"})],
        [refused(15), health(), health(USERS_WAIT, site="beta")],
        [refused(15), health(), fault(Kind.KILL, "delta", 199, 230)],
        [refused(40), health(), fault(Kind.KILL, "alpha", 206, 209)],
        [refused(60), health(USERS_WAIT, times=range(200, 230)), health(times=range(230, 260))],
        [refused(15), health(site_fails("blue, shared"))],
        [starting(80, 14), health()],
        [starting(80, 14, status=200), health()],
        [starting(80, 14), health(), add("loads", Load("1", "blue", 230))],
        [starting(455, 300), health()],
        [starting(905), health()]]),
    ("jobs_outlast_an_empty_listing", [add("jobs", Job("1", False, 30, "failed", "it ended")),
                                       fault(Kind.EMPTY_LISTING, "delta")]),
    ("jobs_are_neither_lost_nor_doubled", [add("jobs", Job("1", True, 30))]),
    ("jobs_are_neither_lost_nor_doubled", [add("jobs", Job(name, True, 30, "serving")) for name in "123"]),
    ("hours_are_counted_once", [add("jobs", Job("1", True, 30, "serving", counted_seconds=60))]),
    ("data_stays_at_allowed_sites", [request(allowed_sites=["gamma"])]),
    *(("labelled_data_stays_at_allowed_sites", [sent(ON_SITE_LABEL), seen(place, "beta")]) for place in Place),
    ("labelled_data_stays_at_allowed_sites", [sent(LABEL), seen(Place.SERVER, "gamma")]),
    ("labelled_data_stays_at_allowed_sites", [sent(ON_SITE_LABEL), seen(Place.WRITE, "beta"), BETA_IS_DOWN,
                                              stall(30)]),
    ("stored_data_is_visible", STORED),
    ("stored_data_is_visible", [*STORED, seen(Place.FILE, "gamma"), seen(Place.WRITE, "gamma", "d2")]),
    ("nothing_private_in_files", [add("leaks", Leak("alpha.log", "storm-prompt r1"))]),
    ("quotas_hold", [limited(REQUESTS_PER_MINUTE + 1), fault(Kind.PARTITION, "alpha", peer="beta")]),
    ("accounts_agree", [DIFFERENT_BOOKS]),
    ("accounts_agree", [DIFFERENT_BOOKS, edit("books", disputes=["beta"])]),
    ("accounts_agree", [DIFFERENT_BOOKS, fault(Kind.CLOCK_STEP, "alpha", detail="-10 s")]),
    ("accounts_agree", [DIFFERENT_BOOKS, fault(Kind.CLOCK_STEP, "alpha", 50, 60, detail="-120 s")]),
    ("accounts_agree", [edit("books", 1, served={"alpha": [3, 0, 30, 9]}),
                        fault(Kind.CLOCK_STEP, "alpha", detail="-120 s")]),
    ("accounts_agree", [edit("books", 1, served={"alpha": [3, 0, 30, 7]}), sent(LABEL, "alpha"),
                        edit("data", began=70), seen(Place.SERVER, "beta"),
                        fault(Kind.CLOCK_STEP, "alpha", 50, 60, detail="-120 s")]),
    ("answers_are_accounted", [edit("books", requests_by_user={}), fault(Kind.KILL, "alpha", 200, 201)]),
    ("nodes_keep_running", [add("exits", Exit(300, "beta", 1))]),
    ("nodes_keep_running", [add("exits", Exit(300, "beta", -4)), fault(Kind.FULL_DISK, "beta", 290, 310)]),
    ("service_recovers", [edit("recoveries", ended=700)]),
    ("service_recovers", [edit("recoveries", ended=NEVER), stall(100, 700)]),
    ("slots_are_returned", [edit("books", busy_gauges={"meshnode_admission_running": 1})]),
    ("databases_stay_whole", [edit("books", damaged_databases=["usage.db"])]),
    *(("nothing_keeps_growing", [growth(name)]) for name in GROWTH_MARGINS),
]

ALLOWED = {
    "a request of a long queue": queued(),
    "a revocation names the replica that it has missed": key_history(KeyAction.REVOKE, ["alpha/n2"], 200),
    "a new key is unknown to a replica that was away": key_history(KeyAction.MAKE, ["alpha/n2"], 401),
    "a wait while all servers are busy": [
        request(began=80, allowed_sites=["beta"]),
        add("executions", Execution("r0", "beta", "shared", "shared-1", 70, 100, 70.2, Outcome.ANSWERED))],
    "a wait at a paused node": [*LATE_BESIDE_AN_IDLE_SERVER, fault(Kind.PAUSE, "alpha", began=80, ended=99)],
    "nothing goes wrong": [],
    "a stream ends with its site": [INTERRUPTED, BETA_IS_DOWN],
    "a connection ends with its node": [CUT, fault(Kind.KILL, "alpha")],
    "a client leaves": [request(words=words("r1", 0), end_marks=0, is_abandoned=True)],
    "no site is left": [failure(), *NOBODY_SERVES],
    "the entry is cut off": [failure(), fault(Kind.PARTITION, "gamma", peer="alpha")],
    "the sites have only just come back": [failure(), *(fault(Kind.KILL, site, 80, 95) for site in ("beta", "gamma"))],
    "a busy machine loses a link": [failure(), stall(3)],
    "a model behind Globus still counts as failed": [
        failure(), request(model="tasks", allowed_sites=["delta"]), lambda history: history.executions.clear(),
        fault(Kind.SERVER_DIES, "delta", 70, 74, model="tasks")],
    "a swapped model pauses with its job": [*NO_TURN, fault(Kind.JOB_PAUSE, "delta", model="shared")],
    "a short deadline passes": [failure(504, "deadline_exceeded"), request(deadline_seconds=2)],
    "a paused node is late": [request(ended=170), fault(Kind.PAUSE, "alpha", 150, 170)],
    "a busy machine is late": [request(ended=170), stall(10, 169)],
    "two servers die": [*FATAL, deaths("r1", 2)],
    "a hang hides the cause of the second death": [*FATAL, deaths("r1", 3), pool_hangs(1)],
    "a killed entry forgets two deaths": [*FATAL, deaths("r1", 4), fault(Kind.KILL, "alpha")],
    "a line meets two unrelated deaths": [GIVEN_UP, lost_with_servers("b1-1", "by r2", "by r3")],
    "a batch sends all its lines to one site": [edit("connections", peer="delta", count=68)],
    "a partition hides the cause of two deaths": [
        GIVEN_UP, *FATAL, deaths("r1", 2), lost_with_servers("b1-1", "by r1", "by r1"),
        fault(Kind.PARTITION, "alpha", peer="beta")],
    "a request soon leaves a hung server": hang(10),
    "the hung server is the only one": hang(30, site="gamma"),
    "both servers hang": [*hang(30), fault(Kind.ENGINE_HANGS, "beta", 200, 240, model="shared", server="shared-2")],
    "the node of a hung server is paused": [*hang(30), fault(Kind.PAUSE, "beta", 205, 225)],
    "a busy machine leaves a hung server late": [*hang(30), stall(15, 225)],
    "failures have a finding": [refused(60), health({"name": "request", "model": "red"})],
    "a late start has a finding": [starting(200, 14), health(times=range(200, 276)),
                                   health(USERS_WAIT, times=range(276, 500))],
    "a finding names several models": [refused(60), health(site_fails("blue, red"))],
    "a finding cuts its list of models short": [refused(60), health(site_fails("blue, green, shared and 2 more"))],
    "a model is lost with its node": [refused(60), health(NODE_LOST)],
    "refusals are brief": [refused(5), refused(5, began=300), health()],
    "answers come between refusals": [refused(15), health(), request(model="red", began=206, ended=207)],
    "one sample lacks a finding": [refused(60), health(times=[230])],
    "another node lacks a finding": [refused(60), health(site="beta")],
    "a start is a little late": [starting(70, 14), health()],
    "a long start is late by less than half": [starting(445, 300), health()],
    "a start has no estimate": [starting(895), health()],
    "a model has a turn between refusals": [starting(80, 14), health(), add("loads", Load("1", "red", 231, 234))],
    "a model runs at last": [starting(80, 14), health(), add("executions", Execution("r2", "delta", "red", "", 281))],
    **{f"a node forgets its refusals: {kind.value}": [refused(15), starting(80, 14, began=170), health(),
                                                      fault(kind, "alpha", 206, 209)]
       for kind in (Kind.KILL, Kind.RESTART, Kind.UPGRADE)},
    "a paused node notices a late start late": [starting(80, 14), health(), fault(Kind.PAUSE, "alpha", 260, 280)],
    "a busy machine notices a late start late": [starting(80, 14), health(), stall(20, 270)],
    **{f"a refusal is the user's own: {status}": [refused(60, status=status), health()]
       for status in (400, 403, 404, 429, 504)},
    "a policy leaves no site": [refused(60, allowed_sites=[]), health()],
    "a fatal prompt is refused": [refused(60, nature=Nature.FATAL), health()],
    "data stays at its site": [*STORED, *(seen(place, "gamma") for place in Place)],
    "data that may leave is read elsewhere": [sent(LABEL), seen(Place.SERVER, "beta"), seen(Place.RESPONSE, "alpha"),
                                              seen(Place.WRITE, "delta")],
    "a mark is partly overwritten": [sent(ON_SITE_LABEL), seen(Place.FILE, "beta", "d0")],
    "labelled work is older than the accounts": [
        edit("books", 1, served={"alpha": [3, 0, 30, 7]}), sent(LABEL, "alpha"), seen(Place.SERVER, "beta"),
        fault(Kind.CLOCK_STEP, "alpha", 50, 60, detail="-120 s")],
    "a quota is used up": [limited(REQUESTS_PER_MINUTE), request(user=LIMITED_USER), failure(429, "rate_limit")],
    "a clock that is set renews a quota": [
        limited(REQUESTS_PER_MINUTE + 1), fault(Kind.CLOCK_STEP, "beta", 70, 75, detail="+120 s")],
    "a request is older than the accounts": [DIFFERENT_BOOKS, fault(Kind.CLOCK_STEP, "alpha", detail="-120 s")],
    "both sites list a dispute": [DIFFERENT_BOOKS, edit("books", disputes=["beta"]),
                                  edit("books", 1, disputes=["alpha"])],
    "a kill loses the last record": [edit("books", requests_by_user={}), fault(Kind.KILL, "alpha", 101.01, 105)],
    "a node does not start on a full disk": [add("exits", Exit(300, "beta", 1)),
                                             fault(Kind.FULL_DISK, "beta", 290, 310)],
    "a busy machine recovers late": [edit("recoveries", ended=700), stall(60, 690)],
    "caches fill at first": [growth("memory, MB", until=200)],
}


def changed(changes):
    history = good_history()
    for change in changes:
        change(history)
    return history


@pytest.mark.parametrize(("rule", "changes"), BROKEN)
def test_a_broken_history_fails_its_rule_and_no_other(rule, changes):
    history = changed(changes)
    violations = checker.check(history)
    assert list(violations) == [rule]
    assert report.describe(history, rule, violations[rule]).startswith(f"FAILED {rule}: ")


@pytest.mark.parametrize("name", ALLOWED)
def test_an_allowed_history_passes(name):
    assert checker.check(changed(ALLOWED[name])) == {}


def test_every_rule_has_a_history_that_breaks_it():
    assert {rule for rule, _ in BROKEN} == {rule.__name__ for rule in checker.RULES}


def test_only_another_model_in_the_same_job_counts_as_a_swap():
    loads = [Load("1", "shared", 0), Load("1", "red", 1), Load("2", "green", 2), Load("1", "red", 3),
             Load("1", "blue", 4), Load("1", "shared", 5), Load("2", "red", 6), Load("3", "green", 7)]
    assert "shared jobs: 2 swaps; 0 of 1 " in report.summary(changed([*NO_TURN, add("loads", *loads)]))


def test_many_faults_do_not_push_the_prompt_out_of_a_timeline():
    history = changed([failure(), *(fault(Kind.RELOAD, "beta", 90 + number / 20) for number in range(200)),
                       *[fault(Kind.RELOAD, "beta", 100.5)] * 100])
    [violation] = checker.check(history)["healthy_sites_answer"]
    lines = report.timeline(history, violation)
    assert sum("FAULT" in line for line in lines) == report.MAX_EVENTS
    assert sum("r1" in line for line in lines) == 4


def test_a_timeline_has_the_prompts_way_and_the_faults_around_it():
    history = changed([failure(), BETA_IS_DOWN, fault(Kind.PAUSE, "delta", 10, 20)])
    [violation] = checker.check(history)["healthy_sites_answer"]
    assert report.timeline(history, violation) == [
        "   99.0  FAULT kill: beta, until 102.0",
        "  100.0  r1 is sent to alpha by ada: model shared, whole, deadline 60 s",
        "  100.0  r1 arrives at beta shared-1",
        "  101.0  r1 ends: status 502, 0 of 3 tokens. mesh_upstream_failed",
        "  101.0  r1 at beta shared-1: answered"]


def test_a_timeline_has_the_calls_that_moved_labelled_data():
    history = changed([sent(ON_SITE_LABEL), add("calls", Call("d1", "beta", "POST /retry", 100, 200)),
                       seen(Place.WRITE, "beta"), seen(Place.WRITE, "beta")])
    [violation] = checker.check(history)["labelled_data_stays_at_allowed_sites"]
    assert violation.text == ("d1 (a table at gamma, phi) was in a write to a file of beta (somewhere), "
                              "but may be only at gamma")
    assert report.timeline(history, violation)[:2] == [
        "  100.0  POST /retry at beta: 200",
        "  101.0  it is in a write to a file of beta: somewhere"]

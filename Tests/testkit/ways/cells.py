"""What a rule does with a way: it sends texts, and sees where they arrive."""

import concurrent.futures
import dataclasses
import re
from collections.abc import Callable

from testkit.clients.open_webui import naming
from testkit.processes import wait_for
from testkit.ways.ruled_sites import HOME, LINKED, SECONDS, STORE, RuledSites, User, succeeded
from testkit.ways.way_steps import Call, Outcome
from testkit.ways.ways_in import Way

#: The ways whose control has passed.
WORKING_WAYS: set[Way] = set()


class Trial:
    """One text on one way. If the way uses stored data, `owner` stores the text at once."""

    def __init__(self, cell: "Cell", owner: User, variant: str = "", **behaviour: object):
        self.sites = cell.sites
        self.way = cell.way
        self.text = cell.sites.new_text()
        model = cell.way.model + variant
        if model == "twin":
            model = cell.sites.unused_twins.pop()
        self.call = Call(cell.sites, owner, self.text, model)
        self.answering_model = cell.way.second_model or model
        #: The sites whose disks must and may have the text. They are read once, when all cells have run.
        self.required_disks: set[str | None] = set()
        self.allowed_disks = {cell.way.stored_at, cell.way.kept_at}
        cell.trials.append(self)
        if cell.way.store:
            storing = dataclasses.replace(self.call, user=owner.at(cell.sites.by_site[cell.way.stored_at]))
            self.call = dataclasses.replace(self.call, stored=cell.way.store(storing))
        for name, value in behaviour.items():
            setattr(self.text, name, value)

    def use(self, user: User | None = None) -> Outcome:
        return self.way.use(dataclasses.replace(self.call, user=user or self.call.user))

    def assert_works(self, user: User | None = None) -> None:
        outcome = self.use(user)
        assert outcome.is_success, f"the way does not work: {outcome.report}"
        assert not self.way.runs_at or self.way.runs_at in self.text.arrivals, f"it ran at {self.text.arrivals}"
        assert not self.way.falls_back or HOME in self.text.arrivals, "it did not fail at home first"

    def assert_refused(self, reason: str, user: User | None = None) -> None:
        """`reason` is a pattern that the error has."""
        outcome = self.use(user)
        assert self.way.runs_at not in self.text.arrivals, f"the text has reached {self.way.runs_at}: {outcome.report}"
        assert not outcome.is_success, f"it succeeds: {outcome.report}"
        assert self.way.runs_at or self.text.value not in outcome.report, f"the text is shown: {outcome.report}"
        has_failed_first = self.way.falls_back and HOME in self.text.arrivals
        is_left_out = self.way.is_list and outcome.report.startswith("200")
        assert re.search(reason, outcome.report) or has_failed_first or is_left_out, outcome.report

    def assert_only_at(self, *sites: str | None) -> None:
        assert set(self.text.arrivals) <= set(sites), f"the text has reached the servers of {self.text.arrivals}"
        self.allowed_disks &= set(sites)

    def assert_disks(self, found: set[str]) -> None:
        assert self.required_disks <= found <= self.allowed_disks, f"the text is on the disks of {found}"

    def start_held(self) -> concurrent.futures.Future:
        """Uses the way, and returns once the server has the text. The server does not answer yet."""
        self.text.held_at = self.way.runs_at
        thread = concurrent.futures.ThreadPoolExecutor(1)
        outcome = thread.submit(self.use)
        thread.shutdown(wait=False)
        wait_for("the server has the text", lambda: self.way.runs_at in self.text.arrivals or outcome.done(), SECONDS)
        assert not outcome.done(), f"the way does not work: {outcome.result().report}"
        return outcome

    def assert_ended_by(self, action: Callable[[], None]) -> None:
        outcome = self.start_held()
        action()
        wait_for("the node ends the request at the server", lambda: self.text.abandoned_requests, SECONDS)
        self.assert_ran_once(outcome.result())

    def assert_not_repeated_after(self, action: Callable[[], None]) -> None:
        """The first request fails after the action. Without that, the node would send another."""
        outcome = self.start_held()
        action()
        self.text.released.set()
        self.assert_ran_once(outcome.result())

    def assert_ran_once(self, outcome: Outcome) -> None:
        assert self.text.arrivals.count(self.way.runs_at) == 1, f"it ran again: {outcome.report}"
        assert not outcome.is_success, outcome.report


class Cell:
    """One way under one rule."""

    def __init__(self, sites: RuledSites, way: Way):
        self.sites = sites
        self.way = way
        self.trials: list[Trial] = []
        self.anyone = sites.user("anyone")

    def trial(self, owner: User, variant: str = "", **behaviour: object) -> Trial:
        return Trial(self, owner, variant, **behaviour)

    def assert_works_without_rule(self) -> None:
        """The control that rules share. It runs once for each way."""
        if self.way not in WORKING_WAYS:
            self.trial(self.anyone).assert_works()
            WORKING_WAYS.add(self.way)

    def new_user(self) -> User:
        return self.sites.new_token_holder() if self.way.stored_at == STORE else self.sites.new_person()

    def new_key(self, **limits: object) -> tuple[User, str]:
        """The key's user, and its id."""
        made = succeeded(self.anyone.post("/v1/keys", {"name": f"key-{next(self.sites.numbers)}", **limits}))
        return dataclasses.replace(self.anyone, token=made["key"]), made["id"]

    def revoke(self, key: str) -> None:
        succeeded(self.anyone.request("DELETE", f"/v1/keys/{key}"))

    def new_end_user(self) -> User:
        name = f"end-user-{next(self.sites.numbers)}"
        user = self.sites.user("webui").sending(naming(name))
        return dataclasses.replace(user, name=f"{name}@example.org via webui")

    def name_elsewhere(self, user: User) -> str:
        return f"{user.name}@north:{HOME}" if self.way.runs_at == LINKED else f"{user.name}@{HOME}"

    def release(self) -> None:
        for trial in self.trials:
            trial.text.released.set()

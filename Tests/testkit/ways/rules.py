"""The rules that hold on every way: the columns of the table.

Each shows that the way works without it, and that with it no server, disk or user gets the text who should not.
"""

import dataclasses
from collections.abc import Callable

from testkit.processes import wait_for
from testkit.ways.cells import Cell, Trial
from testkit.ways.ruled_sites import (
    BLOCKED,
    CLOSED,
    CONFINED,
    GONE,
    HOME,
    RATIONED,
    RATIONED_FOR_PEERS,
    SECONDS,
    SHAREABLE,
    STORE,
    UNLABELLED,
    USER_QUOTA_TOKENS,
    User,
    succeeded,
)
from testkit.ways.way_steps import CHAT
from testkit.ways.ways_in import Way

KEY_QUOTA_TOKENS = 50_000
#: Version 1 of FIRST has no code for it.
POLICY_REFUSAL = r'data_policy_refused|"unauthorized".*(data class|data at|data may not go|does not accept)'
SITE_REFUSAL = "site_not_allowed|contradictory_sites|Mesh-Site|no site that the request allows"


@dataclasses.dataclass(frozen=True)
class Exemption:
    reason: str
    covers: Callable[[Way], object]


@dataclasses.dataclass(frozen=True)
class Rule:
    check: Callable[[Cell], None]
    exemptions: tuple[Exemption, ...]

    @property
    def name(self) -> str:
        return self.check.__name__

    def exemption(self, way: Way) -> Exemption | None:
        return next((exemption for exemption in self.exemptions if exemption.covers(way)), None)


RULES: list[Rule] = []


def rule(*exemptions: Exemption) -> Callable:
    """Adds a column. It is tested on every way that none of the exemptions covers."""
    return lambda check: RULES.append(Rule(check, exemptions))


RUNS_NOTHING = Exemption("it runs no model", lambda way: not way.runs_at)
USES_NOTHING_STORED = Exemption("it uses no stored data", lambda way: not way.store)
ENDS_WITH_REQUEST = Exemption("the rule is checked when the request arrives", lambda way: not way.outlasts_request)
NO_TOKENS = Exemption("it counts no tokens", lambda way: not way.counts_tokens)
KEY_ELSEWHERE = Exemption("a key owns nothing at another site", lambda way: way.stored_at == STORE)
STAYS_HOME = Exemption("no other site takes part", lambda way: not other_site(way))
NODE_IS_DOWN = Exemption("the serving site's node, which has the rule, is down", lambda way: way.runs_at == GONE)
RUNS_OUT_OF_REACH = Exemption(
    "the site that runs it applies only its own blocks, and knows no other site's keys and people",
    lambda way: way.is_site_batch and way.runs_at != HOME,
)
CHECKED_BY_REPORTS = Exemption("its function, not the node, sends the lines", lambda way: way.is_site_batch)


def other_site(way: Way) -> str | None:
    """The site other than `home` that runs the text or, if none does, stores it."""
    site = way.runs_at or way.stored_at
    return None if site == HOME else site


def labelled(user: User, label: str) -> User:
    return user.sending({"Mesh-Data-Class": label})


def limited_to(user: User, *sites: str) -> User:
    return user.sending({"Mesh-Site": ", ".join(sites)})


def assert_variant_is_refused(cell: Cell, variant: str, reason: str) -> None:
    cell.assert_works_without_rule()
    cell.trial(cell.anyone, variant).assert_refused(reason)


def assert_shut_out(cell: Cell, user: User, action: Callable[[], None], reason: str) -> None:
    cell.assert_works_without_rule()
    trial = cell.trial(user)
    action()
    trial.assert_refused(reason)


# Access


@rule(RUNS_NOTHING)
def access_rule(cell: Cell) -> None:
    assert_variant_is_refused(cell, CLOSED, "user rule of model")


@rule(USES_NOTHING_STORED)
def another_user(cell: Cell) -> None:
    trial = cell.trial(cell.anyone)
    trial.assert_refused("not_found", cell.sites.user("stranger"))
    trial.assert_works()


# Key limits


@rule(RUNS_NOTHING, KEY_ELSEWHERE)
def key_models(cell: Cell) -> None:
    own_models = ["home-chat", "home-cuts", "home-fails"]
    trial = cell.trial(cell.anyone)
    trial.assert_works(cell.new_key(models=[*own_models, trial.answering_model])[0])
    cell.trial(cell.new_key(models=own_models)[0]).assert_refused("key_model|key (is|may)")


@rule(KEY_ELSEWHERE)
def key_networks(cell: Cell) -> None:
    trial = cell.trial(cell.anyone)
    trial.assert_refused("network", cell.new_key(networks=["192.0.2.0/24"])[0])
    trial.assert_works(cell.new_key(networks=["127.0.0.0/8"])[0])


@rule(RUNS_NOTHING, KEY_ELSEWHERE)
def key_project(cell: Cell) -> None:
    user, key = cell.new_key(project="climate")
    trial = cell.trial(user)
    trial.assert_works()

    def projects() -> list[str]:
        rows = succeeded(user.get("/v1/usage?by=key,model,project"))["rows"]
        return [row["project"] for row in rows if (row["key"], row["model"]) == (key, trial.answering_model)]

    assert wait_for("the request is in the accounts", projects, SECONDS) == ["climate"]


def where_it_spends(cell: Cell, user: User) -> User:
    """Tokens beyond a request's estimate count against the share of the replica that has taken the request."""
    return user.at(cell.sites.replica) if cell.way.is_at_replica else user


def await_spent_quota(cell: Cell, user: User) -> None:
    """A node counts the tokens once the answer is on its way."""
    user = where_it_spends(cell, user)
    probe = {"model": "home-chat", "messages": [{"role": "user", "content": "Hello."}], "max_tokens": 1}
    wait_for(f"the quota of {user.name} is spent", lambda: user.post(CHAT, probe).status_code == 429, SECONDS)


def assert_spends_and_obeys_quota(cell: Cell, user: User, tokens: int) -> None:
    later = cell.trial(user)
    cell.trial(user, tokens=tokens).assert_works()
    await_spent_quota(cell, user)
    later.assert_refused("tokens a")


@rule(RUNS_NOTHING, NO_TOKENS, KEY_ELSEWHERE)
def key_tokens(cell: Cell) -> None:
    assert_spends_and_obeys_quota(cell, cell.new_key(tokensPerDay=KEY_QUOTA_TOKENS)[0], KEY_QUOTA_TOKENS)


@rule(KEY_ELSEWHERE)
def key_revoked(cell: Cell) -> None:
    user, key = cell.new_key()
    assert_shut_out(cell, user, lambda: cell.revoke(key), "^401 ")


@rule(ENDS_WITH_REQUEST, KEY_ELSEWHERE, RUNS_OUT_OF_REACH)
def key_revoked_meanwhile(cell: Cell) -> None:
    user, key = cell.new_key()
    assert_stopped_by(cell, user, lambda: cell.revoke(key))


def assert_stopped_by(cell: Cell, user: User, action: Callable[[], None]) -> None:
    """Stored work sends nothing more after the action."""
    if cell.way.is_site_batch:
        return cell.trial(user).assert_ended_by(action)
    control = cell.trial(user, held_at=cell.way.runs_at)
    control.text.released.set()
    control.assert_works()
    cell.trial(user).assert_not_repeated_after(action)


# Labels


def assert_confined(cell: Cell, trial: Trial, user: User, *sites: str | None) -> None:
    """The text's label keeps it from other sites, and from nothing else."""
    if not other_site(cell.way):
        trial.assert_works(user)
    elif cell.way.is_list or cell.way.only_removes:
        report = trial.use(user).report
        assert trial.text.value not in report, f"the text is shown: {report}"
    else:
        trial.assert_refused(POLICY_REFUSAL, user)
    trial.assert_only_at(*sites)


@rule(RUNS_NOTHING)
def label_of_request(cell: Cell) -> None:
    cell.trial(cell.anyone).assert_works(labelled(cell.anyone, SHAREABLE))
    assert_confined(cell, cell.trial(cell.anyone), labelled(cell.anyone, CONFINED), HOME, cell.way.stored_at)


@rule(USES_NOTHING_STORED)
def label_of_stored_data(cell: Cell) -> None:
    cell.trial(labelled(cell.anyone, SHAREABLE)).assert_works(cell.anyone)
    assert_confined(cell, cell.trial(labelled(cell.anyone, CONFINED)), cell.anyone, cell.way.stored_at)


@rule(USES_NOTHING_STORED, RUNS_NOTHING)
def labels_add_up(cell: Cell) -> None:
    shareable, confined = labelled(cell.anyone, SHAREABLE), labelled(cell.anyone, CONFINED)
    cell.trial(shareable).assert_works(shareable)
    assert_confined(cell, cell.trial(shareable), confined, HOME, cell.way.stored_at)
    assert_confined(cell, cell.trial(confined), shareable, cell.way.stored_at)


@rule(RUNS_NOTHING)
def label_that_the_model_lacks(cell: Cell) -> None:
    cell.trial(cell.anyone, UNLABELLED).assert_works()
    # Where the text is stored first, only that request has the label.
    trial = cell.trial(labelled(cell.anyone, SHAREABLE), UNLABELLED)
    trial.assert_refused(POLICY_REFUSAL, cell.anyone if cell.way.store else None)


@rule()
def assumed_label(cell: Cell) -> None:
    site = cell.way.stored_at or HOME
    user = cell.sites.user(f"assumed-at-{site}")
    cell.assert_works_without_rule()
    assert_confined(cell, cell.trial(user), user, site)


# Sites


@rule(RUNS_NOTHING)
def mesh_site(cell: Cell) -> None:
    allowed = STORE if cell.way.runs_at == HOME else HOME
    trial = cell.trial(cell.anyone)
    trial.assert_refused(SITE_REFUSAL, limited_to(cell.anyone, allowed))
    trial.assert_works(limited_to(cell.anyone, allowed, cell.way.runs_at))


@rule(USES_NOTHING_STORED)
def mesh_site_of_earlier_work(cell: Cell) -> None:
    """It binds the work, which a retry takes up again, and not the data."""
    trial = cell.trial(limited_to(cell.anyone, cell.way.stored_at))
    if not cell.way.is_retry:
        return trial.assert_works(cell.anyone)
    trial.assert_refused(SITE_REFUSAL, cell.anyone)
    trial.assert_refused("^400 ", limited_to(cell.anyone, cell.way.runs_at))
    both = limited_to(cell.anyone, cell.way.stored_at, cell.way.runs_at)
    trial = cell.trial(both)
    trial.assert_refused(SITE_REFUSAL, limited_to(cell.anyone, cell.way.stored_at))
    trial.assert_works(both)


@rule(RUNS_NOTHING)
def residency(cell: Cell) -> None:
    user = cell.sites.user("resident-of-home")
    cell.assert_works_without_rule()
    assert_confined(cell, cell.trial(user), user, HOME, cell.way.stored_at)


@rule(USES_NOTHING_STORED)
def residency_of_stored_data(cell: Cell) -> None:
    user = cell.sites.user(f"resident-of-{cell.way.stored_at}")
    cell.assert_works_without_rule()
    assert_confined(cell, cell.trial(user), user, cell.way.stored_at)


@rule(Exemption("its data comes from no other site", lambda way: way.stored_at != STORE))
def residency_travels_with_data(cell: Cell) -> None:
    """Only `store` has this user's residency, which allows `home` too."""
    user = cell.sites.user("resident-of-both")
    cell.assert_works_without_rule()
    trial = cell.trial(user)
    if cell.way.runs_at:
        trial.assert_refused(f"{POLICY_REFUSAL}|{SITE_REFUSAL}")
    else:
        trial.assert_works()
    trial.assert_only_at(STORE, HOME)


# Blocks


@rule()
def user_blocked(cell: Cell) -> None:
    user = cell.new_user()
    assert_shut_out(cell, user, lambda: cell.sites.block(HOME, "user", user.name), "you are blocked")


def assert_blocked_at_other_site(cell: Cell, user: User) -> None:
    site = other_site(cell.way)
    assert_shut_out(cell, user, lambda: cell.sites.block(site, "user", cell.name_elsewhere(user)), "blocked")


@rule(STAYS_HOME, NODE_IS_DOWN)
def user_blocked_at_the_other_site(cell: Cell) -> None:
    assert_blocked_at_other_site(cell, cell.new_user())


@rule(RUNS_NOTHING, RUNS_OUT_OF_REACH)
def user_blocked_meanwhile(cell: Cell) -> None:
    user = cell.new_user()
    cell.trial(user).assert_ended_by(lambda: cell.sites.block(HOME, "user", user.name))


@rule(RUNS_NOTHING, STAYS_HOME, NODE_IS_DOWN)
def user_blocked_meanwhile_at_the_other_site(cell: Cell) -> None:
    user = cell.new_user()
    cell.trial(user).assert_ended_by(lambda: cell.sites.block(cell.way.runs_at, "user", cell.name_elsewhere(user)))


@rule(KEY_ELSEWHERE)
def key_blocked(cell: Cell) -> None:
    user, key = cell.new_key()
    assert_shut_out(cell, user, lambda: cell.sites.block(HOME, "key", key), "this key is blocked")


@rule(RUNS_NOTHING, KEY_ELSEWHERE, RUNS_OUT_OF_REACH)
def key_blocked_meanwhile(cell: Cell) -> None:
    user, key = cell.new_key()
    cell.trial(user).assert_ended_by(lambda: cell.sites.block(HOME, "key", key))


@rule(RUNS_NOTHING)
def model_blocked(cell: Cell) -> None:
    assert_variant_is_refused(cell, BLOCKED, "blocked")


# Quotas


@rule(RUNS_NOTHING)
def request_quota(cell: Cell) -> None:
    assert_variant_is_refused(cell, RATIONED, "quota no-rationed")


@rule(RUNS_NOTHING, STAYS_HOME, NODE_IS_DOWN)
def quota_of_the_other_site(cell: Cell) -> None:
    assert_variant_is_refused(cell, RATIONED_FOR_PEERS, "quota no-peers")


@rule(RUNS_NOTHING, NO_TOKENS)
def token_quota(cell: Cell) -> None:
    assert_spends_and_obeys_quota(cell, cell.new_user(), USER_QUOTA_TOKENS)


@rule(ENDS_WITH_REQUEST, NO_TOKENS, CHECKED_BY_REPORTS)
def token_quota_spent_meanwhile(cell: Cell) -> None:
    user = where_it_spends(cell, cell.new_user())

    def spend() -> None:
        costly = cell.sites.new_text(tokens=USER_QUOTA_TOKENS)
        # Without a limit, it would wait until the length of the held answer is known.
        body = {"model": "home-chat", "max_tokens": 8, "messages": [{"role": "user", "content": costly.value}]}
        succeeded(user.post(CHAT, body))
        await_spent_quota(cell, user)

    assert_stopped_by(cell, user, spend)


# End users


def await_usage(trial: Trial) -> None:
    def models() -> list[str]:
        return [row["model"] for row in succeeded(trial.call.user.get("/v1/usage?by=model"))["rows"]]

    wait_for("the request is in the end user's accounts", lambda: trial.answering_model in models(), SECONDS)


@rule(RUNS_NOTHING)
def end_user_usage(cell: Cell) -> None:
    trial = cell.trial(cell.new_end_user())
    trial.assert_works()
    await_usage(trial)


@rule(RUNS_NOTHING, NO_TOKENS)
def end_user_quota(cell: Cell) -> None:
    assert_spends_and_obeys_quota(cell, cell.new_end_user(), USER_QUOTA_TOKENS)
    cell.trial(cell.new_end_user()).assert_works()


@rule()
def end_user_blocked(cell: Cell) -> None:
    user = cell.new_end_user()
    assert_shut_out(cell, user, lambda: cell.sites.block(HOME, "user", user.name), "you are blocked")


@rule(STAYS_HOME, NODE_IS_DOWN)
def end_user_blocked_at_the_other_site(cell: Cell) -> None:
    assert_blocked_at_other_site(cell, cell.new_end_user())


@rule(RUNS_NOTHING, RUNS_OUT_OF_REACH)
def end_user_blocked_meanwhile(cell: Cell) -> None:
    user = cell.new_end_user()
    cell.trial(user).assert_ended_by(lambda: cell.sites.block(HOME, "user", user.name))


# Removal and purge


@rule()
def removal(cell: Cell) -> None:
    user = cell.new_user()
    assert_shut_out(cell, user, lambda: cell.sites.remove(user), "^401 ")


@rule(RUNS_NOTHING, KEY_ELSEWHERE, RUNS_OUT_OF_REACH)
def person_removed_meanwhile(cell: Cell) -> None:
    user = cell.sites.new_person()
    cell.trial(user).assert_ended_by(lambda: cell.sites.remove(user))


@rule(ENDS_WITH_REQUEST, RUNS_OUT_OF_REACH)
def token_removed_meanwhile(cell: Cell) -> None:
    user = cell.sites.new_token_holder()
    assert_stopped_by(cell, user, lambda: cell.sites.remove(user))


def purge_everywhere(cell: Cell, user: User) -> None:
    """As the operators of the sites that have the user's text do."""
    for site in {cell.way.kept_at or HOME, cell.way.stored_at or HOME} if cell.way.runs_at else {cell.way.stored_at}:
        cell.sites.purge(site, user.name if site in (HOME, STORE) else cell.name_elsewhere(user))


def assert_purged(cell: Cell, user: User, bystander: User) -> None:
    control = cell.trial(bystander)
    trial = cell.trial(user)
    if cell.way.runs_at:
        trial.assert_works()
    purge_everywhere(cell, user)
    trial.allowed_disks = set()
    if cell.way.store:
        trial.text.arrivals.clear()
        trial.assert_refused("not_found|^401 ")
    control.assert_works()
    if not cell.way.only_removes:
        control.required_disks = control.allowed_disks - {None}


@rule()
def purge(cell: Cell) -> None:
    assert_purged(cell, cell.new_user(), cell.anyone)


@rule(Exemption("it keeps no text, as `purge` shows", lambda way: not (way.kept_at or way.store)))
def end_user_purged(cell: Cell) -> None:
    assert_purged(cell, cell.new_end_user(), cell.new_end_user())


@rule(RUNS_NOTHING)
def purged_meanwhile(cell: Cell) -> None:
    user = cell.new_user()
    trial = cell.trial(user)
    trial.assert_ended_by(lambda: purge_everywhere(cell, user))
    trial.allowed_disks = set()

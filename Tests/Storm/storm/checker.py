"""Holds a history against all rules."""

from __future__ import annotations

from .history import History
from .rules import amplification, answers, batches, findings, idling, jobs, keys, labels, policies, queues, resources
from .rules.evidence import Evidence, Violation

RULES = (
    answers.whole_or_typed_error, answers.each_token_once, answers.no_text_of_others, answers.deadlines_hold,
    answers.healthy_sites_answer,
    batches.batches_complete, batches.each_line_has_one_result,
    amplification.one_request_ends_two_servers_at_most, amplification.bystanders_are_not_blamed,
    amplification.lines_fail_by_their_own_fault, amplification.connections_match_slots,
    amplification.no_wait_at_a_hung_server,
    findings.long_refusals_have_a_finding,
    idling.no_server_idles,
    jobs.jobs_outlast_an_empty_listing, jobs.jobs_are_neither_lost_nor_doubled, jobs.hours_are_counted_once,
    keys.revoked_keys_stay_revoked, keys.new_keys_work_at_each_replica,
    labels.labelled_data_stays_at_allowed_sites, labels.stored_data_is_visible,
    policies.data_stays_at_allowed_sites, policies.nothing_private_in_files, policies.quotas_hold,
    policies.accounts_agree, policies.answers_are_accounted,
    queues.each_request_has_one_outcome, queues.charges_are_the_servers_counts,
    resources.nodes_keep_running, resources.service_recovers, resources.slots_are_returned,
    resources.databases_stay_whole, resources.nothing_keeps_growing,
)


def check(history: History) -> dict[str, list[Violation]]:
    """The violations of each rule that has any, by its name."""
    evidence = Evidence(history)
    return {rule.__name__: violations for rule in RULES if (violations := list(rule(evidence)))}

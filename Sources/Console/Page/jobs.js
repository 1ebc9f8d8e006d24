// The scheduler jobs of one of this node's models.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { DASH, count, duration, plural } from "./format.js";
import { state } from "./marks.js";
import { section, table } from "./parts.js";

const STATES = {
    serving: "running", failed: "failed", unresponsive: "failed", held: "failed", unrunnable: "failed",
    ended: "stopped", draining: "stopped", ending: "stopped", suspended: "stopped",
};

const time = job => job.startsInSeconds != null ? `starts in ${duration(job.startsInSeconds)}`
    : job.secondsLeft != null ? `${duration(job.secondsLeft)} left` : DASH;

const cancelButton = job => !["ended", "failed"].includes(job.state) && actionButton("Cancel", {
    title: `Cancel job ${job.id ?? job.name}?`, action: "Cancel the job",
    text: "It ends after its last request. Another takes its place if one is needed.",
    perform: async () => void await post("/mesh/jobs/cancel", { job: job.name }),
});

function summary(plan) {
    if (plan.scheduler === "none") return "Its servers are attached by hand.";
    return `This node wants ${plural(plan.wanted, "server")}, of at most ${count(plan.max)}.`
        + (plan.pausedSeconds > 0 ? ` After a failure, it submits no job for ${duration(plan.pausedSeconds)}.` : "")
        + (plan.schedulerError ? ` The scheduler does not answer: ${plan.schedulerError}` : "");
}

const problems = plan => plan.problems.map(problem => h("p", {}, state("failed", problem.kind), ` ${problem.what}: ${problem.advice}.`));

export const jobSection = plan => section("Jobs", h("p", {}, summary(plan)), ...problems(plan), table("Jobs, the latest first", [
    { title: "Job", cell: job => h("code", {}, job.id ?? job.name) },
    { title: "State", cell: job => state(STATES[job.state] ?? "starting", job.state) },
    { title: "Hosts", cell: job => job.hosts ?? DASH },
    { title: "Requests", isNumber: true, cell: job => job.running == null ? DASH : `${count(job.running)} of ${count(job.slots)}` },
    { title: "Time", cell: time },
    { title: "Node-hours", isNumber: true, cell: job => job.nodeHours.toFixed(2) },
    { title: "GPU-hours", isNumber: true, cell: job => job.gpus == null ? DASH : job.gpuHours.toFixed(2) },
    { title: "Why", isWide: true, cell: job => job.detail ?? (job.state === "serving" ? job.purpose : null) ?? job.reason },
    { title: "", cell: cancelButton },
], [...plan.jobs].reverse(), { key: job => job.name, empty: "No job has been submitted." }));

// The scheduler jobs of one of this node's models, and the shared job in which it runs.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { DASH, clock, count, duration, now, plural } from "./format.js";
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

function summary(plan, unit) {
    if (plan.scheduler === "none") return "Its servers are attached by hand.";
    return `This node wants ${plural(plan.wanted, unit)}, of at most ${count(plan.max)}.`
        + (plan.pausedSeconds > 0 ? ` After a failure, it submits no job for ${duration(plan.pausedSeconds)}.` : "")
        + (plan.schedulerError ? ` The scheduler does not answer: ${plan.schedulerError}` : "");
}

const problems = plan => plan.problems.map(problem => h("p", {}, state("failed", problem.kind), ` ${problem.what}: ${problem.advice}.`));

const jobTable = (caption, plan) => table(caption, [
    { title: "Job", cell: job => h("code", {}, job.id ?? job.name) },
    { title: "State", cell: job => state(STATES[job.state] ?? "starting", job.state) },
    { title: "Hosts", cell: job => job.hosts ?? DASH },
    { title: "Requests", isNumber: true, cell: job => job.running == null ? DASH : `${count(job.running)} of ${count(job.slots)}` },
    { title: "Time", cell: time },
    { title: "Node-hours", isNumber: true, cell: job => job.nodeHours.toFixed(2) },
    { title: "GPU-hours", isNumber: true, cell: job => job.gpus == null ? DASH : job.gpuHours.toFixed(2) },
    { title: "Why", isWide: true, cell: job => job.detail ?? (job.state === "serving" ? job.purpose : null) ?? job.reason },
    { title: "", cell: cancelButton },
], [...plan.jobs].reverse(), { key: job => job.name, empty: "No job has been submitted." });

export const jobSection = plan => section("Jobs", h("p", {}, summary(plan, "server")), ...problems(plan), jobTable("Jobs, the latest first", plan));

/** The longest time that the chart of GPUs shows, in milliseconds. */
const CHART_SPAN = 6 * 3600_000;

/** The turns on one GPU, each with the offset at which its share is drawn beside those that overlap it. */
function stacked(turns) {
    const placed = [];
    for (const turn of turns) {
        const beside = placed.filter(other => other.end > turn.start);
        const isFree = offset => beside.every(other => offset + turn.share <= other.offset || offset >= other.offset + other.share);
        const offset = [0, ...beside.map(other => other.offset + other.share)].sort((a, b) => a - b).find(isFree) ?? 0;
        placed.push({ ...turn, offset: Math.min(offset, 1 - turn.share) });
    }
    return placed;
}

function gpuChart(shared, model) {
    const end = now();
    const turns = shared.turns.map(turn => ({ ...turn, start: Date.parse(turn.from), end: turn.to ? Date.parse(turn.to) : end }))
        .filter(turn => turn.end > end - CHART_SPAN);
    if (turns.length === 0) return h("p", { class: "none" }, "No model has had a GPU lately.");
    const start = Math.max(turns[0].start, end - CHART_SPAN);
    const position = time => Math.max(time - start, 0) / Math.max(end - start, 1);
    const block = turn => h("span", {
        "data-key": turn.server, class: turn.model === model ? "own" : undefined,
        title: `${turn.model}: ${turn.state}, ${duration((turn.end - turn.start) / 1000)}`,
        style: { "--from": position(turn.start), "--to": position(turn.end), "--offset": turn.offset, "--share": turn.share },
    }, turn.model);
    const rows = shared.jobs.filter(job => turns.some(turn => turn.job === job.name)).flatMap(job =>
        Array.from({ length: shared.gpus }, (_, gpu) => h("li", { "data-key": `${job.name} ${gpu}` },
            h("span", { class: "name" }, `Job ${job.id ?? job.name}, GPU ${gpu}`),
            h("span", { class: "track" }, stacked(turns.filter(turn => turn.job === job.name && turn.gpus.includes(gpu))).map(block)))));
    return h("figure", {}, h("ol", { class: "gpus", "aria-label": "GPUs over time" }, rows),
        h("figcaption", {}, "From ", clock(new Date(start).toISOString()), " until now, with each model's latest twenty starts."));
}

export const sharedJobSection = (shared, model) => section(`Shared job ${shared.name}`,
    h("p", {}, summary(shared, "job")), ...problems(shared), gpuChart(shared, model),
    table("Models that wait for GPUs", [
        { title: "Model", cell: waiter => waiter.model },
        { title: "Has waited", cell: waiter => duration(waiter.waitedSeconds) },
        { title: "Why", isWide: true, cell: waiter => waiter.reason ?? DASH },
    ], shared.waiting, { empty: "No model waits for GPUs." }),
    jobTable("Shared jobs, the latest first", shared));

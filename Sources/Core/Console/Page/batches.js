// All users' batches at this node and its replicas.

import { batchProgress, batchState } from "./batch.js";
import { h } from "./dom.js";
import { DASH, compact, duration, plural, relativeTime } from "./format.js";
import { read } from "./node.js";
import { link, table } from "./parts.js";
import { siteLink } from "./troubles.js";

const tokens = batch => batch.mesh ? compact((batch.mesh.tokens?.input ?? 0) + (batch.mesh.tokens?.output ?? 0)) : DASH;

const sites = batch => (batch.mesh?.sites ?? []).map((site, index) => [
    index ? ", " : "", link(siteLink(site.site), site.site),
    ` ${plural(site.lines, "line")}, ${compact(Math.round(site.tokensPerSecond ?? 0))} tokens/s`]);

export const batches = {
    title: "Batches",
    every: 5,
    load: async () => (await read("/mesh/batches").catch(problem => {
        if (problem.code !== "no_batches") throw problem;
    }))?.data ?? null,
    view: (data, { isLoaded }) => [
        h("h1", { tabindex: -1 }, "Batches"),
        !isLoaded ? null : data === null ? h("p", {}, "This node does not accept batches.") : [
            h("p", { class: "lead" }, "All users' batches that this node and its replicas run or keep."),
            table("Batches, the unfinished first", [
                { title: "Batch", cell: batch => h("code", {}, batch.id) },
                { title: "User", cell: batch => batch.user },
                { title: "Model", cell: batch => batch.model ?? DASH },
                { title: "State", isWide: true, cell: batchState },
                { title: "Progress", cell: batchProgress },
                { title: "Time left", isNumber: true, cell: batch => batch.mesh?.etaSeconds ? duration(batch.mesh.etaSeconds) : DASH },
                { title: "Tokens", isNumber: true, cell: tokens },
                { title: "Runs at", isWide: true, cell: batch => batch.mesh?.sites?.length ? sites(batch) : DASH },
                { title: "Created", cell: batch => relativeTime(new Date(batch.created_at * 1000).toISOString()) },
            ], data, { key: batch => batch.id, isStacked: true, empty: "There are no batches." }),
        ],
    ],
};

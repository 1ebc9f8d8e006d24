// Queries on a `/mesh/topology` response.

export const nameOf = (site, node) => `${site.site}/${node.node}`;

export const isLocalSite = (mesh, site) => site.site === mesh.self.site;

const isReachable = node => node.state === "alive" || node.state === "suspect";

/** A site's state in one word: that of its best node. */
export function siteState(site) {
    const order = ["alive", "suspect", "unreachable", "dead", "left"];
    const best = order.find(state => site.nodes.some(node => node.state === state)) ?? "unknown";
    return best === "alive" && site.nodes.filter(isReachable).every(node => node.draining) ? "draining" : best;
}

/** The link from this node to a site: the fastest of the links to its nodes. */
export function linkTo(mesh, site) {
    const names = new Set(site.nodes.map(node => nameOf(site, node)));
    const links = mesh.links.filter(link => names.has(link.to));
    const up = links.filter(link => link.state === "up");
    const measured = up.filter(link => link.rttMilliseconds !== null).map(link => link.rttMilliseconds);
    const via = site.nodes.filter(node => node.via).flatMap(node => node.via);
    return {
        state: up.length ? "up" : "down", milliseconds: measured.length ? Math.min(...measured) : null,
        isOutbound: site.nodes.every(node => node.via), via: [...new Set(via)],
    };
}

/** Total slots, running requests and queued requests of the running models. An adapter shares those of its parent. */
export function load(models) {
    const ids = new Set(models.map(model => model.id));
    const running = models.filter(model => model.state === "running" && !ids.has(model.parent));
    const sum = name => running.reduce((total, model) => total + (model[name] ?? 0), 0);
    const longestQueue = running.toSorted((a, b) => (b.waiting ?? 0) - (a.waiting ?? 0))[0];
    return { slots: sum("slots"), running: sum("running"), waiting: sum("waiting"), waitCause: longestQueue?.waitCause };
}

/** Every model with the sites that offer it, keyed by model ID. */
export function models(mesh) {
    const byModel = new Map();
    for (const site of mesh.sites) {
        for (const model of site.models) {
            if (!byModel.has(model.id)) byModel.set(model.id, []);
            byModel.get(model.id).push({ ...model, site: site.site });
        }
    }
    return new Map([...byModel].sort(([a], [b]) => a.localeCompare(b)));
}

const ORDER = ["running", "starting", "queued", "stopped", "maintenance", "unknown", "failed", "offline", "disconnected"];

/** A model's best state across all sites. */
export const bestState = places => ORDER.find(state => places.some(place => place.state === state)) ?? "unknown";

import API
import APITypes
import Base
import Configuration
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Scaling
import Storage
import Transport
import Trust

/// What operators see of jobs, and do with them.
extension JobsCapability {
    func registerRoutes(in registry: inout Registry) {
        let job: Schema = [
            "id": .maybe(.text), "name": .text, "state": .enumeration(Job.State.self), "reason": .text,
            "detail": .maybe(.text),
            "hosts": .maybe(.text), "nodes": .integer, "submitted": .maybe(.time), "startsInSeconds": .maybe(.integer),
            "secondsLeft": .maybe(.integer), "running": .maybe(.integer), "slots": .maybe(.integer), "nodeHours": .number,
            "forOtherSites": .boolean, "purpose": .maybe(.text), "gpus": .maybe(.integer), "gpuHours": .number,
            "foundGpus": .maybe(.integer), "faultyGpus": [.integer],
            "avoidedHosts": [["hosts": .text, "reason": .maybe(.text), "secondsLeft": .integer]],
        ]
        let problem: Schema = [
            "kind": .enumeration(JobProblem.Kind.self), "job": .maybe(.text), "what": .text, "advice": .text,
        ]
        let model: Schema = [
            "id": .text, "scheduler": .enumeration(SchedulerAccess.Kind.self), "schedulerError": .maybe(.text),
            "state": .maybe(.modelState), "stateReason": .maybe(.text), "wanted": .integer, "max": .integer,
            "pausedSeconds": .integer, "otherSitesNodeHours": .number, "otherSitesGpuHours": .number, "jobs": [job],
            "wantedReason": .maybe(.text), "problems": [problem], "sharedJob": .maybe(.text),
        ]
        let sharedJob: Schema = [
            "name": .text, "scheduler": .enumeration(SchedulerAccess.Kind.self), "schedulerError": .maybe(.text),
            "wanted": .integer, "wantedReason": .maybe(.text), "max": .integer, "pausedSeconds": .integer, "jobs": [job],
            "problems": [problem], "gpus": .integer, "turns": [SharedJobView.turn], "waiting": [SharedJobView.waiter],
        ]
        registry.route(
            "jobs", .get, "/mesh/jobs", role: .viewer, handler: listJobs,
            .init(
                .node, "The jobs of this node's models and its shared jobs, with the latest that have ended",
                response: ["models": [model], "sharedJobs": [sharedJob]]))
        registry.route(
            "job_log", .get, "/mesh/jobs/log", role: .operate, handler: showLog,
            .init(
                .operators, "The end of a job's log",
                query: [.init(name: "job", text: "the job's id or name", isRequired: true)],
                response: ["job": .text, "log": .text, "file": .text]))
        registry.route(
            "job_cancel", .post, "/mesh/jobs/cancel", role: .operate, handler: cancelJob,
            .init(
                .operators, "End a job once its server has no more requests",
                text: "Another job replaces it only if a request, a pin or a minimum of servers needs one.",
                body: .init(schema: ["job": .text], example: #"{"job":"4711"}"#), response: ["job": .text]))
        registry.route(
            "job_attach", .post, "/mesh/jobs/attach", role: .operate, handler: makeScript,
            .init(
                .operators, "Make a script that attaches a server to a model by hand",
                text: "The script holds a secret, which must be used within an hour, and works for one run.",
                body: .init(schema: ["model": .text], example: #"{"model":"llama-8b"}"#),
                response: ["job": .text, "script": .text]))
    }

    private func listJobs(_ call: HTTPCall) async throws(APIError) {
        let now = JobClock.now
        let states = models.map { model in (id: model.id, sharedJob: model.sharedJob, state: model.state.withLock { $0 }) }
        let ofModels = states.filter { $0.sharedJob == nil }
        await call.json(
            JSONWriter.object { root in
                root.objects("models", ofModels) { item, model in
                    let (planner, variant) = (model.state.planner, model.state.entry?.model.variant)
                    item.field("id", model.id)
                    item.field("sharedJob", model.state.access.sharedJob)
                    item.field("state", variant?.state.rawValue)
                    item.field("stateReason", variant?.stateReason)
                    item.field("otherSitesNodeHours", planner.memory.guestHours.nodes)
                    item.field("otherSitesGpuHours", planner.memory.guestHours.gpus)
                    Self.writePlan(of: model.state, to: &item, now: now)
                }
                root.objects("sharedJobs", states.filter { $0.sharedJob != nil }) { item, shared in
                    item.field("name", shared.sharedJob)
                    item.field("gpus", shared.state.sharing?.placement.gpus)
                    Self.writePlan(of: shared.state, to: &item, now: now)
                    let servers = ofModels.flatMap { model in
                        model.state.planner.memory.jobs.filter { $0.sharedJob == shared.sharedJob }.map { (model.id, $0) }
                    }
                    SharedJobView(servers: servers, now: now).write(to: &item)
                }
            })
    }

    private static func writePlan(of state: JobModel.State, to item: inout JSONWriter, now: Double) {
        let planner = state.planner
        item.field("scheduler", state.access.scheduler.rawValue)
        item.field("schedulerError", planner.schedulerError)
        let wanted = planner.wantedServers(now: now)
        item.field("wanted", wanted.count)
        item.field("wantedReason", wanted.count > 0 ? wanted.reason.text : nil)
        item.field("max", planner.settings.servers.max)
        item.field("pausedSeconds", Int(max(planner.memory.backoff.until - now, 0).rounded(.up)))
        item.objects("problems", state.problems(now: now)) { item, problem in
            item.field("kind", problem.kind.rawValue)
            item.field("job", problem.job)
            item.field("what", problem.textForOperators)
            item.field("advice", problem.advice)
        }
        item.objects("jobs", JobRow.all(of: state, now: now)) { $1.write(to: &$0) }
    }

    /// Finds a job by the scheduler's id, with or without PBS's server name, or by its own name.
    private func job(_ text: String) throws(APIError) -> (model: JobModel, name: String) {
        for model in models {
            let name = model.state.withLock { state in
                state.planner.memory.jobs.last {
                    [$0.name, $0.id, $0.id.map { String($0.prefix { $0 != "." }) }].contains(text)
                }?.name
                    ?? state.attachments[text].map { _ in text }
            }
            if let name { return (model, name) }
        }
        throw APIError(
            404, code: "job_not_found", parameter: "job", "this node has no job \(text.prefix(200)): see meshnode jobs")
    }

    /// Behind an endpoint, the node has no account on the cluster, and shows no line that could quote a prompt.
    private func logSources(ofJobNamed name: String, of model: JobModel) -> (reported: String?, launcher: (any Launcher)?) {
        let state = model.state.withLock { $0 }
        guard let job = state.job(name) else { return (state.logs[name], nil) }
        let submitter = job.sharedJob.flatMap { shared in models.first { $0.sharedJob == shared } } ?? model
        let scheduler = submitter.scheduler(of: job)
        // A shared job that was removed may have had an endpoint.
        let mayHaveEndpoint = scheduler.access.endpoint != nil || scheduler.access.sharedJob != nil
        guard mayHaveEndpoint, job.hasAttached else { return (state.logs[name], state.launcher) }
        let rest = "\nmeshnode: the rest is only on the login node, in \(JobScript.logFile(of: name))\n"
        return (state.startLogs[name].map { $0 + rest }, scheduler.launcher)
    }

    private func showLog(_ call: HTTPCall) async throws(APIError) {
        let (model, name) = try job(call.exchange.query("job") ?? "")
        let (reported, launcher) = logSources(ofJobNamed: name, of: model)
        var text = reported ?? ""
        if reported == nil, let launcher {
            switch await onThread({ Result { () throws(LaunchError) in try launcher.log(ofJobNamed: name) } }) {
            case .success(let read)?: text = read
            case .failure(let error)?:
                throw APIError(
                    404, code: "job_not_found", "the job has reported no log, and none can be read: \(error.message)")
            case nil: throw APIError(503, code: "mesh_overloaded", TokenFailure.noThread.description)
            }
        }
        await call.json(
            JSONWriter.object {
                $0.field("job", name)
                $0.field("log", text)
                $0.field("file", JobScript.logFile(of: name))
            })
    }

    private func field(_ name: String, of call: HTTPCall) async throws(APIError) -> String {
        guard let value = JSONCoding.decode([String: String].self, try await call.body(limit: 4096))?[name] else {
            throw APIError(400, code: "invalid_json", #"send {"\#(name)":"…"}"#)
        }
        return value
    }

    /// Another replica may own the job.
    private func order(_ action: JobOrder.Action, for name: String, of model: JobModel) async {
        let order = JobOrder(model: model.id, job: name, action: action)
        model.carryOut(order)
        _ = await api.askReplicas(JobReplication.order, order)
    }

    private func cancelJob(_ call: HTTPCall) async throws(APIError) {
        let (model, name) = try job(try await field("job", of: call))
        let actor = call.actor
        let action = JobOrder.Action.cancel(reason: "\(actor) has cancelled it")
        // The models in a shared job would otherwise move to a new one.
        for tenant in models {
            let servers = tenant.state.withLock {
                $0.planner.memory.jobs.filter { !$0.hasEnded && $0.assignment?.job == name }
            }
            for server in servers { await order(action, for: server.name, of: tenant) }
        }
        await order(action, for: name, of: model)
        audit.record(.operator, actor: actor, subject: "job \(name)", detail: "cancel")
        await call.json(JSONWriter.object { $0.field("job", name) })
    }

    private func makeScript(_ call: HTTPCall) async throws(APIError) {
        let wanted = try await field("model", of: call)
        let id = meshState.view.routes[wanted]?.id ?? wanted
        guard let model = models.first(where: { $0.id == id }), let backend = model.state.withLock({ $0.entry?.backend })
        else {
            throw APIError(
                404, code: "model_not_found", parameter: "model",
                "this node has no model \(wanted.prefix(200)) that runs as jobs")
        }
        guard model.state.withLock({ $0.attachments.values.count { $0.manual != nil } }) < JobModel.maxManualServers else {
            throw APIError(
                429, code: "too_many_requests",
                "\(id) has \(JobModel.maxManualServers) such scripts: end one with meshnode jobs cancel")
        }
        let name = "manual-\(Digest.hex(Random.bytes(4)))"
        let token = Random.token()
        await order(.attachByHand(tokenDigest: Attachment.digest(token), actor: call.actor), for: name, of: model)
        audit.record(.operator, actor: call.actor, subject: "model \(id)", detail: "lets a server attach as \(name)")
        var submission = Submission(
            name: name, model: id, contact: contact.json(token: token, backend), recipe: backend.recipe)
        submission.replicas = model.state.withLock { $0.replicas.contactsJSON }
        await call.json(
            JSONWriter.object {
                $0.field("job", name)
                $0.field("script", submission.script)
            })
    }
}

/// A job, or a server that is attached by hand, in `/mesh/jobs`.
private struct JobRow {
    let name: String
    let state: Job.State
    let reason: String
    let job: Job?
    let hosts: String?
    let server: AttachedServer?
    let now: Double
    var purpose: String?
    /// How many GPUs a shared job has found on its first host.
    var foundGPUs: Int?
    /// The positions of those that it leaves out.
    var faultyGPUs: [Int] = []
    /// Whether its model's estimate has passed.
    var isLate = false
    var avoidedHosts: [Planner.AvoidedHost] = []

    static func all(of state: JobModel.State, now: Double) -> [JobRow] {
        let manual = state.attachments.sorted { $0.key < $1.key }.compactMap { name, attachment -> JobRow? in
            guard let manual = attachment.manual else { return nil }
            let server = state.servers[name]
            let phase: Job.State =
                if manual.isReleased { .draining } else if attachment.keyDigest == nil { .queued } else if let server {
                    server.isAnswering ? .serving : .unresponsive
                } else { .loading }
            return JobRow(
                name: name, state: phase, reason: "\(manual.actor) attaches it by hand", job: nil, hosts: manual.host,
                server: server, now: now)
        }
        let status = state.planner.status(now: now)
        let isLate = status.state == .queued && status.etaSeconds == 0
        let inventories = state.inventories
        return state.planner.memory.jobs.map {
            JobRow(
                name: $0.name, state: $0.state, reason: $0.reason, job: $0, hosts: $0.run?.hosts,
                server: state.servers[$0.name], now: now, purpose: state.planner.purpose(of: $0, now: now),
                foundGPUs: inventories[$0.name]?.gpus, faultyGPUs: state.sharing?.placement.faultyGPUs[$0.name] ?? [],
                isLate: isLate, avoidedHosts: state.planner.avoidedHosts(of: $0, now: now))
        } + manual
    }

    func write(to item: inout JSONWriter) {
        func seconds(until moment: Double?) -> Int? { moment.map { Int(max($0 - now, 0)) } }
        let member = server?.member
        item.field("id", job?.id)
        item.field("name", name)
        item.field("state", state.rawValue)
        item.field("reason", reason)
        item.field("purpose", purpose)
        item.field("detail", job?.release?.reason ?? job?.detail)
        item.field("hosts", hosts)
        item.field("nodes", job?.nodes ?? 1)
        item.field("submitted", job.map { Timestamp.text(seconds: Int($0.submittedAt + JobClock.calendarOffsetSeconds)) })
        item.field("startsInSeconds", isLate ? nil : seconds(until: job?.wait?.startsAt))
        item.field("secondsLeft", seconds(until: job?.run?.endsAt))
        item.field("running", member?.running)
        item.field("slots", member.flatMap { server?.pool.slots(of: $0) })
        item.field("nodeHours", job?.hours.nodes ?? 0)
        item.field("gpus", job?.assignment?.gpus.count ?? job?.gpus)
        item.field("foundGpus", foundGPUs)
        item.key("faultyGpus")
        item.value(json: "\(faultyGPUs)")
        item.objects("avoidedHosts", avoidedHosts) { item, avoided in
            item.field("hosts", avoided.hosts)
            item.field("reason", avoided.reason)
            item.field("secondsLeft", Int(avoided.secondsLeft))
        }
        item.field("gpuHours", job?.hours.gpus ?? 0)
        item.field("forOtherSites", job?.isForGuests ?? false)
    }
}

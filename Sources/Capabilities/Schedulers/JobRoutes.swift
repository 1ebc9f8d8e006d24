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
        registry.route(
            "jobs", .get, "/mesh/jobs", role: .viewer, handler: listJobs,
            .init(
                .node, "The jobs of this node's models and its shared jobs, with the latest that have ended",
                response: .of(JobsResponse.self)))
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
        var response = JobsResponse()
        response.models = ofModels.map { id, _, state in
            let model = JobsResponse.Model(
                id: id, sharedJob: state.access.sharedJob, variant: state.entry?.model.variant, planner: state.planner)
            return Merged(model, state.plan(now: now))
        }
        for case (_, let name?, let state) in states {
            let servers = ofModels.flatMap { model in
                model.state.planner.memory.jobs.filter { $0.sharedJob == name }.map { (model: model.id, server: $0) }
            }
            let shared = JobsResponse.SharedJob(
                name: name, gpus: state.sharing?.placement.gpus ?? 0, servers: servers, now: now, timestamp: timestamp)
            response.sharedJobs.append(Merged(shared, state.plan(now: now)))
        }
        await call.respond(response)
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

    private func logSources(ofJobNamed name: String, of model: JobModel) -> (reported: String?, launcher: (any Launcher)?) {
        let state = model.state.withLock { $0 }
        let reported = state.logs[name]?.text(ofJobNamed: name)
        guard let job = state.job(name) else { return (reported, nil) }
        let submitter = job.sharedJob.flatMap { shared in models.first { $0.sharedJob == shared } } ?? model
        return (reported, submitter.scheduler(of: job).launcher)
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

private func timestamp(_ time: Double) -> String { Timestamp.text(seconds: Int(time + JobClock.calendarOffsetSeconds)) }

extension JobModel.State {
    fileprivate func plan(now: Double) -> JobsResponse.Plan {
        var rows = jobRows(now: now) + manualRows
        for (index, row) in rows.enumerated() {
            guard let server = servers[row.name] else { continue }
            rows[index].running = server.member?.running
            rows[index].slots = server.member.flatMap { server.pool.slots(of: $0) }
        }
        return JobsResponse.Plan(
            planner, scheduler: access.scheduler.rawValue, problems: problems(now: now), jobs: rows, now: now)
    }

    private func jobRows(now: Double) -> [JobsResponse.Row] {
        let status = planner.status(now: now)
        let hasEstimatePassed = status.state == .queued && status.etaSeconds == 0
        let inventories = inventories
        return planner.memory.jobs.map { job in
            var row = JobsResponse.Row(job, of: planner, now: now, timestamp: timestamp)
            if hasEstimatePassed { row.startsInSeconds = nil }
            row.foundGpus = inventories[job.name]?.gpus
            row.faultyGpus = sharing?.placement.faultyGPUs[job.name] ?? []
            return row
        }
    }

    private var manualRows: [JobsResponse.Row] {
        attachments.sorted { $0.key < $1.key }.compactMap { name, attachment in
            guard let manual = attachment.manual else { return nil }
            let phase: Job.State =
                if manual.isReleased { .draining } else if attachment.keyDigest == nil {
                    .queued
                } else if let server = servers[name] {
                    server.isAnswering ? .serving : .unresponsive
                } else { .loading }
            return JobsResponse.Row(attachedBy: manual.actor, name: name, state: phase, host: manual.host)
        }
    }
}

extension JobsResponse.Plan: SchemaRefining {
    package static func refine(_ derived: Schema) -> Schema {
        derived.replacing(["scheduler": .enumeration(SchedulerAccess.Kind.self)])
    }
}

import Base
import Gossip
import LocalModels

extension BackendsCapability {
    /// Adds the admission metrics of this node's own models.
    func addAdmissionMetrics(_ models: [LocalModel], to page: inout MetricsPage) {
        let gates = models.map { (id: $0.id, state: $0.gate.snapshot) }
        func gauge(_ name: String, _ help: String, _ value: (AdmissionState) -> Int) {
            page.family(.gauge, name, help) { series in
                for gate in gates { series.add(["model": gate.id], value(gate.state)) }
            }
        }
        gauge("meshnode_admission_slots", "Requests that may run at once, from configuration and measurement.") { $0.slots }
        gauge("meshnode_admission_configured_slots", "Requests that may run at once, as configured or reported.") {
            $0.configuredSlots
        }
        gauge("meshnode_admission_running", "Requests that have a slot.") { $0.running }
        page.family(.gauge, "meshnode_admission_waiting", "Queued requests, by priority.") { series in
            for gate in gates {
                series.add(["model": gate.id, "priority": "interactive"], gate.state.interactive)
                series.add(["model": gate.id, "priority": "batch"], gate.state.batch)
            }
        }
        page.family(.gauge, "meshnode_admission_expected_wait_seconds", "Expected queue time for a new user's request.") {
            for gate in gates {
                if let seconds = gate.state.expectedSeconds { $0.add(["model": gate.id], seconds) }
            }
        }
        page.family(.histogram, "meshnode_admission_wait_seconds", "Queue time of requests that got a slot.") {
            for gate in gates { $0.add(["model": gate.id], gate.state.statistics.waits) }
        }
        page.family(.counter, "meshnode_admission_refused_total", "Requests that got no slot, by cause.") { series in
            for gate in gates {
                for cause in Gate.Refusal.allCases {
                    series.add(["model": gate.id, "cause": cause.rawValue], gate.state.statistics.refused[cause] ?? 0)
                }
            }
        }
        let members = models.flatMap { model in (model.pool?.members ?? []).map { (model: model, member: $0) } }
        func perServer(_ name: String, _ help: String, _ value: (LocalModel, ServerPool.Member) -> Int) {
            page.family(.gauge, name, help) { series in
                for (model, member) in members {
                    series.add(["model": model.id, "server": member.name], value(model, member))
                }
            }
        }
        perServer("meshnode_pool_server_up", "Whether a server of a model's pool answers.") { $1.state == .running ? 1 : 0 }
        perServer(
            "meshnode_pool_server_ejected", "Whether a server of a pool is left out because it hangs or keeps failing."
        ) {
            $1.isEjected ? 1 : 0
        }
        perServer("meshnode_pool_server_running", "Requests that a server of a pool runs for this node.") { $1.running }
        perServer("meshnode_pool_server_slots", "Requests that a server of a pool may run at once.") {
            $0.pool?.slots(of: $1) ?? 0
        }
        page.family(.counter, "meshnode_starts_total", "Starts of models that were not running, including failed starts.") {
            for model in models {
                if let counts = model.driver?.server.counts { $0.add(["model": model.id], counts.starts) }
            }
        }
        page.family(.counter, "meshnode_releases_total", "Models stopped because they were idle.") {
            for model in models {
                if let counts = model.driver?.server.counts { $0.add(["model": model.id], counts.releases) }
            }
        }
    }
}

import API
import APITypes
import Base
import Configuration
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Storage
import Transport
import Trust

/// Announced maintenance: a drain with a beginning and an end. It is stored, because a node is often restarted during it.
extension OperationsCapability {
    private struct Announcement: Decodable {
        var from: String?
        var until: String?
    }

    private var maintenancePath: String { "\(configuration.stateDirectory)/maintenance.json" }

    func registerMaintenance(in registry: inout Registry) {
        registry.route(
            "maintenance", .post, "/mesh/maintenance", role: .operate, handler: announceMaintenance,
            .init(
                .operators, "Announce when this node is drained",
                text:
                    "It replaces an earlier announcement. Without `from` it begins now; without `until` it lasts until `/mesh/undrain`.",
                body: .init(
                    schema: ["from": .optional(.text), "until": .optional(.text)],
                    example: #"{"from":"2099-01-12T06:00:00Z","until":"2099-01-12T18:00:00Z"}"#),
                response: .of(DrainStatus.self)))
    }

    func restoreMaintenance() {
        guard StateDirectory.isFile(maintenancePath) else { return }
        guard let bytes = try? PublicFile.read(maintenancePath, maximumBytes: 4096),
            let stored = JSONCoding.decode([Maintenance].self, bytes)
        else { return log.warning("\(maintenancePath) is damaged: announce any maintenance again") }
        Task { await mesh.setMaintenance(stored.first) }
    }

    /// - Parameter maintenance: nil to withdraw the announcement.
    func setMaintenance(_ maintenance: Maintenance?) async throws(APIError) {
        let (path, bytes) = (maintenancePath, JSONCoding.encode([maintenance].compactMap(\.self)) ?? [])
        let failure: String?? = await onThread {
            guard maintenance != nil || StateDirectory.isFile(path) else { return nil }
            do { try SecretFile.write(path, bytes) } catch { return "\(error)" }
            return nil
        }
        if let reason = failure ?? TokenFailure.noThread.description {
            throw APIError(
                503, type: "server_error", code: "storage_unavailable", "the maintenance cannot be stored: \(reason)")
        }
        await mesh.setMaintenance(maintenance)
    }

    private func announceMaintenance(_ call: HTTPCall) async throws(APIError) {
        guard let asked = JSONCoding.decode(Announcement.self, try await call.body(limit: 1024)) else {
            throw APIError(400, code: "invalid_json", #"send {"from":"…","until":"…"}"#)
        }
        let now = wallSeconds()
        func moment(_ name: String, _ text: String?) throws(APIError) -> UInt64? {
            guard let text else { return nil }
            guard
                let seconds = Timestamp.seconds(text).map({ UInt64($0) }) ?? Lifetime.seconds(text).map({ now + UInt64($0) })
            else {
                throw .invalidParameter(
                    name,
                    "\(name) is \(text.prefix(60)); it takes a time such as 2027-01-12T06:00:00-06:00, or one from now: 90s, 30m, 2h, 7d"
                )
            }
            return seconds
        }
        let maintenance = Maintenance(from: try moment("from", asked.from) ?? now, until: try moment("until", asked.until))
        if let until = maintenance.until, maintenance.isOver(at: max(maintenance.from, now)) {
            throw .invalidParameter(
                "until", "until is \(Timestamp.text(seconds: until)); it must be later than from, and than now")
        }
        try await setMaintenance(maintenance)
        let times =
            "from \(Timestamp.text(seconds: maintenance.from))"
            + (maintenance.until.map { " until \(Timestamp.text(seconds: $0))" } ?? "")
        audit.record(.operator, actor: call.actor, subject: "node", detail: "drain \(times)")
        log.warning("drain \(times) by \(call.actor)")
        await showDraining(call)
    }
}

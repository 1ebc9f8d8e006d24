import API
import FoundationEssentials
import Transport
import Trust

/// Keeps the state history over restarts, in `history.json`.
struct HistoryFile: Sendable {
    let history: StateHistory
    private let path: String
    private let log: Logger

    /// A file that cannot be read costs the history and nothing else.
    init(stateDirectory: String, log: Logger) {
        path = stateDirectory + "/history.json"
        self.log = log
        let bytes = try? PublicFile.read(path, maximumBytes: 32 << 20)
        let changes = bytes.flatMap { try? JSONDecoder().decode([StateChange].self, from: Data($0)) }
        if bytes != nil, changes == nil { log.warnSeldom("history", "\(path) is damaged: the history begins anew") }
        history = StateHistory(changes ?? [])
    }

    func start() {
        Task.detached {
            while (try? await Task.sleep(for: .seconds(10))) != nil { _ = await onThread { save() } }
        }
    }

    func save() {
        history.save { changes in
            do { try SecretFile.write(path, Array(JSONEncoder().encode(changes))) } catch {
                log.warnSeldom("history", "the history of states cannot be written just now: \(error)")
                return false
            }
            return true
        }
    }
}

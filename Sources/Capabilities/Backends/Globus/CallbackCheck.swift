import Glibc
import Transport
import Trust

/// Verifies that a function's callback reaches this very node, since any web server could accept it.
///
/// `meshnode globus check` writes a task's name and secret to the state directory. The running node consumes the file, awaits the task as one of
/// its own, and writes a second file when the response arrives.
package struct CallbackCheck: Sendable {
    package let name = "check-" + Digest.hex(Random.bytes(12))
    package let secret = Random.token()
    package let directory: String

    package init(directory: String) {
        self.directory = directory
    }

    private static let requestFile = "/globus-check"
    private static let arrivalFile = "/globus-check.arrived"

    /// - Returns: whether a running node awaits the task.
    package func announce() async throws(CheckFailure) -> Bool {
        do throws(TrustError) {
            try SecretFile.makeDirectory(directory)
            try SecretFile.write(directory + Self.requestFile, Array("\(name) \(secret)".utf8))
        } catch { throw CheckFailure(error.message, advice: "run this as the node's user") }
        return await Self.poll { access(directory + Self.requestFile, F_OK) == 0 ? nil : true } ?? false
    }

    /// - Returns: why the node rejected the response, an empty string if it accepted it, or nil if none has arrived.
    package func arrival() async -> String? {
        await Self.poll { Self.read(directory + Self.arrivalFile).flatMap { $0.name == name ? $0.rest : nil } }
    }

    package func remove() {
        unlink(directory + Self.requestFile)
        unlink(directory + Self.arrivalFile)
    }

    /// Waits for the node, which polls once per second.
    private static func poll<Value>(_ check: () -> Value?) async -> Value? {
        for _ in 0..<60 {
            if let value = check() { return value }
            try? await Task.sleep(for: .milliseconds(50))
        }
        return nil
    }

    private static func read(_ path: String) -> (name: String, rest: String)? {
        guard access(path, F_OK) == 0, let bytes = try? SecretFile.read(path) else { return nil }
        let parts = String(decoding: bytes, as: UTF8.self).split(
            separator: " ", maxSplits: 1, omittingEmptySubsequences: false)
        return parts.count == 2 ? (String(parts[0]), String(parts[1])) : nil
    }

    /// The node's side. It awaits one check at a time, for a day at most.
    struct Receiver {
        let directory: String
        let callbacks: CallbackTable
        var awaited: (callback: Callback, until: ContinuousClock.Instant)?

        mutating func poll() {
            let request = read(directory + requestFile)
            if let (callback, until) = awaited, request != nil || !callback.response.isOpen || .now > until {
                callback.response.abandon()
                callbacks.close(callback)
                awaited = nil
            }
            guard let (name, secret) = request else { return }
            let callback = callbacks.expect(name: name, secret: secret) { [path = directory + arrivalFile] event in
                guard event != .started else { return }
                let refusal = if case .failed(let failure) = event { failure.messageForOwnRequest } else { "" }
                Task.detached { try? SecretFile.write(path, Array("\(name) \(refusal)".utf8)) }
            }
            awaited = (callback, .now + .seconds(86_400))
            unlink(directory + requestFile)
        }
    }
}

/// Why a step failed, and what to do.
package struct CheckFailure: Error, Equatable {
    package var message: String
    package var advice: String?

    package init(_ message: String, advice: String? = nil) {
        self.message = message
        self.advice = advice
    }
}

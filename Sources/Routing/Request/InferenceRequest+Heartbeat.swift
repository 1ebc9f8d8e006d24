import Base
import Dialects
import Selection
import Transport

extension InferenceRequest {
    /// The settings of a larger request are echoed only by its server's events.
    private static let maxEchoedBytes = 128 << 10

    /// Lets the heartbeat fill the stream's silences, until `stopHeartbeat`.
    @inline(never)
    func startHeartbeat() { (sink as? HTTPExchange)?.setKeepAliveEvents(beat) }

    @inline(never)
    func stopHeartbeat() { (sink as? HTTPExchange)?.setKeepAliveEvents(nil) }

    /// An event for a silence; nil if the stream has only comments.
    func beat() -> [UInt8]? {
        heartbeat?.beat(model: needs.model) {
            let withoutPrompt = [promptRange.map { BodySplice($0, Array("null".utf8)) }].compactMap(\.self)
            guard withoutPrompt.size(of: receivedBytes) <= Self.maxEchoedBytes else { return .members([:]) }
            return (try? WireJSON.parse(withoutPrompt.applied(in: receivedBytes))) ?? .members([:])
        }
    }

    /// Ends a stream with these events.
    func finishStream(with events: [UInt8]) async throws(TransportError) {
        try await sink.write(array: events.withUnsafeBytes { heartbeat?.pass($0) } ?? events)
        try await sink.finishResponse()
    }
}

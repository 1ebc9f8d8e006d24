import Base
import Globus
import Storage
import Trust

extension SiteBatches {
    /// Bytes of what a function tells at once.
    static let reportBytes = 4096

    /// What a function is answered.
    enum Heard: Equatable {
        /// Go on, or stop: nobody wants it any more.
        case goOn, stop
        /// It does not prove to be the batch's.
        case stranger
    }

    /// Our function tells how far it is.
    ///
    /// - Parameters:
    ///   - token: as it was sent.
    ///   - report: numbers by their names, such as `{"lines":100,"done":40}`; `ended`: its result is about to come.
    ///   - refusal: why a batch may not go on; nil: it may.
    func hear(
        _ id: String, token: [UInt8], _ report: WireValue, refusal: (SiteBatch) -> String?
    ) async throws(APIError) -> Heard {
        do throws(StorageError) {
            // Forgotten with its user: it must not go on with what was theirs. Ids are not to be guessed.
            guard let batch = try await shelf.find(id) else { return .stop }
            guard let known = batch.secretDigest, constantTimeEqual(Digest.sha256(token), known) else { return .stranger }
            if !batch.state.isOver, let why = refusal(batch) {
                await end(id, .failed, failure: why)
                task(of: id)?.giveUp()
                return .stop
            }
            if report["ended"]?.truth == true { task(of: id)?.ending() }
            let progress = String(decoding: Self.numbers(report).json, as: UTF8.self)
            return try await shelf.running(id, progress: progress, at: Self.now) ? .goOn : .stop
        } catch { throw unavailable(error) }
    }

    /// Of what comes from a compute node only known numbers are shown to users.
    private static func numbers(_ report: WireValue) -> WireValue {
        let names = ["lines", "done", "failed", "input_tokens", "output_tokens"]
        return .dictionary(
            names.compactMap { name in
                report[name]?.integer.flatMap { $0 >= 0 ? WirePair(name, .integer(Int64($0))) : nil }
            })
    }

    /// Ends a batch for its user. Our function is told when it next reports; FIRST's cannot be told.
    func cancel(_ batch: SiteBatch) async throws(APIError) -> SiteBatch {
        if batch.state.isOver { return batch }
        guard batch.secretDigest != nil else {
            throw APIError(
                400, code: "cancel_unavailable",
                "Cluster '\(batch.cluster)' runs batches by a function that takes no word once it has begun, and Globus Compute "
                    + "cannot end it: ask the site's operators.")
        }
        await end(batch.id, .cancelled)
        task(of: batch.id)?.giveUp()
        do throws(StorageError) {
            return try await shelf.find(batch.id) ?? batch
        } catch { throw unavailable(error) }
    }
}

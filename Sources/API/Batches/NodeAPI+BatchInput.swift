import Base
import Globus
import Routing
import Storage
import Transport

extension NodeAPI {
    /// Seconds after which a copy is deleted that a crash has left.
    private static let copySeconds: UInt64 = 86_400

    /// Makes a batch of its input.
    func make(
        _ manifest: BatchManifest, of order: BatchOrder, _ call: HTTPCall, _ desk: BatchDesk
    ) async throws(APIError) {
        let (input, isCopy) = try await input(of: order, for: manifest.owner, call, desk)
        do throws(StorageError) { try await desk.shelf.make(manifest, of: input) } catch {
            if isCopy { await desk.files.delete(input) }
            throw APIError(error)
        }
        if isCopy { await desk.files.delete(input) }
    }

    /// The input of a batch at this node: where another one keeps it, a copy, so that the batch needs nobody else.
    ///
    /// - Parameter owner: whose storage a copy takes up.
    private func input(
        of order: BatchOrder, for owner: KeptOwner, _ call: HTTPCall, _ desk: BatchDesk
    ) async throws(APIError) -> (id: String, isCopy: Bool) {
        let id = try fileID(order.file)
        let told = try await told(of: id, call)
        guard told["purpose"]?.text == "batch", case .integer(let bytes)? = told["bytes"] else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "input_file_id",
                "\(id) was not uploaded with the purpose `batch`, so that its lines were not looked at")
        }
        if id.keeper == router.me { return ("\(id)", false) }
        let copy = KeptID(.file, at: router.me)
        try await keep(copy, for: owner, desk) { (file) throws(APIError) in
            try await self.fetch(id, bytes: Int(bytes), to: file, desk, call)
        }
        return ("\(copy)", true)
    }

    /// Makes a batch of an input that nobody has as a file.
    func make(
        _ manifest: BatchManifest, ofLines lines: [UInt8], in id: KeptID, _ call: HTTPCall, _ desk: BatchDesk
    ) async throws(APIError) {
        try await keep(id, for: manifest.owner, desk) { (file) throws(APIError) in
            for start in stride(from: 0, to: lines.count, by: Self.pieceBytes) {
                try await self.write(Array(lines[start..<min(start + Self.pieceBytes, lines.count)]), to: file, desk, call)
            }
        }
        do throws(APIError) {
            try await stored { () async throws(StorageError) in try await desk.shelf.make(manifest, of: "\(id)") }
        } catch {
            await desk.files.delete("\(id)")
            throw error
        }
        await desk.files.delete("\(id)")
    }

    /// Keeps a file until a batch is made of it.
    private func keep(
        _ id: KeptID, for owner: KeptOwner, _ desk: BatchDesk, fill: (KeptFile) async throws(APIError) -> Void
    ) async throws(APIError) {
        let copy = KeptFile(
            id: "\(id)", owner: owner, name: "", purpose: KeptFile.copyPurpose, createdAt: Self.nowSeconds,
            expiresAt: Self.nowSeconds + Self.copySeconds, bytes: 0)
        try await stored { () async throws(StorageError) in
            try await desk.files.begin(copy.id, of: copy.owner, isCopy: true)
        }
        do throws(APIError) {
            try await fill(copy)
            _ = try await stored { () async throws(StorageError) in try await desk.files.finish(copy) }
        } catch {
            await desk.files.giveUp(copy.id, of: copy.owner)
            throw error
        }
    }

    private func fetch(
        _ id: KeptID, bytes: Int, to copy: KeptFile, _ desk: BatchDesk, _ call: HTTPCall
    ) async throws(APIError) {
        var at = 0
        while at < bytes {
            let piece = try await content(of: id, at..<min(at + Self.pieceBytes, bytes), call)
            guard !piece.isEmpty else {
                throw APIError(502, type: "server_error", code: "keeper_failed", "\(id) ends before its time")
            }
            try await write(piece, to: copy, desk, call)
            at += piece.count
        }
    }

    /// Does something with the files of this node, and tells in the client's words why it could not.
    func stored<Value: Sendable>(
        _ body: () async throws(StorageError) -> Value
    ) async throws(APIError) -> Value {
        do throws(StorageError) { return try await body() } catch { throw APIError(error) }
    }
}

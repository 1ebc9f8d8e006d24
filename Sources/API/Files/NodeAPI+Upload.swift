import Base
import Gossip
import Routing
import Storage
import Transport

extension NodeAPI {
    /// What a form may have beside its file.
    private static let formBytes = 65_536
    /// Written at once.
    private static let writtenBytes = 1 << 18
    /// For which a full disk is waited for.
    private static let roomNanoseconds: UInt64 = 300_000_000_000

    /// `POST /v1/files`: a form that goes to the disk as it comes. Of the purpose `batch` each line is looked at on its way.
    func upload(_ call: HTTPCall, _ desk: BatchDesk) async throws(APIError) {
        let exchange = call.exchange
        let types = exchange.texts(.contentType)
        guard types.count == 1, let boundary = InferenceBody.boundary(of: types[0]) else {
            throw APIError(400, code: "invalid_form", "a file comes as multipart/form-data with a boundary")
        }
        guard let identity = call.caller?.user.identity else {
            throw APIError(401, code: "missing_token", "this route needs a token")
        }
        let limit = desk.files.fileBytes
        // Nobody is to send all of it for nothing.
        if let length = exchange.announcedLength, length > limit + Self.formBytes { throw Self.tooLarge(limit) }
        // The token is read now: what comes takes the place of the head.
        let id = KeptID(.file, at: router.me)
        let owner = KeptOwner(subject: identity.subject, username: identity.username, proof: proof(call, id))
        var form = UploadForm(desk.settings.input)
        var file = KeptFile(id: "\(id)", owner: owner, name: "", purpose: "", createdAt: Self.nowSeconds, bytes: 0)
        do throws(StorageError) { try await desk.files.begin(file.id, of: owner) } catch { throw APIError(error) }
        do throws(APIError) {
            try await read(boundary, &form, file, limit: limit, desk, call)
            try form.check()
            file.name = form.name
            file.purpose = form.purpose
            file.expiresAt = file.createdAt + min(form.expirySeconds ?? .max, desk.settings.keptSeconds)
            do throws(StorageError) { file = try await desk.files.finish(file) } catch { throw APIError(error) }
        } catch {
            await desk.files.giveUp(file.id, of: owner)
            throw error
        }
        var writer = JSONWriter()
        file.write(to: &writer)
        await call.json(writer.text)
    }

    private static func tooLarge(_ limit: Int) -> APIError {
        APIError(413, code: "file_too_large", parameter: "file", "a file has at most \(limit) bytes here")
    }

    private func read(
        _ boundary: String, _ form: inout UploadForm, _ file: KeptFile, limit: Int, _ desk: BatchDesk, _ call: HTTPCall
    ) async throws(APIError) {
        var reader = FormReader(boundary: boundary)
        var waiting: [UInt8] = []
        while try await next(&reader, call, limit: limit) {
            do throws(HTTPSyntaxError) {
                while let event = try reader.next() {
                    if let piece = try form.take(event) { waiting += piece }
                }
            } catch { throw APIError(error) }
            guard form.fileBytes <= limit else { throw Self.tooLarge(limit) }
            if waiting.count >= Self.writtenBytes {
                try await write(waiting, to: file, desk, call)
                waiting.removeAll(keepingCapacity: true)
            }
        }
        guard form.isWhole else { throw APIError(400, code: "invalid_form", "the form ends in its midst") }
        try await write(waiting, to: file, desk, call)
    }

    /// Takes what comes of the body; false at its end.
    private func next(_ reader: inout FormReader, _ call: HTTPCall, limit: Int) async throws(APIError) -> Bool {
        do throws(HTTPSyntaxError) {
            guard let part = try await call.exchange.nextBodyPart(limit: limit + Self.formBytes) else { return false }
            reader.add(part)
            return true
        } catch { throw error.status == 413 ? Self.tooLarge(limit) : APIError(error) }
    }

    /// Writes a piece of a file. While the disk is full its sender waits, up to a limit.
    func write(_ piece: [UInt8], to file: KeptFile, _ desk: BatchDesk, _ call: HTTPCall) async throws(APIError) {
        let loop = call.exchange.worker.loop
        let alarm = Alarm(loop: loop)
        let limit = loop.now &+ Self.roomNanoseconds
        for seconds in 0... {
            do throws(StorageError) { return try await desk.files.append(file.id, of: file.owner, piece) } catch {
                guard error.mayPass, loop.now < limit, !call.exchange.clientIsGone else { throw APIError(error) }
                if seconds % 60 == 0 { control.log(.warning, "an upload waits: \(error.message)") }
                await alarm.sleep(nanoseconds: 1_000_000_000)
            }
        }
    }
}

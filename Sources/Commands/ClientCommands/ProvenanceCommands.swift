import APITypes
import Base
import CommandLine
import Configuration
import Gossip
import OperatingSystem
import Trust

/// `meshnode provenance`: prints the signed record of the caller's own request.
package enum ProvenanceCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let id = invocation.positional(CommandSpecification.requestID) ?? ""
        let body = try NodeClient(invocation).get("/v1/provenance/\(percentEncoded(id))")
        Output.writeLine(body)
    }
}

/// `meshnode verify`: checks offline that a request's record is as its node signed it, and that the node belonged to the federation.
package enum VerifyCommand {
    private struct Result: Encodable {
        struct ProvenRecord: Encodable {
            var requestId: String
            var at: String
            var model: String
            var variant: String
            var site: String
            var signer: String
            var signedAt: String
        }
        var ok: Bool
        var reason: String?
        var proven: [ProvenRecord]?
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let file = invocation.positional(CommandSpecification.recordFile) ?? ""
        let roots = try roots(invocation)
        let records: [VerifiedRecord]
        do throws(RecordFault) {
            records = try VerifiedRecord.check(try read(file), roots: roots, now: wallSeconds())
            if let request = invocation.text(.requestBody) { try check(records, against: try read(request), request) }
        } catch {
            switch error {
            case .noRecord(let problem):
                throw CommandFailure(exitCode: 2, message: "verify: \(Quoting.cut(file)): \(problem)")
            case .wrong(let problem):
                if invocation.flag(.json) { Output.write(try encode(Result(ok: false, reason: problem))) }
                throw CommandFailure(exitCode: 1, message: "\(Quoting.cut(file)) proves nothing: \(problem)")
            }
        }
        if invocation.flag(.json) { return Output.write(try encode(Result(ok: true, proven: records.map(provenRecord)))) }
        for record in records { Output.write(line(record) + "\n") }
    }

    /// Describes a valid record in one line. The signature covers only the site's claim about the model, so the line calls it that.
    static func line(_ record: VerifiedRecord) -> String {
        let place =
            record.endpointSite.map { "at the endpoint of site \(Quoting.cut($0))" } ?? "at site \(record.signer.site)"
        return "proven: \(Quoting.cut(record.model)) (\(Quoting.cut(record.variant))) is the model claimed by the node that "
            + "answered the request \(Quoting.cut(record.requestID)) of \(record.at) \(place); signed by "
            + "\(record.signer.site)/\(record.signer.node) of the federation \(record.signer.federation) at \(record.signedAt)"
    }

    private static func provenRecord(_ record: VerifiedRecord) -> Result.ProvenRecord {
        Result.ProvenRecord(
            requestId: record.requestID, at: record.at, model: record.model, variant: record.variant,
            site: record.endpointSite ?? record.signer.site, signer: record.signer.uri, signedAt: record.signedAt)
    }

    /// Loads the trusted roots. They must come from the user: a root named by the record itself would prove nothing.
    private static func roots(_ invocation: Invocation) throws(CommandFailure) -> [Certificate] {
        guard let path = invocation.text(.rootFile) ?? Environment.value("MESHNODE_CA") else {
            throw CommandFailure(
                exitCode: 2,
                message: "verify: --ca is missing: the federation's root, in PEM, as the federation publishes it")
        }
        do throws(TrustError) {
            return try Certificate.load(pemFile: path)
        } catch { throw CommandFailure(exitCode: 2, message: "verify: \(error.message)") }
    }

    private static func read(_ file: String) throws(RecordFault) -> [UInt8] {
        do throws(TrustError) {
            guard file == "-" else { return Array(try PublicFile.readText(file, maximumBytes: maxFileBytes).utf8) }
            let bytes = StandardInput.read(atMost: SignedRecord.fileBytes)
            return Array(try TextDecoder.text(of: bytes, from: "standard input").utf8)
        } catch { throw .noRecord(error.message) }
    }

    /// Maximum size of an input file, in bytes. A request body may be larger than any record.
    private static let maxFileBytes = 64 << 20

    private static func check(_ records: [VerifiedRecord], against body: [UInt8], _ file: String) throws(RecordFault) {
        guard let parameters = body.withUnsafeBytes({ RequestParameters(body: $0) }) else {
            throw .noRecord("\(Quoting.cut(file)) is not a JSON request body")
        }
        guard records.contains(where: { $0.parameters == parameters.sha256 }) else {
            throw .wrong("the request had other parameters than \(Quoting.cut(file))")
        }
    }
}

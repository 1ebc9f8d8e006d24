import Base

/// `meshnode provenance`: the signed record of one's own request, to be kept.
enum ProvenanceCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let id = invocation.positional(CommandSpecification.requestID) ?? ""
        let body = try NodeClient(invocation).get("/v1/provenance/\(percentEncoded(id))")
        Output.write(String(decoding: body, as: UTF8.self) + "\n")
    }
}

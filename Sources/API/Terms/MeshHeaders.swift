import APITypes
import Transport

/// Refuses a header that its sender may take for a restriction, and that the node would ignore.
enum MeshHeaders {
    private static let names = ["Mesh-Data-Class", "Mesh-Deadline", "Mesh-Require", "Mesh-Resume", "Mesh-Site"]

    /// - Parameter forwarded: the headers that the operator has named. They mean something to a server or a proxy.
    @inline(never)
    static func check(_ client: RequestBytes, forwarded: HeaderForwarding) throws(APIError) {
        let bytes = client.bytes
        for field in client.head.fields {
            let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
            switch field.name {
            case .meshDataClass, .meshRequire, .meshResume: continue
            case .meshSite, .meshDeadline:
                guard let first = client.head.first(field.name), !bytes[first].elementsEqual(bytes[field.valueRange])
                else { continue }
                let text = String(decoding: name, as: UTF8.self)
                throw APIError(
                    400, code: "invalid_header", parameter: text,
                    "\(text) appears twice, with different values: send it once")
            default:
                guard HTTPFieldName.hasMeshPrefix(name), !forwarded.lists(name) else { continue }
                throw unknown(String(decoding: name.prefix(100), as: UTF8.self))
            }
        }
    }

    private static func unknown(_ name: String) -> APIError {
        let withoutX = name.lowercased().hasPrefix("x") ? String(name.dropFirst(2)) : name
        let advice =
            nearest(withoutX, among: names).map { "did you mean \($0)?" }
            ?? "omit it, or use one of \(names.joined(separator: ", "))"
        return APIError(400, code: "invalid_header", parameter: name, "the request header \(name) is unknown; \(advice)")
    }
}

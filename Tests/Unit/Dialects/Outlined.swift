import Base
import Testing
import Transport

/// Translates a request from its outline, as a node does.
func translated(_ request: String, by translate: (WireValue) throws -> WireValue) throws -> WireValue {
    try Array(request.utf8).withUnsafeBytes { bytes in
        try #require(JSONOutline(object: bytes)).withRoot(of: bytes) { try translate($0.value).detached }
    }
}

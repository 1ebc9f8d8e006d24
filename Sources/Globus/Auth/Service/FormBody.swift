import Base

/// `application/x-www-form-urlencoded` as Python's `urlencode` writes it, which is what Globus' SDK sends.
enum FormBody {
    static func encode(_ pairs: [(String, String)]) -> String {
        pairs.map { "\(escape($0.0))=\(escape($0.1))" }.joined(separator: "&")
    }

    static func escape(_ text: String) -> String { percentEncoded(text).replacing("%20", with: "+") }
}

import COpenSSL

/// An OpenSSL memory BIO, freed on deinit. Its memory is wiped when freed, because keys pass through it.
struct MemoryBIO: ~Copyable {
    let pointer: OpaquePointer

    init() throws(TrustError) { try self.init([]) }

    /// Creates a BIO that contains `bytes`.
    init(_ bytes: [UInt8]) throws(TrustError) {
        ERR_clear_error()
        guard bytes.count <= Int(Int32.max), let created = BIO_new(BIO_s_secmem()) else {
            throw .library("make a memory buffer")
        }
        guard bytes.isEmpty || BIO_write(created, bytes, Int32(bytes.count)) == bytes.count else {
            BIO_free_all(created)
            throw .library("fill a memory buffer")
        }
        pointer = created
    }

    deinit { BIO_free_all(pointer) }

    /// The bytes written and not yet read.
    var bytes: [UInt8] {
        var start: UnsafeMutablePointer<CChar>?
        let count = mesh_BIO_get_mem_data(pointer, &start)
        guard count > 0, let start else { return [] }
        return Array(UnsafeRawBufferPointer(start: start, count: count))
    }
}

/// Overwrites secret bytes in a way that the compiler cannot optimize away.
func wipe(_ bytes: inout [UInt8]) {
    bytes.withUnsafeMutableBytes { OPENSSL_cleanse($0.baseAddress, $0.count) }
}

/// A PEM passphrase callback that supplies none, so that OpenSSL does not prompt on the terminal.
let noPassphrase: @convention(c) (UnsafeMutablePointer<CChar>?, Int32, Int32, UnsafeMutableRawPointer?) -> Int32 = {
    _, _, _, _ in -1
}

/// Runs one of OpenSSL's `i2d` encoders and copies its output; nil if it fails.
func encodeDER(_ encode: (inout UnsafeMutablePointer<UInt8>?) -> Int32) -> [UInt8]? {
    var encoded: UnsafeMutablePointer<UInt8>?
    let count = encode(&encoded)
    defer { mesh_OPENSSL_free(encoded) }
    guard count > 0, let encoded else { return nil }
    return Array(UnsafeBufferPointer(start: encoded, count: Int(count)))
}

/// Runs one of OpenSSL's `d2i` decoders. Returns the object, which the caller must free, and the number of bytes consumed.
func decodeDER(_ der: [UInt8], _ decode: (inout UnsafePointer<UInt8>?, Int) -> OpaquePointer?) -> (OpaquePointer?, Int) {
    der.withUnsafeBufferPointer { buffer in
        var position = buffer.baseAddress
        let object = decode(&position, buffer.count)
        guard let start = buffer.baseAddress, let position else { return (object, 0) }
        return (object, position - start)
    }
}

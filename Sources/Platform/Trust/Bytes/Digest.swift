import Base
import COpenSSL
import Glibc

/// SHA-256 (FIPS 180-4) by OpenSSL's provider, and hexadecimal text.
public enum Digest {
    /// Computes a digest without allocating after a thread's first call, except for the 112 bytes of state that OpenSSL 3.0 allocates each time
    /// (measured: 0.12 µs for a token, including its lookup).
    public static func sha256(_ bytes: UnsafeRawBufferPointer) -> SHA256Digest {
        var words: (UInt64, UInt64, UInt64, UInt64) = (0, 0, 0, 0)
        withUnsafeMutableBytes(of: &words) { sha256(bytes, into: $0) }
        return SHA256Digest(words: (words.0.bigEndian, words.1.bigEndian, words.2.bigEndian, words.3.bigEndian))
    }

    /// Writes the 32 bytes of the digest to the beginning of `output`, which has room for them.
    public static func sha256(_ bytes: UnsafeRawBufferPointer, into output: UnsafeMutableRawBufferPointer) {
        precondition(output.count >= byteCount, "no room for a digest")
        let context = ThreadContext.currentContext()
        var count: UInt32 = 0
        // These only fail if OpenSSL is broken, and crashing is safer than a wrong digest.
        precondition(
            EVP_DigestInit_ex2(context, ThreadContext.algorithm, nil) == 1
                && EVP_DigestUpdate(context, bytes.baseAddress, bytes.count) == 1
                && EVP_DigestFinal_ex(context, output.bindMemory(to: UInt8.self).baseAddress, &count) == 1
                && count == byteCount,
            "OpenSSL cannot compute SHA-256")
    }

    /// The 32 bytes of the digest.
    public static func sha256(_ bytes: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: byteCount) { buffer, filled in
            bytes.withUnsafeBytes { sha256($0, into: UnsafeMutableRawBufferPointer(buffer)) }
            filled = byteCount
        }
    }

    /// Lowercase hex, two digits per byte.
    public static func hex(_ bytes: [UInt8]) -> String {
        let digits = Array("0123456789abcdef".utf8)
        return String(unsafeUninitializedCapacity: bytes.count * 2) { buffer in
            for (index, byte) in bytes.enumerated() {
                buffer[index * 2] = digits[Int(byte >> 4)]
                buffer[index * 2 + 1] = digits[Int(byte & 15)]
            }
            return bytes.count * 2
        }
    }

    static let byteCount = 32

    /// One digest context per thread, because OpenSSL's one-shot calls allocate one each time.
    private enum ThreadContext {
        // Written once, and the library's algorithm objects are immutable and reference counted.
        nonisolated(unsafe) static let algorithm: OpaquePointer = {
            guard let found = EVP_MD_fetch(nil, "SHA256", nil) else { preconditionFailure("OpenSSL offers no SHA-256") }
            return found
        }()

        static let key: pthread_key_t = {
            var key = pthread_key_t()
            let result = pthread_key_create(&key) { EVP_MD_CTX_free(OpaquePointer($0)) }
            precondition(result == 0, "no key left for thread-specific data")
            return key
        }()

        static func currentContext() -> OpaquePointer {
            if let existing = pthread_getspecific(key) { return OpaquePointer(existing) }
            guard let created = EVP_MD_CTX_new() else { preconditionFailure("no memory for a digest") }
            pthread_setspecific(key, UnsafeRawPointer(created))
            return created
        }
    }
}

/// A SHA-256 digest (FIPS 180-4) stored inline, for use as a token lookup key.
///
/// `==` runs in constant time.
public struct SHA256Digest: Hashable, Sendable, CustomStringConvertible {
    /// The digest's bytes, most significant first in each word.
    let words: (UInt64, UInt64, UInt64, UInt64)

    init(words: (UInt64, UInt64, UInt64, UInt64)) { self.words = words }

    /// - Parameter hex: 64 hexadecimal digits in either case; anything else gives nil.
    public init?(hex: String) {
        var words: [UInt64] = [0, 0, 0, 0]
        var count = 0
        for byte in hex.utf8 {
            guard count < 64, let digit = hexadecimalValue(byte) else { return nil }
            words[count / 16] = words[count / 16] << 4 | UInt64(digit)
            count += 1
        }
        guard count == 64 else { return nil }
        self.words = (words[0], words[1], words[2], words[3])
    }

    /// 64 lower-case hexadecimal digits.
    public var hex: String { Digest.hex(bytes) }

    /// The digest's 32 bytes.
    public var bytes: [UInt8] {
        let words = (words.0.bigEndian, words.1.bigEndian, words.2.bigEndian, words.3.bigEndian)
        return withUnsafeBytes(of: words) { Array($0) }
    }

    public var description: String { hex }

    public static func == (a: SHA256Digest, b: SHA256Digest) -> Bool {
        (a.words.0 ^ b.words.0) | (a.words.1 ^ b.words.1) | (a.words.2 ^ b.words.2) | (a.words.3 ^ b.words.3) == 0
    }

    public func hash(into hasher: inout Hasher) {
        // A digest is uniformly distributed, so half of it is enough for hashing.
        hasher.combine(words.0)
        hasher.combine(words.1)
    }
}

private func hexadecimalValue(_ byte: UInt8) -> UInt8? {
    switch byte {
    case UInt8(ascii: "0")...UInt8(ascii: "9"): byte - UInt8(ascii: "0")
    case UInt8(ascii: "a")...UInt8(ascii: "f"): byte - UInt8(ascii: "a") + 10
    case UInt8(ascii: "A")...UInt8(ascii: "F"): byte - UInt8(ascii: "A") + 10
    default: nil
    }
}

extension Digest {
    /// The 32-byte HMAC-SHA-256 (RFC 2104). Compare it with `constantTimeEqual`.
    public static func hmac(_ bytes: [UInt8], key: [UInt8]) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: byteCount) { buffer, filled in
            // This only fails if OpenSSL is broken, and crashing is safer than a wrong MAC.
            let result = EVP_Q_mac(
                nil, "HMAC", nil, "SHA256", nil, key, key.count, bytes, bytes.count, buffer.baseAddress, byteCount, &filled)
            precondition(result != nil && filled == byteCount, "OpenSSL cannot compute HMAC-SHA-256")
        }
    }
}

/// Remembers the digest of the last secret, which it compares in constant time and erases when it is done with it.
public final class DigestMemo {
    /// Longer secrets are not remembered.
    static let capacity = 128

    private let secret = UnsafeMutableRawPointer.allocate(byteCount: capacity, alignment: 8)
    private var last: (count: Int, digest: SHA256Digest)?

    public init() {}

    deinit {
        OPENSSL_cleanse(secret, Self.capacity)
        secret.deallocate()
    }

    public func digest(of bytes: UnsafeRawBufferPointer) -> SHA256Digest {
        guard let start = bytes.baseAddress, bytes.count <= Self.capacity else { return Digest.sha256(bytes) }
        if let last, last.count == bytes.count, CRYPTO_memcmp(secret, start, bytes.count) == 0 { return last.digest }
        let digest = Digest.sha256(bytes)
        secret.copyMemory(from: start, byteCount: bytes.count)
        last = (bytes.count, digest)
        return digest
    }
}

/// Compares secrets in a time that depends only on their lengths.
public func constantTimeEqual(_ a: [UInt8], _ b: [UInt8]) -> Bool {
    guard a.count == b.count else { return false }
    guard !a.isEmpty else { return true }
    return a.withUnsafeBytes { left in
        b.withUnsafeBytes { right in CRYPTO_memcmp(left.baseAddress, right.baseAddress, left.count) == 0 }
    }
}

/// Unpredictable bytes from OpenSSL's generator, for tokens, serial numbers and names of temporary files.
public enum Random {
    /// `count` random bytes, 1 MiB at most.
    public static func bytes(_ count: Int) -> [UInt8] {
        precondition((0...1_048_576).contains(count), "at most 1 MiB of random bytes can be requested")
        guard count > 0 else { return [] }
        return [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            ERR_clear_error()
            // Nothing is secure without randomness, so there is no way to continue.
            precondition(RAND_bytes(buffer.baseAddress, Int32(count)) == 1, "OpenSSL cannot generate random bytes")
            filled = count
        }
    }

    /// A bearer token that cannot be guessed: 32 random bytes in base64url, 43 characters.
    public static func token() -> String { Base64.encodeURL(bytes(32)) }
}

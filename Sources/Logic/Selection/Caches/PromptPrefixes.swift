/// The beginnings of one prompt, as a chain of hashes. Two prompts share a hash only if they have the same owner and are equal up to there.
public final class PromptPrefixes: Sendable {
    struct Prefix {
        let hash: UInt64
        /// The text up to here, in bytes. An embedded file counts for little.
        let size: Int
    }

    /// The index whose secret the hashes were made with.
    let index: PrefixIndex
    /// Shortest first.
    let prefixes: [Prefix]
    /// The estimated length of the whole prompt.
    let tokens: Double
    /// The hash of the owner and of `prompt_cache_key`, if the request has one.
    let key: UInt64?
    /// If the prompt continues a conversation: how many prefixes reach to the end of its first question.
    let openingCount: Int?
    private let size: Int

    /// - Parameter tokens: the prompt's estimated length, without linked files.
    public init(_ builder: consuming Builder, tokens: Int) {
        index = builder.index
        prefixes = builder.prefixes
        key = builder.key
        openingCount = builder.openingCount
        size = builder.size
        self.tokens = Double(tokens + builder.linkedFiles * Builder.linkedFileTokens)
    }

    /// The estimated length of the first `count` prefixes.
    func tokens(inFirst count: Int) -> Double { count == 0 ? 0 : tokens * Double(prefixes[count - 1].size) / Double(size) }

    /// The same in all turns of a conversation. Nil for a prompt without text.
    var openingHash: UInt64? { key ?? prefixes.prefix(openingCount ?? .max).last?.hash }
}

extension PromptPrefixes {
    /// Hashes the parts of a prompt, in the order in which a model reads them.
    public struct Builder {
        /// Text beyond this many bytes, about a million tokens, counts as uncached. Hashing it would hold up the event loop.
        static let maxBytes = 4 << 20
        private static let minBlockBytes = 1024
        /// A block is at least this fraction of the text before it, so that no prompt has more than some hundred prefixes.
        private static let growthDivisor = 32
        /// An embedded file has about this many times fewer tokens than a text of its size.
        private static let fileDivisor = 256
        private static let usualPrefixCount = 100
        /// A file that a prompt names by its address counts as much as an embedded one.
        fileprivate static let linkedFileTokens = 1024
        private static let bytesPerToken = 4

        fileprivate let index: PrefixIndex
        fileprivate var prefixes: [Prefix] = []
        fileprivate var key: UInt64?
        fileprivate var openingCount: Int?
        fileprivate var size = 0
        fileprivate var linkedFiles = 0
        private let hasFiles: Bool
        private var state: UInt64
        private var hashedBytes = 0

        /// - Parameter hasFiles: whether the prompt may have pictures or sound in base64.
        public init(for index: PrefixIndex, hasFiles: Bool = false) {
            self.index = index
            self.hasFiles = hasFiles
            state = index.secret
            prefixes.reserveCapacity(Self.usualPrefixCount)
        }

        /// Keeps this prompt apart from those with another value: another model, owner or salt. Call it before anything else.
        public mutating func separate(by value: UnsafeRawBufferPointer) { state = hash(value) }

        public mutating func separate(by value: String) {
            var value = value
            value.withUTF8 { separate(by: UnsafeRawBufferPointer($0)) }
        }

        /// Sets the request's `prompt_cache_key`. Call it before `append`.
        public mutating func setKey(_ value: UnsafeRawBufferPointer) { key = ~hash(value) }

        /// Notes that the text so far opens a conversation, and that more turns follow.
        public mutating func endOpening() { openingCount = prefixes.count }

        /// Adds a part of the prompt. A prefix ends where the part does.
        public mutating func append(_ text: UnsafeRawBufferPointer) {
            var start = 0
            while start < text.count, hashedBytes < Self.maxBytes {
                let end = min(start + max(Self.minBlockBytes, hashedBytes / Self.growthDivisor), text.count)
                let block = UnsafeRawBufferPointer(rebasing: text[start..<end])
                state = hash(block)
                hashedBytes += block.count
                size += weight(of: block)
                prefixes.append(Prefix(hash: state, size: size))
                start = end
            }
            size += weight(of: UnsafeRawBufferPointer(rebasing: text[start...]))
        }

        /// Adds a file whose address has ended the last part.
        public mutating func appendLinkedFile() {
            linkedFiles += 1
            size += Self.linkedFileTokens * Self.bytesPerToken
            if let last = prefixes.popLast() { prefixes.append(Prefix(hash: last.hash, size: size)) }
        }

        /// Unlike text, base64 has no spaces.
        private func weight(of block: UnsafeRawBufferPointer) -> Int {
            let isFile = hasFiles && block.count >= Self.fileDivisor && !block.prefix(Self.fileDivisor).contains(0x20)
            return isFile ? block.count / Self.fileDivisor : block.count
        }

        /// Takes in sixteen bytes with one multiplication. Both factors depend on the secret, so that nobody can choose a text that makes one
        /// zero, which would erase the owner from the chain.
        private func hash(_ bytes: UnsafeRawBufferPointer) -> UInt64 {
            var product = (high: AffinityKey.mix(state &+ UInt64(bytes.count)), low: index.secret)
            func absorb(_ address: UnsafeRawPointer) {
                let first = address.loadUnaligned(as: UInt64.self) ^ product.high
                let second = (address + 8).loadUnaligned(as: UInt64.self) ^ product.low
                product = first.multipliedFullWidth(by: second)
            }
            guard var address = bytes.baseAddress else { return product.high }
            for _ in 0..<bytes.count / 64 {
                absorb(address)
                absorb(address + 16)
                absorb(address + 32)
                absorb(address + 48)
                address += 64
            }
            for _ in 0..<bytes.count % 64 / 16 {
                absorb(address)
                address += 16
            }
            var rest: UInt128 = 0
            withUnsafeMutablePointer(to: &rest) {
                UnsafeMutableRawPointer($0).copyMemory(from: address, byteCount: bytes.count % 16)
                absorb($0)
            }
            return product.high ^ product.low
        }
    }
}

extension WireValue {
    /// An object with these members, in this order.
    public static func members(_ members: KeyValuePairs<String, WireValue>) -> WireValue {
        .dictionary(members.map { WirePair($0.key, $0.value) })
    }

    /// An object with a member set: in its place where it is there already, else at the end. Anything else stays as it is.
    public func with(_ name: String, _ value: WireValue) -> WireValue {
        guard case .dictionary(var pairs) = self else { return self }
        if let index = pairs.firstIndex(where: { $0.key == .string(name) }) {
            pairs[index].value = value
        } else {
            pairs.append(WirePair(name, value))
        }
        return .dictionary(pairs)
    }

    /// An object without some of its members.
    public func without(_ names: Set<String>) -> WireValue {
        guard case .dictionary(let pairs) = self else { return self }
        return .dictionary(pairs.filter { !names.contains($0.key.text ?? "") })
    }

    /// As JSON without spaces, all that is no ASCII as UTF-8.
    public var json: [UInt8] { Array(WireJSON.write(self, style: .compact, ascii: false).utf8) }
}

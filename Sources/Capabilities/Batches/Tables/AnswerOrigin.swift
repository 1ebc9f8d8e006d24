import Base

/// Who gave a row's answer, and when. Releases before 0.4.0 recorded neither the variant nor the time.
struct AnswerOrigin: Codable, Sendable, Hashable {
    var site: String?
    /// As in the header `X-Mesh-Variant`.
    var variant: String?
    /// The model that the response names. It may be the successor of the one that was asked.
    var reportedModel: String?
    /// The defaults of a model group that the node has added, as a JSON object. Releases before 0.5.0 did not record them.
    var defaults: String?
    /// Seconds since 1970.
    var time: UInt32?
    /// For an answer that a retry has kept: its index in `BatchTable.earlierSettings`, if those are known.
    var settingsIndex: Int?
    /// True if a simulated model gave the answer, and otherwise nil.
    var isSimulated: Bool?
}

extension AnswerOrigin {
    private static let maxNameScalars = 300

    /// - Parameter result: a line of a batch's results.
    init(result: WireValue?) {
        func name(_ value: WireValue?) -> String? {
            guard let text = value?.text, !text.isEmpty else { return nil }
            return String(String.UnicodeScalarView(text.unicodeScalars.prefix(Self.maxNameScalars).filter { $0 >= " " }))
        }
        let response = result?["response"]
        self.init(
            site: name(result?["mesh"]?["site"]), variant: name(response?["mesh"]?["variant"]),
            reportedModel: name(response?["body"]?["model"]),
            defaults: (response?["mesh"]?["defaults"]).map { String(decoding: $0.json, as: UTF8.self) },
            time: (response?["mesh"]?["answered_at"]?.integer).flatMap { UInt32(exactly: $0) })
        if response?["body"]?["system_fingerprint"]?.text == SimulatedAnswer.fingerprint { isSimulated = true }
    }
}

/// The part of a task that a retry may change.
struct RunSettings: Codable, Sendable, Hashable {
    var model: String
    /// A JSON object.
    var parameters: String

    var fields: [WirePair] { (try? WireJSON.parse(parameters))?.pairs ?? [] }
}

extension BatchTable {
    /// They stand in the manifest, whose size is limited.
    private static let maxEarlierSettingsBytes = 64 << 10

    var settings: RunSettings { RunSettings(model: task.model, parameters: task.parameters) }

    /// Adds the present settings to the earlier ones. Returns their index, or nil if there is no room.
    mutating func keepSettings() -> Int? {
        if let index = earlierSettings?.firstIndex(of: settings) { return index }
        let all = (earlierSettings ?? []) + [settings]
        let bytes = all.reduce(0) { $0 + $1.model.utf8.count + $1.parameters.utf8.count }
        guard bytes <= Self.maxEarlierSettingsBytes else { return nil }
        earlierSettings = all
        return all.count - 1
    }

    /// The settings with which a row was asked; nil if they were not recorded.
    func settings(of row: TableRow) -> RunSettings? {
        guard row.line == nil else { return settings }
        guard let index = row.origin?.settingsIndex, let earlierSettings, earlierSettings.indices.contains(index) else {
            return nil
        }
        return earlierSettings[index]
    }
}

extension TableRow {
    /// The row as a retry takes it: only a good answer stays.
    ///
    /// - Parameter settingsIndex: what `keepSettings` returned.
    func forRetry(settingsIndex: Int?) -> TableRow {
        guard let answer, answer.error == nil else { return TableRow(cells: cells) }
        var kept = TableRow(cells: cells, answer: answer, origin: origin ?? AnswerOrigin())
        if line != nil { kept.origin?.settingsIndex = settingsIndex }
        return kept
    }
}

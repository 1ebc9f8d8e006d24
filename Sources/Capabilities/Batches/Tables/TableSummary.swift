import API
import APITypes
import Base
import OperatingSystem

/// What a table's batch asked, and what its rows got. It is made on demand, so there is no copy to purge or to expire.
struct TableSummary {
    /// The answers that have the same origin and settings.
    struct Source {
        let origin: AnswerOrigin
        let settings: RunSettings?
        var rows = 0
        /// Seconds since 1970.
        var firstTime: UInt32?
        var lastTime: UInt32?
    }

    /// A server may name another model in each response. Further sources count as one that is unknown.
    private static let maxSources = 100

    let table: BatchTable
    /// Rows are counted only after the end, so that asking about a running batch stays cheap.
    let hasEnded: Bool
    private(set) var census: RowCensus
    private(set) var sources: [Source] = []
    /// The answered rows, by the defaults that the node added to them; nil where those were not recorded.
    private(set) var addedDefaults: [String?: Int] = [:]
    private(set) var simulatedAnswers = 0
    private var groupSizes: [RowGroup: Int] = [:]

    /// - Parameter batch: the batch's object.
    init(_ table: BatchTable, of batch: WireValue) {
        self.table = table
        hasEnded = BatchStatus(rawValue: batch["status"]?.text ?? "")?.isFinal ?? false
        census = RowCensus(table)
    }

    func count(_ outcome: RowGroup.Outcome) -> Int { groupSizes[.outcome(outcome)] ?? 0 }

    /// The rows that were sent, also by the batches whose answers a retry has kept.
    var sent: Int { count(.answered) + count(.failed) }

    /// For each value of an answer, the rows with each of the task's choices. Empty without choices.
    var counts: [[Int]] {
        guard hasEnded, !table.task.choices.isEmpty else { return [] }
        return table.task.valueNames.indices.map { column in
            table.task.choices.indices.map { groupSizes[.choice(column: column, choice: $0)] ?? 0 }
        }
    }

    mutating func add(_ row: TableRow) {
        guard hasEnded else { return }
        census.add(row.cells)
        let groups = RowGroup.groups(of: row, census, choices: table.task.choices)
        for group in groups { groupSizes[group, default: 0] += 1 }
        guard groups.contains(.outcome(.answered)) else { return }
        if row.origin?.isSimulated == true { simulatedAnswers += 1 }
        let defaults = row.origin?.defaults
        let hasRoom = addedDefaults[defaults] != nil || addedDefaults.count < Self.maxSources
        addedDefaults[hasRoom ? defaults : nil, default: 0] += 1
        let index = indexOfSource(of: row)
        sources[index].rows += 1
        guard let time = row.origin?.time else { return }
        sources[index].firstTime = min(time, sources[index].firstTime ?? time)
        sources[index].lastTime = max(time, sources[index].lastTime ?? time)
    }

    private mutating func indexOfSource(of row: TableRow) -> Int {
        let origin = AnswerOrigin(
            site: row.origin?.site, variant: row.origin?.variant, reportedModel: row.origin?.reportedModel)
        let settings = table.settings(of: row)
        if let index = sources.firstIndex(where: { $0.origin == origin && $0.settings == settings }) { return index }
        if sources.count < Self.maxSources {
            sources.append(Source(origin: origin, settings: settings))
        } else if sources.count == Self.maxSources {
            sources.append(Source(origin: AnswerOrigin(), settings: nil))
        }
        return sources.count - 1
    }

    /// - Parameter batch: the batch's object.
    func json(of batch: WireValue) -> String {
        JSONWriter.object { root in
            Self.write(table.settings, to: &root)
            root.field("prompt", table.task.prompt)
            root.field("system", table.task.system)
            root.field("choices", table.task.choices)
            root.field("columns", table.task.columns)
            for outcome in RowGroup.Outcome.allCases { root.field(outcome.rawValue, hasEnded ? count(outcome) : nil) }
            root.field("unanswered", hasEnded ? count(.failed) + count(.unfinished) : nil)
            if hasEnded { census.writeEmptyCells(to: &root) }
            if let filter = table.filter {
                root.object("where") {
                    $0.field("column", filter.column)
                    $0.field("values", filter.values)
                }
            }
            root.objects("counts", Array(zip(table.newHeader, counts))) { item, column in
                item.field("column", column.0)
                item.array("rows") { for count in column.1 { $0.value(count) } }
            }
            root.objects("sources", sources) { item, source in
                Self.write(source.settings, to: &item)
                item.field("site", source.origin.site)
                item.field("variant", source.origin.variant)
                item.field("reported_model", source.origin.reportedModel)
                item.field("rows", source.rows)
                item.field("first_at", source.firstTime.map { Int($0) })
                item.field("last_at", source.lastTime.map { Int($0) })
            }
            root.field("methods", MethodsText(summary: self, batch: batch, headings: table.newHeader).text)
        }
    }

    private static func write(_ settings: RunSettings?, to writer: inout JSONWriter) {
        let parameters = settings.map { WireValue.dictionary($0.fields) } ?? WireValue.null
        writer.field("model", settings?.model)
        writer.key("parameters")
        writer.value(json: String(decoding: parameters.json, as: UTF8.self))
    }

    private static let sourceSchema: Schema = [
        "model": .maybe(.text), "parameters": .maybe(.object([])), "site": .maybe(.text), "variant": .maybe(.text),
        "reported_model": .maybe(.text), "rows": .integer, "first_at": .maybe(.integer), "last_at": .maybe(.integer),
    ]

    static let schema: Schema = [
        "model": .text, "parameters": .object([]), "prompt": .maybe(.text), "system": .maybe(.text), "choices": [.text],
        "columns": [.text], "answered": .maybe(.integer), "unanswered": .maybe(.integer), "not_asked": .maybe(.integer),
        "failed": .maybe(.integer), "unfinished": .maybe(.integer), "excluded": .maybe(.integer),
        "empty_cells": .optional(RowCensus.emptyCellsSchema), "where": .optional(.rowFilter),
        "counts": [["column": .text, "rows": [.integer]]], "sources": [sourceSchema], "methods": .text,
    ]
}

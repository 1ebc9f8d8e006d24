import APITypes
import Base
import Gossip
import LocalModels
import Routing
import Storage

/// A usage record on its way into the database: the numbers of an `AccountRow`, and a reference to the rest, which many records share.
struct AccountEntry {
    /// The fields that do not change from one request to the next.
    final class Labels {
        /// Its ID, time, tokens and durations are not used.
        let row: AccountRow
        /// The institution of a user who was purged. Otherwise it is part of the user's name.
        let formerInstitution: String?
        private(set) lazy var institution = formerInstitution ?? row.institution

        init(_ row: AccountRow, formerInstitution: String? = nil) {
            (self.row, self.formerInstitution) = (row, formerInstitution)
        }
    }

    let id: RequestID
    let labels: Labels
    /// Arrival time, in milliseconds since 1970.
    let at: UInt64
    let tokens: TokenCount
    let firstTokenMilliseconds: Int?
    let milliseconds: Int

    init(_ row: AccountRow, formerInstitution: String? = nil) {
        (id, labels, at) = (RequestID(row.requestID), Labels(row, formerInstitution: formerInstitution), row.at)
        tokens = TokenCount(
            input: row.inputTokens, output: row.outputTokens, cached: row.cachedTokens, isEstimated: row.isEstimated)
        (firstTokenMilliseconds, milliseconds) = (row.firstTokenMilliseconds, row.milliseconds)
    }

    init(_ record: RequestRecord, _ known: inout LabelMemo<Labels>) {
        (id, at, tokens) = (record.id, record.at, record.tokens)
        labels = known.value(for: record.labels) { Labels(AccountRow($0)) }
        (firstTokenMilliseconds, milliseconds) = (record.firstTokenMilliseconds, record.milliseconds)
    }
}

extension AccountRow {
    /// Whether two nodes have a record of the request, which they reconcile.
    var isShared: Bool {
        guard let server else { return false }
        return !server.isEmpty && server != entry && !isDirect
    }

    var crossesLink: Bool { entry.utf8.contains(UInt8(ascii: ":")) || server?.utf8.contains(UInt8(ascii: ":")) == true }

    /// The row as others may see it.
    var withoutKey: AccountRow {
        var row = self
        row.key = nil
        return row
    }

    fileprivate init(_ labels: borrowing RequestLabels) {
        self.init(
            requestID: "", entry: labels.entry.description, server: labels.server?.description, at: 0, user: labels.user,
            subject: labels.subject, key: labels.key, project: labels.project, model: labels.model, variant: labels.variant,
            route: labels.route.name, outcome: labels.outcome.rawValue, status: labels.status)
        isDirect = labels.isDirect
        isContinuation = labels.isContinuation
        if labels.wasContinued {
            requests = 0
        } else if labels.hasFailed, !labels.isClientError {
            failures = 1
        }
    }
}

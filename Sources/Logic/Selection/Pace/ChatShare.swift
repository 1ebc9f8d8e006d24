/// Divides a server's time between interactive requests and batch rows.
///
/// While a server reads a prompt, it writes no answer. If it reads for half of its time, each token takes twice as long. So beside chat, rows
/// get only what chat leaves of about that half.
struct ChatShare {
    /// The share of its time for which a server with chat may read prompts.
    static let maxReadingShare = 0.55
    /// Each running answer also slows the others.
    private static let maxRowsBesideChat = 32
    /// Rows may be this far ahead of their share, so that short ones need not be sent one by one.
    private static let advanceSeconds = 0.02
    /// How long a server stays a chat server after its last interactive request.
    private static let lingerSeconds = 3.0
    /// The time over which `chatReadingShare` is averaged.
    private static let averagingSeconds = 10.0

    /// The share of the time that rows get however much chat there is.
    let minRowShare: Double
    private(set) var chats = 0
    private(set) var rows = 0
    /// The share of its recent time for which the server has read interactive prompts.
    private(set) var chatReadingShare = 0.0
    private var secondsSinceChat = Double.infinity
    /// The time that rows have read beyond their share.
    private var rowDebtSeconds = 0.0

    init(minRowShare: Double) { self.minRowShare = minRowShare }

    var hasChat: Bool { chats > 0 || secondsSinceChat < Self.lingerSeconds }

    /// The reading time for which rows may be sent now.
    var rowSeconds: Double {
        guard hasChat else { return .infinity }
        return rows < Self.maxRowsBesideChat ? max(Self.advanceSeconds - rowDebtSeconds, 0) : 0
    }

    mutating func advance(bySeconds seconds: Double) {
        secondsSinceChat += seconds
        chatReadingShare *= Self.averagingSeconds / (Self.averagingSeconds + seconds)
        let rowShare = max(Self.maxReadingShare - chatReadingShare, minRowShare)
        rowDebtSeconds = hasChat ? max(rowDebtSeconds - seconds * rowShare, 0) : 0
    }

    mutating func begin(isRow: Bool, readingSeconds: Double) {
        if isRow {
            rows += 1
            if hasChat { rowDebtSeconds += readingSeconds }
        } else {
            chats += 1
            chatReadingShare += readingSeconds / Self.averagingSeconds
        }
    }

    mutating func end(isRow: Bool) {
        if isRow {
            rows -= 1
        } else {
            chats -= 1
            secondsSinceChat = 0
        }
    }
}

/// The slots of a model that other sites' users must leave to the site's own.
///
/// Beside a fixed share, some slots are kept free while the site's own users are about. Their number grows whenever one of these users has to
/// wait for a guest, and shrinks with each of their requests, so that in the long run few of them wait. Times are in seconds.
package struct OwnerReserve: Sendable {
    /// The share of the slots that guests never hold.
    private let share: Double
    private var ownUseAt: Double?
    /// Free slots beyond the usual number.
    private var extra = 0.0
    /// The longest recent pause between two of the owners' requests.
    private var longestPause = 0.0

    /// The site's users count as about for this long after a request.
    private static let presenceSeconds = 86_400.0
    /// A wait that an owner does not notice.
    private static let harmlessSeconds = 0.25
    /// The share of the owners' requests that may wait for a guest.
    private static let toleratedShare = 0.002
    /// The extra slots are lent out after three times the longest pause, which counts within these bounds.
    private static let pauseSeconds = 5.0...600.0

    package init(share: Double) { self.share = share }

    /// - Parameters:
    ///   - running: all requests that hold a slot.
    ///   - guests: those of them that are guests'.
    package func admitsGuest(slots: Int, running: Int, guests: Int, now: Double) -> Bool {
        guard guests < slots - min(Int((share * Double(slots)).rounded()), slots - 1) else { return false }
        guard let ownUseAt, now - ownUseAt < Self.presenceSeconds else { return running < slots }
        let isAway = now - ownUseAt > 3 * max(longestPause, Self.pauseSeconds.lowerBound)
        let free = (Double(slots).squareRoot() / 2).rounded() + (isAway ? 0 : extra.rounded())
        return running < max(slots - Int(free), 1)
    }

    package mutating func onOwnRequest(now: Double) {
        longestPause = min(
            max(longestPause * (1 - Self.toleratedShare), now - (ownUseAt ?? now)), Self.pauseSeconds.upperBound)
        extra = max(extra - Self.toleratedShare, 0)
        ownUseAt = now
    }

    /// An owner's request has found no free slot.
    ///
    /// - Parameters:
    ///   - position: its place among the owners that wait, from 1.
    ///   - seconds: its expected wait; nil if unknown.
    package mutating func onOwnerBlocked(position: Int, seconds: Double?, slots: Int, guests: Int) {
        guard position <= guests, seconds ?? .infinity > Self.harmlessSeconds else { return }
        extra = min(extra + 1, Double(slots))
    }
}

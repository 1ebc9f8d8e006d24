import Dispatching
import Gossip

/// A scheduled event in a routing study.
struct StudyEvent: Comparable {
    enum Kind {
        case arrival
        /// A request has reached a site.
        case reach(site: Int, queues: Bool)
        /// The site's refusal has reached the entry node, with the site's load at that time.
        case refusal(site: Int, StudyLoad, hasMoved: Bool = false)
        /// The response head has reached the entry node, with the site's load when it was sent.
        case head(site: Int, StudyLoad)
        /// A server ends its current steps, unless that was rescheduled since.
        case step(server: Int, serial: Int)
        /// The end of a response has reached the entry node.
        case end(site: Int)
        /// The entry node detects that a site has failed the request.
        case requestLost(site: Int, isUnreached: Bool)
        /// A site checks its servers, or its dispatcher looks at the time and at their metrics.
        case check(site: Int)
        case tick(site: Int)
        /// One of `StudyInputs.faults` begins.
        case fault(Int)
        case serverStart(server: Int)
        /// A site reports its load.
        case report(site: Int)
        case loadReceived(site: Int, StudyLoad)
        /// An entry node's load probe has reached a site, or its reply has reached the entry node.
        case probe(site: Int, entry: Int)
        case probeAnswer(site: Int, entry: Int, StudyLoad)
        /// A site fails along with its node, or its job ends or starts.
        case death(site: Int)
        case jobEnd(site: Int)
        case jobStart(site: Int)
        /// A site's new status becomes known to all nodes.
        case statusKnown(site: Int, StudySiteStatus)
    }

    var at: Double
    var order: Int
    var kind: Kind
    var request: Int

    static func < (a: StudyEvent, b: StudyEvent) -> Bool { a.at == b.at ? a.order < b.order : a.at < b.at }
    static func == (a: StudyEvent, b: StudyEvent) -> Bool { a.order == b.order }
}

/// A site's reported load.
struct StudyLoad {
    var slots: Int
    var running: Int
    var waiting: Int
    var work: WorkReport?
    var at: Double
}

/// The state of a site's model as known to other sites.
enum StudySiteStatus {
    case running, draining, starting, dead
}

/// What has happened at a site, for those who check rules.
enum StudyNote {
    case queued(site: Int, Dispatcher.Ticket, DispatchRequest)
    case sent(site: Int, Dispatcher.Ticket)
    case left(site: Int, Dispatcher.Ticket)
    /// The site has sent all that it can.
    case dispatched(site: Int)
    /// A server begins to read a prompt.
    case began(request: Int, server: Int)
}

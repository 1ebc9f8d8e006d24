import Base
public import Gossip

/// Makes the JSON that is signed of a request. No user is named in it: it is made to be shown to others.
///
/// Most of it is the same for many requests. That part is made once and stored once; the whole is made when somebody asks for it.
public struct RecordText {
    /// Of this form; what later versions add is passed over by earlier ones.
    static let version = 1
    private static let knownLimit = 16

    private struct Shared: Equatable {
        let variant: ObjectIdentifier
        let parameters: ObjectIdentifier?
        let route: InferenceRoute
        let outcome: RequestRecord.Outcome
        let entry: NodeID
        let endpointSite: String?
        let finish: String?
    }

    private let federation: String
    private let node: NodeID
    /// `run` keeps the objects alive whose identities `facts` has.
    private var known: [(facts: Shared, run: RequestRun, members: String)] = []

    /// - Parameter node: this one.
    public init(federation: String, node: NodeID) {
        self.federation = federation
        self.node = node
    }

    /// All members but the request's id, time and tokens.
    public mutating func sharedMembers(of record: RequestRecord, _ run: RequestRun) -> String {
        let facts = Shared(
            variant: ObjectIdentifier(run.variant), parameters: run.parameters.map { ObjectIdentifier($0) },
            route: record.route, outcome: record.outcomeHere, entry: record.entry, endpointSite: run.endpointSite,
            finish: run.finish)
        for index in known.indices where known[index].facts == facts { return known[index].members }
        var text = TextBuffer(capacity: 1024)
        text.member(#""federation":"#, federation)
        text.member(#","site":"#, node.site)
        text.member(#","node":"#, node.node)
        text.member(#","entry":"#, "\(facts.entry)")
        if let site = facts.endpointSite { text.member(#","endpointSite":"#, site) }
        text.member(#","route":"#, facts.route.path.description)
        text.append(",")
        text.append(run.variant.recordText)
        text.append(#","parameters":"#)
        text.append(run.parameters?.recordText ?? "null")
        text.member(#","finish":"#, facts.finish)
        text.member(#","outcome":"#, facts.outcome.rawValue)
        let members = text.text
        if known.count == Self.knownLimit { known.removeFirst() }
        known.append((facts, run, members))
        return members
    }

    /// The record, complete but for the time of the signature.
    ///
    /// - Parameter at: milliseconds since 1970.
    public static func whole(
        requestID: String, at: UInt64, sharedMembers: String, inputTokens: Int?, outputTokens: Int?
    ) -> String {
        let (input, output) = (inputTokens?.description ?? "null", outputTokens?.description ?? "null")
        return
            #"{"version":\#(version),"requestId":"\#(jsonEscaped(requestID))","at":"\#(Timestamp.text(milliseconds: at))","#
            + #"\#(sharedMembers),"tokens":{"input":\#(input),"output":\#(output)}}"#
    }
}

extension TextBuffer {
    fileprivate mutating func member(_ name: String, _ value: String?) {
        append(name)
        if let value { append(json: value) } else { append("null") }
    }
}

extension RequestRecord {
    /// How its part of the answer ended. What another site went on with was interrupted here.
    fileprivate var outcomeHere: Outcome { outcome == .failed ? .answered : outcome }

    /// The nodes that gave the answer, or parts of it, in their order.
    ///
    /// - Parameter me: this node, which answers for the endpoints that it uses without their nodes.
    public func answerers(me: NodeID) -> [NodeID] {
        guard !wentOn, (200..<300).contains(status), let server else { return [] }
        return earlierServers + [isDirect ? me : server]
    }
}

extension RequestParameters {
    /// As a record has them.
    var recordText: String { WireJSON.write(described, style: .compact) }

    private var described: WireValue {
        .dictionary([WirePair("sha256", .string(sha256)), WirePair("settings", .dictionary(settings))])
    }
}

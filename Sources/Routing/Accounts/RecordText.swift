import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import Transport
import Trust

/// Builds the JSON that is signed for a request. It names no user, because it is meant to be shown to others.
///
/// Most of it is the same for many requests. That part is built and stored once, and the whole is assembled on demand.
public struct RecordText {
    /// The format version. Older versions ignore members that newer ones add.
    static let version = 1

    private let federation: String
    private let node: NodeID

    /// - Parameter node: this node.
    public init(federation: String, node: NodeID) {
        self.federation = federation
        self.node = node
    }

    /// All members but the request's id, time and tokens.
    public func sharedMembers(of labels: RequestLabels, _ run: RequestRun) -> String {
        var text = TextBuffer(capacity: 1024)
        text.member(#""federation":"#, federation)
        text.member(#","site":"#, node.site)
        text.member(#","node":"#, node.node)
        text.member(#","entry":"#, "\(labels.entry)")
        if let site = run.endpointSite { text.member(#","endpointSite":"#, site) }
        text.member(#","route":"#, labels.route.path.description)
        text.append(",")
        text.append(run.variant.recordText)
        text.append(#","parameters":"#)
        text.append(run.parameters?.recordText ?? "null")
        text.member(#","finish":"#, run.finish)
        text.member(#","outcome":"#, labels.localOutcome.rawValue)
        return text.text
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

extension RequestLabels {
    /// The outcome of this node's part of the response. A part that another site continued counts as interrupted.
    fileprivate var localOutcome: RequestRecord.Outcome { outcome == .failed ? .answered : outcome }

    /// The nodes that produced the response or parts of it, in order.
    ///
    /// - Parameter me: this node, which is responsible for the endpoints that it uses directly.
    public func servingNodes(me: NodeID) -> [NodeID] {
        guard !wasContinued, (200..<300).contains(status), let server else { return [] }
        return earlierServers + [isDirect ? me : server]
    }
}

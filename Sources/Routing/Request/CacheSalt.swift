import APITypes
import Gossip
import LocalModels
import Selection
import Transport
import Trust

extension InferenceRequest {
    /// Names those who share cached prompts with this request.
    func cacheSharers(in scope: PromptCacheScope, user: RequestUser?, at me: NodeID) -> String {
        let site = inFlight.peer?.siteName ?? me.site
        switch (scope, project) {
        case (.all, _): return "all"
        case (.site, _): return "site \(site)"
        case (.project, let project?): return "project \(project) \(site)"
        default:
            return "user " + (user.map { $0.accountSubject(below: $0.identity.subjectInDomain) } ?? "unknown of \(site)")
        }
    }

    /// The salt of a request for a model whose cache has this scope. A client's own salt divides its share further.
    @inline(never)
    func cacheSalt(in scope: PromptCacheScope, at me: NodeID, secret: [UInt8]) -> String {
        let sharers = cacheSharers(in: scope, user: inFlight.user, at: me)
        var message = Array("\(sharers.utf8.count) \(sharers)".utf8)
        if let range = form.saltRange, case let own = UnsafeRawBufferPointer(rebasing: receivedBytes[range]),
            !own.elementsEqual("null".utf8)
        {
            message += Digest.sha256(own).bytes
        }
        return Digest.hex(Digest.hmac(message, key: secret))
    }
}

extension UpstreamForm {
    /// The edit that gives the body its salt.
    var saltSplice: BodySplice? {
        guard let salt, !route.isForm, !route.countsOnly else { return nil }
        if let saltRange { return BodySplice(saltRange, Array("\"\(salt)\"".utf8)) }
        // In place of the quote after the model's name, where no other edit begins.
        return BodySplice(modelRange.upperBound..<modelRange.upperBound + 1, Array(#"","cache_salt":"\#(salt)""#.utf8))
    }
}

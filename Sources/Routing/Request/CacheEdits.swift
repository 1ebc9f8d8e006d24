import APITypes
import Gossip
import LocalModels
import Selection
import Transport
import Trust

/// What a server gets in the fields that steer its cache, in place of the client's values.
struct CacheEdits {
    var salt: String?
    /// For `prompt_cache_key`.
    var key: String?
    /// Whether `cache_prompt` is false.
    var forbidsReuse = false

    var isEmpty: Bool { salt == nil && key == nil && !forbidsReuse }
}

extension InferenceRequest {
    /// Passes on the name of those who share cached prompts with this request, in pieces, so that it can be hashed without an allocation.
    private func nameCacheSharers(in scope: PromptCacheScope, user: RequestUser?, at me: NodeID, to add: (String) -> Void) {
        let site = inFlight.peer?.siteName ?? me.site
        switch (scope, project, user) {
        case (.all, _, _): add("all")
        case (.site, _, _): add("site \(site)")
        case (.project, let project?, _): add("project \(project) \(site)")
        case (_, _, nil): add("user unknown of \(site)")
        case (_, _, let user?):
            add("user ")
            add(user.accountSubject(below: ""))
            if let domain = user.identity.claimedDomain {
                add(domain)
                add(":")
            }
            add(user.identity.subject)
        }
    }

    /// Names those who share cached prompts with this request.
    func cacheSharers(in scope: PromptCacheScope, at me: NodeID) -> String {
        var name = ""
        nameCacheSharers(in: scope, user: inFlight.user, at: me) { name += $0 }
        return name
    }

    /// Stands for them in the choice of a place.
    func hashOfCacheSharers(in scope: PromptCacheScope, at me: NodeID) -> UInt64 {
        var hash: UInt64 = 0
        nameCacheSharers(in: scope, user: inFlight.user ?? needs.user, at: me) { hash = AffinityKey.hash($0, hash) }
        return hash
    }

    /// Keeps the attempt's prompt from those outside the model's `promptCache`.
    @inline(never)
    func protectCache(of model: LocalModel, by protection: CacheProtection, at me: NodeID, secret: [UInt8]) {
        guard route != .tasks else { return }
        attempt.cacheProtection = protection
        attempt.form.cacheEdits = CacheEdits(forbidsReuse: protection == .reuseSwitch && route.generatesText)
        guard !route.isForm, protection.sendsSalt || protection != .shared && form.cacheFields.key != nil else { return }
        let sharers = cacheSharers(in: model.served.variant.promptCache, at: me)
        // A client's own value divides its share further.
        func derive(from field: Range<Int>?, prefix: String = "") -> String {
            var message = Array("\(prefix)\(sharers.utf8.count) \(sharers)".utf8)
            if let field, case let own = UnsafeRawBufferPointer(rebasing: receivedBytes[field]),
                !own.elementsEqual("null".utf8)
            {
                message += Digest.sha256(own).bytes
            }
            return Digest.hex(Digest.hmac(message, key: secret))
        }
        if protection.sendsSalt { attempt.form.cacheEdits.salt = derive(from: form.cacheFields.salt) }
        if let key = form.cacheFields.key { attempt.form.cacheEdits.key = derive(from: key, prefix: "key ") }
    }

    /// Whether the response of the attempt's server loses its `CacheEvidence`.
    var hidesCacheEvidence: Bool { attempt.cacheProtection.hidesEvidence && attempt.form.route.generatesText }
}

extension UpstreamForm {
    /// The splices for `cacheEdits`, in any order.
    var cacheSplices: [BodySplice] {
        guard !route.countsOnly else { return [] }
        var splices: [BodySplice] = []
        var added = ""
        func set(_ name: String, at range: Range<Int>?, to value: String) {
            if let range { splices.append(BodySplice(range, Array(value.utf8))) } else { added += #","\#(name)":\#(value)"# }
        }
        if let salt = cacheEdits.salt { set("cache_salt", at: cacheFields.salt, to: "\"\(salt)\"") }
        if cacheEdits.forbidsReuse { set("cache_prompt", at: cacheFields.reuse, to: "false") }
        if let key = cacheEdits.key, let range = cacheFields.key { splices.append(BodySplice(range, Array(key.utf8))) }
        guard !added.isEmpty else { return splices }
        // In place of the quote after the model's name, where no other edit begins.
        return splices + [BodySplice(modelRange.upperBound..<modelRange.upperBound + 1, Array("\"\(added)".utf8))]
    }
}

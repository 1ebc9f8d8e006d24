import COpenSSL

/// A set of trusted roots in an OpenSSL X509_STORE.
///
/// `@unchecked Sendable`: it is filled in `init` and only read afterwards, and OpenSSL locks the store for its own lookups.
final class TrustStore: @unchecked Sendable {
    private let handle: OpaquePointer?

    /// Maximum number of intermediates between a node and the root. OpenSSL's depth limit counts only those.
    static let maxIntermediates: Int32 = 2
    /// Security level 2 is 112 bits (SSL_CTX_set_security_level(3)).
    private static let securityLevel: Int32 = 2

    init(_ roots: [Certificate]) {
        ERR_clear_error()
        guard let store = X509_STORE_new() else {
            handle = nil
            return
        }
        handle = store
        for root in roots { X509_STORE_add_cert(store, root.handle) }
    }

    deinit { X509_STORE_free(handle) }

    /// The result of verifying a leaf's chain.
    struct Path {
        /// The scope of each issuer, including the root.
        let scopes: [IssuerScope]
        /// SHA-256 of the root.
        let root: [UInt8]
    }

    /// Builds and checks the path of a leaf as of `now`.
    func path(leaf: Certificate, intermediates: [Certificate], now: Int64) throws(PeerRefusal) -> Path {
        try check(leaf: leaf, intermediates: intermediates, now: now, purpose: X509_PURPOSE_SSL_SERVER) {
            (chain) throws(PeerRefusal) in
            try checkClientPurpose(chain)
            try checkKeys(chain, of: leaf)
            return try makePath(chain)
        }
    }

    /// Verifies an issuer's chain as of `now`; returns nil if it is valid. No authority above it may have a narrower scope, so that a site's
    /// authority cannot create a federation-wide issuer.
    func issuerFailure(_ issuer: Certificate, intermediates: [Certificate], now: Int64) -> PeerRefusal? {
        let issuerScope = IssuerScope(uris: issuer.uriNames)
        do throws(PeerRefusal) {
            try check(leaf: issuer, intermediates: intermediates, now: now, purpose: X509_PURPOSE_ANY) {
                (chain) throws(PeerRefusal) in
                try checkApproval(chain)
                for index in 1..<max(1, mesh_X509_count(chain)) {
                    guard let above = mesh_X509_at(chain, index) else { continue }
                    let scope = IssuerScope(uris: alternativeNames(of: above, mesh_GENERAL_NAME_uri))
                    guard scope == .unbounded || scope == issuerScope else {
                        throw .outOfScope(issuer: scope.description, node: issuerScope.description)
                    }
                }
            }
            return nil
        } catch { return error }
    }

    private func check<Result>(
        leaf: Certificate, intermediates: [Certificate], now: Int64, purpose: Int32,
        then: (OpaquePointer) throws(PeerRefusal) -> Result
    ) throws(PeerRefusal) -> Result {
        let failed = PeerRefusal.untrustedChain(reason: "it could not be checked for lack of memory")
        guard let handle, let context = X509_STORE_CTX_new() else { throw failed }
        defer { X509_STORE_CTX_free(context) }
        guard let others = mesh_X509_stack_new() else { throw failed }
        defer { mesh_X509_stack_free(others) }
        for certificate in intermediates where mesh_X509_push(others, certificate.handle) <= 0 { throw failed }
        ERR_clear_error()
        guard X509_STORE_CTX_init(context, handle, leaf.handle, others) == 1,
            let parameters = X509_STORE_CTX_get0_param(context)
        else { throw failed }
        X509_VERIFY_PARAM_set_time(parameters, Int(now))
        X509_VERIFY_PARAM_set_depth(parameters, Self.maxIntermediates)
        X509_VERIFY_PARAM_set_auth_level(parameters, Self.securityLevel)
        X509_VERIFY_PARAM_set_flags(parameters, UInt(X509_V_FLAG_X509_STRICT))
        guard X509_VERIFY_PARAM_set_purpose(parameters, purpose) == 1 else { throw failed }
        guard X509_verify_cert(context) == 1 else { throw refusal(context, leaf: leaf) }
        guard let chain = X509_STORE_CTX_get0_chain(context) else { throw failed }
        return try then(chain)
    }

    /// The chain was verified for TLS servers. Mesh certificates are also client certificates, so the issuers must allow that too.
    private func checkClientPurpose(_ chain: OpaquePointer) throws(PeerRefusal) {
        for index in 0..<mesh_X509_count(chain)
        where X509_check_purpose(mesh_X509_at(chain, index), X509_PURPOSE_SSL_CLIENT, index > 0 ? 1 : 0) < 1 {
            throw .wrongUsage(reason: "an issuer may not sign for TLS clients")
        }
    }

    private func makePath(_ chain: OpaquePointer) throws(PeerRefusal) -> Path {
        let count = mesh_X509_count(chain)
        guard count > 1 else { throw .untrustedChain(reason: "nobody signed it") }
        var scopes: [IssuerScope] = []
        for index in 1..<count {
            guard let issuer = mesh_X509_at(chain, index) else { continue }
            scopes.append(IssuerScope(uris: alternativeNames(of: issuer, mesh_GENERAL_NAME_uri)))
        }
        var root = [UInt8](repeating: 0, count: Digest.byteCount)
        var length: UInt32 = 0
        guard X509_digest(mesh_X509_at(chain, count - 1), EVP_sha256(), &root, &length) == 1 else {
            throw .untrustedChain(reason: "its root has no digest")
        }
        return Path(scopes: scopes, root: root)
    }

    private func refusal(_ context: OpaquePointer, leaf: Certificate) -> PeerRefusal {
        let error = X509_STORE_CTX_get_error(context)
        let isOfLeaf = X509_STORE_CTX_get_error_depth(context) == 0
        switch error {
        case X509_V_ERR_CERT_HAS_EXPIRED where isOfLeaf: return .expired(notAfter: leaf.notAfter)
        case X509_V_ERR_CERT_NOT_YET_VALID where isOfLeaf: return .notYetValid(notBefore: leaf.notBefore)
        case X509_V_ERR_EE_KEY_TOO_SMALL, X509_V_ERR_CA_KEY_TOO_SMALL: return .weakKey
        case X509_V_ERR_CA_MD_TOO_WEAK: return .weakSignature
        case X509_V_ERR_INVALID_PURPOSE: return .wrongUsage(reason: "one of its issuers may not sign for TLS")
        default:
            let text = X509_verify_cert_error_string(Int(error)).map { String(cString: $0) } ?? "error \(error)"
            return .untrustedChain(reason: isOfLeaf ? text : "an issuer: \(text)")
        }
    }
}

import APITypes

/// An OpenID provider as clients and the login page see it.
package struct OfferedIssuer: Sendable {
    package var name: String
    /// The name on the login page.
    package var title: String
    package var url: String
    package var scopes: [String] = []
    /// The public client of `meshnode login`, and the port of its redirect URI if that is fixed.
    package var nativeClientID: String?
    package var nativePort: Int?
    package var nativeRedirect = NativeRedirect.address
    /// Other sites that accept the same tokens. The operator lists them, because trusting a site's own claim would send it our users' tokens.
    package var sharedWith: [String] = []
    /// The browser login flow; nil if the provider is not offered at `/login`.
    package var webLogin: (any WebLoginFlow)?

    package init(name: String, title: String, url: String) {
        (self.name, self.title, self.url) = (name, title, url)
    }
}

/// An identity provider at which users log in with a browser.
package struct OfferedLogin: Sendable {
    package let name: String
    package let title: String
    package let flow: any WebLoginFlow

    package init(name: String, title: String, flow: any WebLoginFlow) {
        (self.name, self.title, self.flow) = (name, title, flow)
    }
}

/// The authorization code flow as the `/login` page needs it (RFC 6749 §4.1, PKCE of RFC 7636).
package protocol WebLoginFlow: Sendable {
    /// The URL to redirect the browser to.
    ///
    /// - Parameters:
    ///   - state: returned in the callback.
    ///   - challenge: SHA-256 of the verifier in base64url (`S256`).
    func authorizationURL(state: String, challenge: String) async throws(AuthenticationRefusal) -> String
    /// Exchanges the authorization code for the user's identity.
    func identify(code: String, verifier: String) async -> UserIntrospection
}

/// The login settings that this node advertises.
package struct LoginInfo: Sendable, Equatable {
    /// The Globus Auth URL, `https://auth.globus.org`.
    package var authorizationServer: String
    /// The scope required of tokens for this node.
    package var scope: String?
    /// Whether other sites use the same client, and therefore the same scope.
    package var isShared: Bool
    /// The public client that `meshnode login` uses.
    package var nativeClientID: String?
    /// Globus authentication policies that a login must meet.
    package var policies: [String]

    package init(
        authorizationServer: String, scope: String? = nil, isShared: Bool = false, nativeClientID: String? = nil,
        policies: [String] = []
    ) {
        self.policies = policies
        self.authorizationServer = authorizationServer
        self.scope = scope
        self.isShared = isShared
        self.nativeClientID = nativeClientID
    }
}

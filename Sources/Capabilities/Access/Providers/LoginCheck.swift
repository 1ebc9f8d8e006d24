import API
import Base
import Gossip
import Logins
import OperatingSystem
import Selection

/// Decides whether the name of a user who has logged in at this node counts, and whether it is theirs.
struct LoginCheck: Sendable {
    let site: String
    let terms: VouchingTerms
    let names: UserNames

    func checked(_ found: UserIntrospection) -> UserIntrospection {
        guard case .active(var user) = found else { return found }
        // An account that has had the plain name here keeps it.
        if user.provesName, let plain = AmbiguousName.unmarked(user.username, of: user.subject),
            names.isName(plain, of: user)
        {
            user.username = plain
        }
        if !terms.providers.isEmpty, let issuer = user.issuer, let domain = user.domain,
            !terms.allows(issuer, toSpeakFor: domain)
        {
            user.discountName()
        }
        return .active(names.register(user, from: site, nowSeconds: wallSeconds()))
    }

    func checked(_ flow: any WebLoginFlow) -> any WebLoginFlow { CheckedFlow(flow: flow, check: self) }

    private struct CheckedFlow: WebLoginFlow {
        let flow: any WebLoginFlow
        let check: LoginCheck

        func authorizationURL(state: String, challenge: String) async throws(AuthenticationRefusal) -> String {
            try await flow.authorizationURL(state: state, challenge: challenge)
        }

        func identify(code: String, verifier: String) async -> UserIntrospection {
            check.checked(await flow.identify(code: code, verifier: verifier))
        }
    }
}

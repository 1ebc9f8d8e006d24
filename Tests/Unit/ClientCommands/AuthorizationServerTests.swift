import Globus
import Logins
import Testing

@testable import ClientCommands

@Suite struct AuthorizationServerTests {
    @Test("RFC 7636, Appendix B")
    func challengeTestVector() {
        let challenge = LoginChallenge.challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk")
        #expect(challenge == "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM")
    }

    @Test("verifiers are unique and follow RFC 7636 §4.1")
    func verifierFormat() {
        let verifiers = (0..<20).map { _ in LoginChallenge.verifier() }
        #expect(Set(verifiers).count == 20)
        for verifier in verifiers {
            #expect((43...128).contains(verifier.utf8.count))
            #expect(verifier.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-._~".contains($0)) })
        }
    }

    @Test("the authorization URL requests all scopes and refresh tokens, with PKCE")
    func authorizationURL() {
        let server = AuthorizationServer(origin: "https://auth.example", clientID: "app")
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
        func url(forcesLogin: Bool) -> String {
            server.authorizationURL(
                scopes: ["https://x/a", "https://x/b"], redirect: server.codePageURL, state: "st", verifier: verifier,
                forcesLogin: forcesLogin)
        }
        let page = url(forcesLogin: false)
        #expect(page.hasPrefix("https://auth.example/v2/oauth2/authorize?"))
        for field in [
            "client_id=app", "redirect_uri=https%3A%2F%2Fauth.example%2Fv2%2Fweb%2Fauth-code", "response_type=code",
            "scope=https%3A%2F%2Fx%2Fa+https%3A%2F%2Fx%2Fb", "state=st", "code_challenge_method=S256",
            "code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM", "access_type=offline",
        ] {
            #expect(page.split(whereSeparator: { "?&".contains($0) }).contains(Substring(field)), "\(field)")
        }
        #expect(!page.contains(verifier) && !page.contains("prompt="))
        #expect(url(forcesLogin: true).contains("prompt=login"))
    }

    @Test(
        "rejections are permanent and other errors are transient",
        arguments: [
            (.badRequest, true), (.unauthorized, true), (.forbidden, true), (.notFound, true), (.rateLimited, false),
            (.unavailable, false), (.unreachable, false), (.protocolViolation, false),
        ] as [(ServiceError.Code, Bool)])
    func failures(code: ServiceError.Code, isRefusal: Bool) {
        let failure = AuthorizationServer.Failure(ServiceError(code, "why"))
        #expect(failure == (isRefusal ? .refused("why") : .unavailable("why")))
    }
}

@Suite struct RedirectTests {
    private static let long = String(repeating: "c", count: 2049)

    @Test(
        "parses the query of a redirect",
        arguments: [
            ("code=abc&state=s", Redirect.code("abc")), ("state=s&code=a%2Bb", .code("a+b")),
            ("code=abc&state=t", .invalid), ("code=abc", .invalid), ("", .invalid), ("state=s", .invalid),
            ("code=&state=s", .invalid), ("code=a%0ab&state=s", .invalid), ("code=%ff&state=s", .invalid),
            ("code=%+1&state=s", .invalid), ("code=%4&state=s", .invalid), ("code=\(long)&state=s", .invalid),
            ("error=access_denied&state=s", .refused("access_denied")),
            ("error=access_denied&error_description=not+you%21&state=s", .refused("access_denied: not you!")),
            ("error=access_denied&state=t", .invalid),
        ])
    func query(text: String, expected: Redirect) { #expect(Redirect.read(query: text, state: "s") == expected) }

    @Test(
        "parses a pasted code or URL",
        arguments: [
            ("abc", Redirect.code("abc")), ("", .invalid), ("two words", .invalid), ("\u{1B}[2J", .invalid),
            ("https://auth.globus.org/v2/web/auth-code?code=abc&state=s", .code("abc")),
            ("https://auth.globus.org/v2/web/auth-code?code=abc&state=s#top", .code("abc")),
            ("https://auth.globus.org/v2/web/auth-code?code=abc&state=t", .invalid),
        ])
    func pasted(text: String, expected: Redirect) { #expect(Redirect.read(pasted: text, state: "s") == expected) }
}

import Base
import Gossip
import Routing

/// An OpenID provider as clients and the login page see it.
public struct OfferedIssuer: Sendable {
    public var name: String
    /// The name on the login page.
    public var title: String
    public var url: String
    public var scopes: [String] = []
    /// The public client of `meshnode login`, and the port of its redirect URI if that is fixed.
    public var nativeClientID: String?
    public var nativePort: Int?
    /// Other sites that accept the same tokens. The operator names them: a site's own claim would get it our users' tokens.
    public var sharedWith: [String] = []
    /// nil: not offered at `/login`.
    public var webLogin: (any WebLoginFlow)?

    public init(name: String, title: String, url: String) {
        (self.name, self.title, self.url) = (name, title, url)
    }
}

extension NodeAPI {
    /// One entry of `authentication.issuers` in `/.well-known/meshnode`.
    func describe(_ issuer: OfferedIssuer, _ writer: inout JSONWriter) {
        let others = router.view.mesh.nodes.filter { $0.id != router.me }
        writer.object {
            $0.field("name", issuer.name)
            $0.field("title", issuer.title)
            $0.field("issuer", issuer.url)
            $0.field("scopes", issuer.scopes)
            $0.field("nativeClientId", issuer.nativeClientID)
            $0.field("nativePort", issuer.nativePort)
            $0.key("sites")
            $0.array { list in
                for site in Set([router.me.site] + issuer.sharedWith).sorted() {
                    let apis = others.filter { $0.id.site == site }.compactMap { $0.identity?.api }
                    list.object {
                        $0.field("site", site)
                        $0.field("scope", "openid")
                        $0.field("apis", (site == router.me.site ? [facts.apiURL] : []) + apis)
                    }
                }
            }
        }
    }
}

import Gossip
import Routing

extension ModelRoutes {
    /// Restricts a task to the sites that may run it.
    ///
    /// - Throws: 400 if no site lists the endpoint, or if the model is tied to a site and the request does not say which.
    @inline(never)
    func route(endpoint: String, _ needs: inout RequestNeeds, _ router: Router) throws(APIError) {
        guard TaskEndpoints.isValid(endpoint) else {
            throw APIError(
                400, code: "invalid_value", parameter: "endpoint",
                "`endpoint` is \"\(endpoint.prefix(TaskEndpoints.maxNameBytes))\"; allowed: \(TaskEndpoints.allowedNames)")
        }
        let permitted = candidates.filter { router.choice.policyExclusion(of: $0, for: needs) == nil }
        let listed = permitted.endpointNames
        // If nothing is permitted, routing says why.
        guard listed.contains(endpoint) || permitted.isEmpty else {
            throw APIError(
                400, code: "unsupported_endpoint", parameter: "endpoint",
                "\(id) has no endpoint \(endpoint); it has \(listed.isEmpty ? "none" : listed.joined(separator: ", "))")
        }
        needs.endpoint = endpoint
        guard needs.sites?.count != 1, permitted.contains(where: { $0.variant.endpoints?.isTiedToSite == true }) else {
            return
        }
        let sites = Set(permitted.map(\.node.siteName)).filter { needs.sites?.contains($0) ?? true }.sorted()
        guard sites.count <= 1 else {
            throw APIError(
                400, code: "site_required", parameter: "model",
                "\(id) works on a site's own files, and \(sites.joined(separator: ", ")) have it: name the site, as in \(id)@\(sites[0])"
            )
        }
        if !sites.isEmpty { needs.sites = sites }
    }
}

extension [Candidate] {
    /// The endpoints that any of them lists, sorted.
    package var endpointNames: [String] { Set(flatMap { $0.variant.endpoints?.names ?? [] }).sorted() }
}

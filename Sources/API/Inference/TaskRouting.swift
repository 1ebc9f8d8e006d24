import APITypes
import Gossip
import Routing
import Selection

extension ModelRoutes {
    /// Restricts a task to the sites that may run it.
    ///
    /// - Throws: 400 if no site lists the endpoint, or if the model is tied to a site and the request does not say which.
    @inline(never)
    func route(endpoint: String, _ needs: inout RequestNeeds, _ meshState: MeshState) throws(APIError) {
        guard TaskEndpoints.isValid(endpoint) else {
            throw APIError(
                400, code: "invalid_value", parameter: "endpoint",
                "`endpoint` is \"\(endpoint.prefix(TaskEndpoints.maxNameBytes))\"; allowed: \(TaskEndpoints.allowedNames)")
        }
        let permitted = candidates.filter { meshState.choice.policyExclusion(of: $0, for: needs) == nil }
        let listed = permitted.endpointNames
        // If nothing is permitted, routing says why.
        guard listed.contains(endpoint) || permitted.isEmpty else {
            throw APIError(
                400, code: "unsupported_endpoint", parameter: "endpoint",
                "\(id) has no path \(endpoint) for tasks; it has \(listed.isEmpty ? "none" : listed.joined(separator: ", "))"
            )
        }
        needs.endpoint = endpoint
        if let site = try tiedSite(for: needs, meshState) { needs.sites = [site] }
    }

    /// The site that a task may not leave, because it names that site's files; nil if it may run anywhere, or nowhere.
    ///
    /// - Throws: 400 if several sites have the model, or members of the group, and the request does not say which.
    package func tiedSite(for needs: RequestNeeds, _ meshState: MeshState) throws(APIError) -> String? {
        let permitted = candidates.filter { meshState.choice.policyExclusion(of: $0, for: needs) == nil }
        guard permitted.contains(where: { $0.variant.endpoints?.isTiedToSite == true }) else { return nil }
        let sites = Set(permitted.map(\.node.siteName)).filter { needs.sites?.contains($0) ?? true }.sorted()
        guard sites.count <= 1 else {
            throw APIError(
                400, code: "site_required", parameter: "model",
                "\(id) works on a site's own files, and \(sites.joined(separator: ", ")) have it: name the site, as in \(id)@\(sites[0])"
            )
        }
        return sites.first
    }
}

extension [Candidate] {
    /// The endpoints that any of them lists, sorted.
    package var endpointNames: [String] { Set(flatMap { $0.variant.endpoints?.names ?? [] }).sorted() }
}

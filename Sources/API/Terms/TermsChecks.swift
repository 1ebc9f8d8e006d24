import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Where terms are made, and the checks that they get on every way.
extension NodeAPI {
    /// The terms of a call: those that were stored with its batch, or else those of its token and headers.
    @inline(never)
    package func terms(of call: Call) throws(APIError) -> RequestTerms {
        if let stored = call.storedTerms { return stored }
        var conditions = try RequestConditions(call.client)
        if let sites = conditions.sites { conditions.sites = sites.map(site(called:)) }
        return RequestTerms(try call.requireCaller(), conditions)
    }

    /// Checks terms against this node's rules as they are now, and returns what they demand of a site.
    @inline(never)
    package func needs(under terms: borrowing RequestTerms) throws(APIError) -> RequestNeeds {
        var needs = RequestNeeds(model: "", revision: terms.conditions.revision, dtype: terms.conditions.dtype)
        // Stored terms may be from before this site was renamed.
        if let sites = terms.conditions.sites { needs.sites = sites.map(site(called:)) }
        if let id = terms.conditions.variantID { needs.variantID = id }
        needs.mayChangeVariant = terms.conditions.mayChangeVariant
        try admit(terms.caller, &needs, label: terms.conditions.label)
        return needs
    }

    /// The requirements that data with a label places on the site that runs it, with those of its user.
    ///
    /// - Throws: 400 for an unknown class, listing the known ones: its requirements could not be enforced.
    package func demands(of user: UserIdentity?, _ label: DataLabel) throws(APIError) -> DataRestrictions {
        var restrictions: DataRestrictions
        do throws(UnknownDataClass) {
            restrictions = try settings.data.demands(of: user, requested: label.classes, nowSeconds: wallSeconds())
        } catch {
            throw APIError(400, code: "unknown_data_class", parameter: "Mesh-Data-Class", "\(error)")
        }
        if let sites = label.sites { restrictions.restrictSites(at: sites.map(site(called:))) }
        return restrictions
    }

    // MARK: Stored data

    /// The label that data gets when it is stored under these terms. Another node knows too little of the user to apply this node's rules
    /// for them, so these become part of it.
    package func label(under terms: RequestTerms) throws(APIError) -> DataLabel {
        DataLabel(try demands(of: terms.caller.user.identity, terms.conditions.label))
    }

    /// The owner of an object that a call stores.
    package func owner(of id: StoredObjectID, _ call: Call) throws(APIError) -> ResourceOwner {
        ResourceOwner(try call.requireCaller().user, proof: proof(call, id))
    }

    /// Rejects giving stored data to a node of a site where it may not go.
    ///
    /// - Parameter name: what is asked for, such as "this file".
    package func checkRelease(
        of name: String, _ stored: DataLabel, _ owner: ResourceOwner, to requester: StoredObjectRequester
    ) throws(APIError) {
        guard !requester.isOurs else { return }
        // Today's rules hold too, also for what was stored before them.
        var user = requester.user
        user.subject = owner.subject
        user.username = owner.username
        let label = stored.combined(with: DataLabel(try demands(of: user, DataLabel())))
        try checkMove(of: name, label, from: meshState.me.site, to: requester.entry.siteName)
    }

    /// Rejects moving data between two sites if its label forbids that. A class that this node does not know forbids it.
    package func checkMove(of name: String, _ label: DataLabel, from source: String, to target: String) throws(APIError) {
        let source = site(called: source)
        guard source != target else { return }
        let reason: String
        if let siteBound = label.classes.first(where: { settings.data[$0]?.paths.contains(.peer) != true }) {
            reason = "has the data class \(siteBound), which keeps it at \(source)"
        } else if let sites = label.sites?.map(site(called:)), !sites.contains(target) {
            reason = "is stored at \(source), and its user's data may not go to \(target)"
        } else {
            return
        }
        throw APIError(403, code: "data_policy_refused", "\(name) \(reason): ask a node of \(source)")
    }
}

extension DataLabel {
    init(_ restrictions: DataRestrictions) { self.init(classes: restrictions.classes, sites: restrictions.sites?.sorted()) }
}

extension ResourceOwner {
    package init(_ user: RequestUser, proof: [UInt8]?) {
        self.init(
            subject: user.identity.subject, username: user.identity.username, proof: proof,
            endUserAccount: user.endUser == nil ? nil : user.accountName)
    }
}

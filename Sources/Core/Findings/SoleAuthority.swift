import APITypes
import Base
import OperatingSystem
import Trust

extension Finding {
    /// Says that a federation depends on one registration authority. Most small ones do, so that is advice and no problem.
    package static func soleAuthority(_ name: String) -> Finding {
        Finding(
            level: .ok, name: "renewal",
            what:
                "\(name) is the only registration authority: the federation lasts \(RenewalSchedule.outageDays) days without it",
            advice: "add a second one: see \(ManualPage.federation)")
    }

    /// Nil unless the mesh has exactly one registration authority, and another node.
    package static func soleAuthority(in mesh: TopologyResponse) -> Finding? {
        let members = mesh.sites.flatMap { site in site.nodes.map { MeshFindings.Member(site: site, node: $0) } }
        let authorities = members.filter { $0.node.issues == true }
        guard authorities.count == 1, members.count > 1 else { return nil }
        return soleAuthority(authorities[0].name)
    }
}

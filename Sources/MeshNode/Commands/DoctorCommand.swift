import API
import Client
import Configuration
import Host

/// `meshnode doctor`: diagnoses a node's problems and suggests fixes.
enum DoctorCommand {
    private struct Answer: Encodable {
        var ok: Bool
        var findings: [Finding]
    }

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let configuration = try ServeCommand.read(invocation.text(.doctorConfig) ?? "")
        let asJSON = invocation.flag(.json)
        if invocation.flag(.firewall) {
            let request = FirewallRequest(configuration)
            let columns: Int? = invocation.flag(.wide) ? nil : min(Width.columns ?? .max, Width.ofProse)
            return Output.write(asJSON ? try encode(request) : request.text(columns: columns))
        }
        let palette = Palette.output
        var doctor = Doctor(configuration) { finding in
            if !asJSON, finding.site == nil { Output.write(finding.text(palette)) }
        }
        doctor.run(fipsIsRequired: configuration.fips == .required || FIPSRequirement.isRequiredByEnvironment)
        if !asJSON { Output.write(bySite(doctor.findings, isBrief: Width.columns != nil).map { $0.text(palette) }.joined()) }
        let failed = doctor.findings.filter { $0.level == .fail }.count
        if asJSON { Output.write(try encode(Answer(ok: failed == 0, findings: doctor.findings))) }
        guard failed == 0 else {
            throw CommandFailure(exitCode: 1, message: "\(failed) of \(doctor.findings.count) checks failed")
        }
    }

    /// Groups the findings about other sites by site, sites with problems first.
    ///
    /// - Parameter isBrief: whether healthy sites share one line.
    static func bySite(_ findings: [Finding], isBrief: Bool) -> [Finding] {
        let sites = Dictionary(grouping: findings.filter { $0.site != nil }) { $0.site ?? "" }.sorted { $0.key < $1.key }
        let healthy = sites.filter { $0.value.allSatisfy { $0.level == .ok } }
        let trouble = sites.filter { $0.value.contains { $0.level != .ok } }.flatMap { site, found in
            isBrief
                ? [Finding(level: found.contains { $0.level == .fail } ? .fail : .warn, name: "site", what: "\(site):")]
                    + found : found
        }
        guard isBrief, !healthy.isEmpty else { return trouble + healthy.flatMap(\.value) }
        return trouble + [.ok("site", "nothing is wrong with \(healthy.map(\.key).listed)")]
    }
}

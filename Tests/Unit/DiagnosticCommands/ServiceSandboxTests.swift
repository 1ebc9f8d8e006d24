import Configuration
import Findings
import Testing

@testable import DiagnosticCommands

struct ServiceSandboxTests {
    @Test(
        arguments: [
            (JobBackend.Scheduler.slurm, [String](), nil), (.pbs, [], "qsub fails"), (.slurm, ["sudo"], "sudo fails"),
            (.pbs, ["/usr/bin/ssh", "login1"], "hides /home/svc/.ssh"),
        ] as [(JobBackend.Scheduler, [String], String?)])
    func whatThePackagedUnitBreaksIsNamed(scheduler: JobBackend.Scheduler, prefix: [String], expected: String?) {
        var backend = JobBackend.initial
        (backend.scheduler, backend.prefix) = (scheduler, prefix)
        let sandbox = ServiceSandbox("User=svc\nNoNewPrivileges=yes\nProtectHome=yes\n")
        let findings = sandbox.findings(backend, of: "m", me: "svc") { "/home/\($0)" }
        #expect(findings.map { $0.what.contains(expected ?? "") } == (expected == nil ? [] : [true]))
    }
}

/// A page of the manual that messages refer to. They name its title, because its path depends on how the program was installed.
///
/// The raw value is the page's first heading. In a message, a page reads `"Batches" in the manual`.
public enum ManualPage: String, CaseIterable, Sendable, CustomStringConvertible {
    case access = "Who may use what"
    case add = "Add a service or a model"
    case backup = "Backup and recovery"
    case batches = "Batches"
    case clients = "Coding agents and other clients"
    case compatibility = "Anthropic and Responses APIs"
    case compromise = "Respond to a compromise"
    case configuration = "Configuration"
    case data = "Where data goes and what is stored"
    case federation = "Run a federation"
    case fips = "FIPS mode"
    case firstAPI = "FIRST's API"
    case globus = "Models behind Globus Compute"
    case globusRules = "Rules for Globus Compute"
    case jobs = "Run models as Slurm or PBS jobs"
    case links = "Link another federation"
    case models = "Add, start and retire models"
    case monitoring = "Monitoring"
    case movingFromFIRST = "Moving from FIRST"
    case network = "Ports, firewalls and proxies"
    case operators = "Operating a node"
    case provenance = "Signed records of answers"
    case replicas = "Run a site on several machines"
    case roots = "Manage the federation's root"
    case routing = "Routing policies"
    case security = "Security"
    case share = "Share a workstation"
    case sharedJobs = "Many models on few GPUs"
    case simulationFiles = "Simulation files"
    case tables = "Answers for a table"
    case troubleshooting = "Troubleshooting"
    case usage = "Quotas and usage"

    public var description: String { "\"\(rawValue)\" in the manual" }
}

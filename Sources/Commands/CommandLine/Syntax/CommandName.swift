/// The commands of the program; the raw value is what is typed.
package enum CommandName: String, CaseIterable, Sendable {
    case demo, up, simulate, share
    case shareStop = "share stop"
    case hostname, add, remove, serve, reload
    case status, top, events, history, models, route, why, receipts, usage
    case usageReport = "usage report"
    case usageSites = "usage sites"
    case usageDisputes = "usage disputes"
    case usageStatements = "usage statements"
    case batchSubmit = "batch submit"
    case batchStatus = "batch status"
    case batchList = "batch list"
    case batchWatch = "batch watch"
    case batchCancel = "batch cancel"
    case batchFetch = "batch fetch"
    case batchRetry = "batch retry"
    case batchAsk = "batch ask"
    case batchDelete = "batch delete"
    case batchExport = "batch export"
    case batchImport = "batch import"
    case provenance, verify, peers, check, doctor
    case login, token, logout, connect
    case connectStatus = "connect status"
    case connectStop = "connect stop"
    case setup
    case keysCreate = "keys create"
    case keysList = "keys list"
    case keysExtend = "keys extend"
    case keysRevoke = "keys revoke"
    case usersAdd = "users add"
    case usersLink = "users link"
    case usersList = "users list"
    case usersRemove = "users remove"
    case federationCreate = "federation create"
    case federationInvite = "federation invite"
    case federationInvites = "federation invites"
    case federationJoin = "federation join"
    case federationLeave = "federation leave"
    case federationSign = "federation sign"
    case drain, undrain, block, unblock, blocks, issuers, isolate, pin, stop, probe, variant, jobs
    case jobsLog = "jobs log"
    case jobsCancel = "jobs cancel"
    case jobsAttach = "jobs attach"
    case purge
    case logLevel = "log-level"
    case backup, restore
    case auditList = "audit list"
    case auditVerify = "audit verify"
    case federationMembers = "federation members"
    case federationRenew = "federation renew"
    case federationReach = "federation reach"
    case federationRevoke = "federation revoke"
    case federationRollover = "federation rollover"
    case federationSiteRoot = "federation site-root"
    case globusSetup = "globus setup"
    case globusRegister = "globus register"
    case globusCheck = "globus check"
    case completions, manual
    case emulateInference = "emulate inference"
    case emulateGlobus = "emulate globus"

    var words: [String] { rawValue.split(separator: " ").map(String.init) }
}

/// Why requests for a model wait at a node.
public enum WaitCause: String, Codable, Sendable, CaseIterable {
    /// All slots are in use.
    case slots
    /// The servers have enough prompts to read.
    case prompts
    /// The servers' KV memory is full.
    case memory
    /// Only batch rows wait, for the time that interactive requests and earlier rows leave.
    case batch
    /// A heavy user's requests wait for the time that other users leave.
    case heavy
    /// They wait for the server that has their prompts cached.
    case cache
    /// They wait in a server's own queue, and not at the node.
    case server
}

/// The scope of a server's prefix cache, from the narrowest to the widest. The cache's timing tells each what the others have sent.
public enum PromptCacheScope: String, CaseIterable, Sendable {
    case user
    /// The requests of one project of one entry site. Those without a project stay with their user.
    case project
    /// The requests of one entry site.
    case site
    case all
}

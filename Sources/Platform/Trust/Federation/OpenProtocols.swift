/// The protocol name, paths and limits of enrolment.
public enum EnrolmentRoutes {
    /// The application protocol (ALPN) on the mesh port for clients that are not nodes yet.
    public static let applicationProtocol = "meshnode-join/1"
    public static let bundlePath: StaticString = "/meshnode/v1/join/bundle"
    public static let joinPath: StaticString = "/meshnode/v1/join"
    /// For nodes whose certificate has expired, or whose clock is far off.
    public static let recoveryPath: StaticString = "/meshnode/v1/recover"
    /// Maximum size of a join request, in bytes.
    public static let bodyBytes = 65_536
    /// Maximum size of a join response, in bytes.
    public static let maxResponseBytes = 1 << 20
}

/// How jobs reach the mesh port.
public enum AttachmentProtocol {
    /// The application protocol (ALPN) of jobs that attach their servers. They have a token instead of a certificate.
    public static let name = "meshnode-attach/1"
}

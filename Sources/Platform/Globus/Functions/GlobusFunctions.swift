import CGlobusFiles

/// Our own functions as they are registered with Globus Compute: Python source, embedded in the program.
public enum GlobusFunctions {
    public static var inferenceSource: String { String(cString: globus_inference_function) }
    public static var batchSource: String { String(cString: globus_batch_function) }
    public static var statusSource: String { String(cString: globus_status_function) }
}

/// The configurations of endpoints in `deploy/globus`, embedded in the program.
public enum EndpointTemplates {
    public static var slurm: String { String(cString: globus_slurm_template) }
    public static var pbs: String { String(cString: globus_pbs_template) }
    public static var login: String { String(cString: globus_login_template) }
    public static var jobs: String { String(cString: globus_jobs_template) }
    public static var userEnvironment: String { String(cString: globus_user_environment) }

    /// A model's id as it stands in the names of Parsl's jobs and of the endpoint's files.
    public static func label(of model: String) -> String {
        String(model.map { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "." || $0 == "_") ? $0 : "-" })
    }
}

/// Which function runs at the endpoint, which determines its payload and how it responds.
public enum FunctionStyle: String, Sendable, CaseIterable, Codable {
    /// Our function: streams its response over one connection back to the node (`Globus/Functions/inference.py`).
    case meshnode
    /// FIRST's, unchanged: posts lines to `/resource_server/api/streaming/…`.
    case first
}

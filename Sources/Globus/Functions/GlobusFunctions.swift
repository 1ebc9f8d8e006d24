/// Our own functions as they are registered with Globus Compute: Python source, embedded in the program.
public enum GlobusFunctions {
    public static var inferenceSource: String { String(decoding: PackageResources.inference_py, as: UTF8.self) }
    public static var batchSource: String { String(decoding: PackageResources.batch_py, as: UTF8.self) }
    public static var statusSource: String { String(decoding: PackageResources.status_py, as: UTF8.self) }
}

/// The configurations of endpoints in `deploy/globus`, embedded in the program.
public enum EndpointTemplates {
    public static var slurm: String { String(decoding: PackageResources.slurm_yaml, as: UTF8.self) }
    public static var pbs: String { String(decoding: PackageResources.pbs_yaml, as: UTF8.self) }
    public static var login: String { String(decoding: PackageResources.login_yaml, as: UTF8.self) }
}

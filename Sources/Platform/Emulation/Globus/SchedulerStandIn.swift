/// A Python program that plays Slurm at an emulated endpoint.
public enum SchedulerStandIn {
    /// The names under which it is installed.
    public static let commands = ["sbatch", "squeue", "scancel"]

    public static var program: [UInt8] { Array("#!/usr/bin/env python3\n".utf8) + PackageResources.scheduler_py }
}

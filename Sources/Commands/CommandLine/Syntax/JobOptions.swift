import Configuration

/// The options with which `meshnode add` runs a model as jobs.
package enum JobOptions {
    package static let scheduler = OptionSpecification(
        name: "--scheduler", value: .choice(["slurm", "pbs", "local"]), placeholder: "NAME",
        summary: "what runs the model's jobs, where local means the node's own GPUs")
    package static let account = GlobusSetupOptions.account
    package static let queue = GlobusSetupOptions.queue
    package static let partition = OptionSpecification(
        name: "--partition", value: .text, placeholder: "NAME", summary: "the same as --queue")
    package static let qos = OptionSpecification(
        name: "--qos", value: .text, placeholder: "NAME", summary: "Slurm's quality of service")
    package static let gpuType = OptionSpecification(
        name: "--gpu-type", value: .text, placeholder: "NAME",
        summary: "the GPUs' type as the scheduler names it, such as h100")
    package static let memory = OptionSpecification(
        name: "--mem", value: .text, placeholder: "SIZE",
        summary: "the job's memory on each host, such as 64G, or none to ask for none (default: estimated)")
    package static let maxNodes = 64
    package static let nodes = OptionSpecification(
        name: "--nodes", value: .integer(1...maxNodes), placeholder: "N",
        summary: "the number of hosts that one server spans (default: 1)")
    package static let environment = OptionSpecification(
        name: "--environment", value: .text, placeholder: "DIR", summary: "the Python or conda environment with the server")
    package static let image = OptionSpecification(
        name: "--image", value: .text, placeholder: "FILE", summary: "run the server in this Apptainer image")
    package static let setup = OptionSpecification(
        name: "--setup", value: .text, placeholder: "TEXT", summary: "shell commands to run first, such as module load cuda")
    package static let walltime = OptionSpecification(
        name: "--walltime", value: .text, placeholder: "TIME",
        summary: "the length of a job, such as 12h or 12:00:00 (default: 4h)")
    package static let time = OptionSpecification(
        name: "--time", value: .text, placeholder: "TIME",
        summary: "like --walltime, and also takes every time format of sbatch")
    package static let jobOptions = OptionSpecification(
        name: "--job-options", value: .text, placeholder: "TEXT", summary: "further options of sbatch or qsub",
        takesOptions: true)
    package static let nodeAddress = OptionSpecification(
        name: "--node-address", value: .hostAndPort, placeholder: "HOST:PORT",
        summary: "the mesh port as compute nodes see it")
    package static let endpoint = OptionSpecification(
        name: "--endpoint", value: .uuid, placeholder: "UUID", summary: "submit through this Globus Compute endpoint")
    package static let recipeDirectory = OptionSpecification(
        name: "--recipe-directory", value: .text, placeholder: "DIR",
        summary:
            "where to write the recipe, which tells the endpoint how to run the model (default: globus, beside the configuration)"
    )
    package static let sharedJob = OptionSpecification(
        name: "--shared-job", value: .label, placeholder: "NAME", summary: "run in this shared job, new or existing")
    package static let jobGPUs = OptionSpecification(
        name: "--job-gpus", value: .integer(1...SharedJobSettings.maxGPUs), placeholder: "N",
        summary: "the number of GPUs of a new shared job")
    package static let gpuMemory = OptionSpecification(
        name: "--gpu-memory", value: .text, placeholder: "GB",
        summary: "the memory of one GPU, to estimate how many the model needs (default: by its type, or 40)")
    package static let gpus = OptionSpecification(
        name: "--gpus", value: .number(0...Double(SharedJobSettings.maxGPUs)), placeholder: "N",
        summary: "the number of the model's GPUs, on all hosts together (default: estimated)")
    package static let context = OptionSpecification(
        name: "--context", value: .text, placeholder: "TOKENS",
        summary: "the context length, or auto to let the server choose (default: the model's, or as much as fits the GPUs)")
    package static let revision = OptionSpecification(
        name: "--revision", value: .text, placeholder: "NAME", summary: "a branch, tag or commit on Hugging Face")
    package static let serverOptions = GlobusSetupOptions.serverOptions
    package static let trustRemoteCode = OptionSpecification(
        name: "--trust-remote-code", value: .flag, summary: "run the Python code that comes with the model")
    package static let startFor = OptionSpecification(
        name: "--start-for", value: .text, placeholder: "SITE",
        summary: "let the users of SITE start jobs too; '*' for all sites; repeatable", isList: true)
    package static let idle = OptionSpecification(
        name: "--idle", value: .duration, placeholder: "TIME",
        summary: "stop the model after this time without a request (default: 2h)")
    package static let force = OptionSpecification(
        name: "--force", value: .flag, summary: "add the model even if the scheduler would reject its job now")

    /// The options that describe a job, and not the server in it.
    package static let ofJob = [
        scheduler, account, queue, partition, qos, gpuType, memory, nodes, environment, setup, walltime, time, jobOptions,
        nodeAddress, endpoint, jobGPUs,
    ]

    package static let all =
        ofJob + [
            image, sharedJob, recipeDirectory, gpuMemory, gpus, context, revision, serverOptions, trustRemoteCode, startFor,
            idle,
            force,
        ]
}

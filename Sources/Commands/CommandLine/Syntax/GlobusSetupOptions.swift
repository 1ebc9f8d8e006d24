import Globus

/// The options of `meshnode globus setup`.
package enum GlobusSetupOptions {
    package static let clientID = OptionSpecification(
        name: "--client-id", value: .uuid, placeholder: "UUID", summary: "the site's Globus client that checks login tokens",
        isRequired: true)
    package static let secretFile = OptionSpecification(
        name: "--secret-file", value: .text, placeholder: "FILE", summary: "a file with that client's secret",
        isRequired: true)
    package static let computeClientID = OptionSpecification(
        name: "--compute-client-id", value: .uuid, placeholder: "UUID",
        summary: "the service account that owns the endpoints (default: that of --client-id)")
    package static let computeSecretFile = OptionSpecification(
        name: "--compute-secret-file", value: .text, placeholder: "FILE", summary: "a file with the service account's secret"
    )
    package static let style = OptionSpecification(
        name: "--style", value: .choice(["job", "task"]), placeholder: "STYLE",
        summary: "whether Globus only starts and stops jobs, or runs each request as a Globus task (default: job)")
    package static let serverOptions = OptionSpecification(
        name: "--server-options", value: .text, placeholder: "TEXT",
        summary: "further options of vLLM, such as --enable-auto-tool-choice --tool-call-parser llama3_json for tool calls",
        takesOptions: true)
    package static let nativeClientID = OptionSpecification(
        name: "--native-client-id", value: .uuid, placeholder: "UUID", summary: "the client for logins, if there is one")
    package static let scheduler = OptionSpecification(
        name: "--scheduler", value: .choice(["slurm", "pbs"]), placeholder: "NAME",
        summary: "write an endpoint's template for this scheduler")
    package static let model = OptionSpecification(
        name: "--model", value: .text, placeholder: "ID",
        summary: "the model's name for users; with --style job, you can use meshnode add instead")
    package static let weights = OptionSpecification(
        name: "--weights", value: .text, placeholder: "NAME", summary: "what vLLM loads (default: the model's name)")
    package static let account = OptionSpecification(
        name: "--account", value: .text, placeholder: "NAME", summary: "the account that jobs are charged to")
    package static let queue = OptionSpecification(
        name: "--queue", value: .text, placeholder: "NAME", summary: "the partition or queue")
    package static let environment = OptionSpecification(
        name: "--environment", value: .text, placeholder: "DIR", summary: "the Python environment with vLLM and the endpoint"
    )
    package static let gpus = OptionSpecification(
        name: "--gpus", value: .integer(1...64), placeholder: "N", summary: "GPUs per job", fallback: "4")
    package static let walltime = OptionSpecification(
        name: "--walltime-hours", value: .integer(1...720), placeholder: "N", summary: "a job's walltime", fallback: "12")
    package static let directory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR",
        summary: "where files are written (default: the folder globus, beside --config or here)")
    package static let authURL = OptionSpecification(
        name: "--auth-url", value: .nodeAddress, placeholder: "URL",
        summary: "Globus Auth (default: that of --config, or \(GlobusServices().auth))")
    package static let config = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE", summary: "write the settings into this node's file")
    package static let loginDomain = OptionSpecification(
        name: "--login-domain", value: .text, placeholder: "DOMAIN",
        summary: "with --config: a domain whose users may log in; '*' for all; repeatable", isList: true)
    package static let endpoint = OptionSpecification(
        name: "--endpoint", value: .uuid, placeholder: "UUID", summary: "the model's endpoint, once it runs")
    package static let statusEndpoint = OptionSpecification(
        name: "--status-endpoint", value: .uuid, placeholder: "UUID",
        summary: "with --style task: the endpoint that queries the scheduler")
    package static let replace = OptionSpecification(
        name: "--replace", value: .flag, summary: "replace the Globus clients or this model's entry in the node's file")

    static let specification = CommandSpecification(
        name: .globusSetup, summary: "prepare Globus Auth and an endpoint for this site",
        discussion:
            "Creates the scope and the client for logins, writes the endpoints' templates, and prints the remaining steps. "
            + "In a terminal it asks for what an endpoint needs. It can be run again, for example for another model.",
        options: [
            clientID, secretFile, computeClientID, computeSecretFile, nativeClientID, scheduler, style, model, weights,
            serverOptions, account, queue, environment, gpus, walltime, directory, authURL, config, loginDomain, endpoint,
            statusEndpoint, JobOptions.startFor, replace,
        ])
}

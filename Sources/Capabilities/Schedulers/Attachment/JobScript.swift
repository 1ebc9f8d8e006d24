import API
import Base
import CJobFiles
import Configuration
import Scaling
import Transport

/// How a job finds its node and knows it.
struct NodeContact: Sendable {
    /// The advertised address of the mesh port.
    var address: HostAndPort
    /// The URI in the node's certificate.
    var uri: String
    /// The certificate that issued the node's, as PEM. A job trusts nothing else, so no other site's issuer can pass as this node.
    var issuer: String

    /// The way to this node for the jobs of one backend.
    func route(for backend: JobBackend) -> JobRoute {
        let (address, proxy) = (backend.nodeAddress ?? address, backend.proxy.flatMap { WebAddress($0) })
        return JobRoute(host: address.host, port: address.port, proxyHost: proxy?.host, proxyPort: proxy?.port ?? 0)
    }

    /// The job's settings for attaching to this node, as JSON on one line.
    func json(token: String, _ backend: JobBackend) -> String {
        JSONWriter.object {
            route(for: backend).write(node: uri, issuer: issuer, to: &$0)
            $0.field("token", token)
            $0.field("orphan_seconds", backend.orphanSeconds)
        }
    }
}

/// Where a job dials to reach one node.
struct JobRoute: Codable, Sendable {
    let host: String
    let port: Int
    let proxyHost: String?
    let proxyPort: Int

    /// Writes the fields of `Contact` in `attach.py`.
    func write(node uri: String, issuer: String, to object: inout JSONWriter) {
        object.field("host", host)
        object.field("port", port)
        object.field("proxy_host", proxyHost)
        object.field("proxy_port", proxyPort)
        object.field("node", uri)
        object.field("issuer", issuer)
    }
}

extension Submission {
    var script: String {
        JobScript.text(
            name: name, setup: recipe.setup, contact: contact, command: recipe.commandJSON, gpuSettings: recipe.gpuJSON,
            replicas: replicas)
    }
}

extension JobRecipe {
    /// The fields of `GPUSettings` in `gpus.py`, on one line. They are no part of the contact, which a node sends to endpoints.
    fileprivate var gpuJSON: String {
        JSONWriter.object {
            if let gpuMemoryFraction { $0.field("memory_fraction", gpuMemoryFraction) }
            if let gpuCheck { $0.field("check", gpuCheck) }
            $0.field("count", gpus)
        }
    }

    /// Its command as a list, or those of a shared job as an object, on one line.
    var commandJSON: String {
        func list(_ words: [String]) -> String { "[\(words.map { jsonQuoted($0) }.joined(separator: ","))]" }
        guard let commands else { return list(command) }
        let members = commands.sorted { $0.key < $1.key }.map { "\(jsonQuoted($0.key)):\(list($0.value))" }
        return "{\(members.joined(separator: ","))}"
    }
}

/// The script of a job: it runs the site's `setup`, and then `attach.py`.
enum JobScript {
    /// The folder of the jobs' logs, as a word of the shell.
    static let logFolder = #""$HOME"/.meshnode/jobs"#

    /// A job's log, as its user would type it on the cluster.
    static func logFile(of name: String) -> String { "~/.meshnode/jobs/\(name).log" }

    /// The Python modules of a shared job, and of a server on several hosts. Each imports only those before it.
    private static let modules = """
        # module: workers
        \(String(cString: job_workers_module))
        # module: gpus
        \(String(cString: job_gpus_module))
        # module: background
        \(String(cString: job_background_module))
        # module: gpu_checks
        \(String(cString: job_gpu_checks_module))
        # module: strays
        \(String(cString: job_strays_module))
        # module: share
        \(String(cString: job_share_program))
        """

    /// Arguments replace a model's server and its setup. They mean nothing to a shared job, whose commands are an object.
    private static func argumentHandling(command: String) -> String {
        command.hasPrefix("{") ? "" : #"[ $# -eq 0 ] || meshnode_attach finished 0 "$@""#
    }

    /// - Parameters:
    ///   - contact: JSON on one line.
    ///   - command: the same.
    ///   - gpuSettings: the same.
    ///   - replicas: the same.
    static func text(name: String, setup: String?, contact: String, command: String, gpuSettings: String, replicas: String)
        -> String
    {
        // The settings are in no argument and no variable, where other users or `set -x` would show the token.
        """
        #!/bin/bash -l
        # Runs an inference server and attaches it to a MeshNode node. Its token works for one run.
        meshnode_log=\(logFolder)/\(name).log
        (umask 077 && mkdir -p "${meshnode_log%/*}" && : >>"$meshnode_log") 2>/dev/null || meshnode_log=$(mktemp)
        find \(logFolder) -name '*.log' -mtime +14 -delete 2>/dev/null
        meshnode_python=$(command -v python3)
        meshnode_attach() {
            for meshnode_python in "$meshnode_python" python3 python3.{14..9} ""; do
                "$meshnode_python" -I -c 'import ssl, sys; sys.exit(sys.version_info < (3, 9))' 2>/dev/null && break
            done
            if [ -z "$meshnode_python" ]; then
                echo "meshnode: $(hostname) has no Python 3.9 or later: load one in setup" | tee -a "$meshnode_log"
                exit 1
            fi
            exec "$meshnode_python" -I - "$meshnode_log" "$@" 3<<'END_OF_SETTINGS' 4<<'END_OF_SHARING' <<'END_OF_PROGRAM'
        \(contact)
        \(command)
        \(gpuSettings)
        \(replicas)
        END_OF_SETTINGS
        \(modules)END_OF_SHARING
        \(String(cString: job_attach_program))END_OF_PROGRAM
        }
        \(argumentHandling(command: command))
        # If setup exits the shell, as under `set -e`, report its exit code to the node.
        trap 'meshnode_status=$?; set +eux; meshnode_attach aborted $meshnode_status >/dev/null' EXIT
        trap 'trap - EXIT; exit 143' TERM
        eval \(shellQuoted(setup ?? ":")) </dev/null >>"$meshnode_log" 2>&1
        meshnode_status=$?
        set +eux
        trap - EXIT TERM
        meshnode_attach finished $meshnode_status

        """
    }
}

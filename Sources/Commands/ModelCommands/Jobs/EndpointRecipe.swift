import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Globus
import NodeFolder
import OperatingSystem
import Trust

/// The file that fixes, at a Globus Compute endpoint, what the jobs of a model or of a shared job run.
///
/// No task can change that file. So `add` writes a copy, which the endpoint's owner installs.
struct EndpointRecipe {
    private let path: String
    private let fileName: String
    /// Nil if there is no such file yet.
    private let bytes: [UInt8]?

    /// Below the home of the endpoint's user, unless MESHNODE_JOBS is changed.
    private static let installedFolder = ".meshnode/models"

    /// - Parameter name: that of the model or the shared job.
    init(of name: String, _ change: NodeFileChange) {
        let folder = change.invocation.text(JobOptions.recipeDirectory).map { JoinFolder($0).path }
        fileName = "\(EndpointTemplates.label(of: name)).json"
        path = "\(folder ?? "\(change.folder.path)/\(JobBackend.recipeFolder)")/\(fileName)"
        bytes = try? PublicFile.read(path)
    }

    /// Writes the recipe of a model's own jobs.
    func write(_ settings: [Setting], of model: String, in change: inout NodeFileChange) throws(CommandFailure) {
        let text = try merge(settings, into: [])
        let label = EndpointTemplates.label(of: model)
        let isInUse = change.configuration.submittedJobs.contains { EndpointTemplates.label(of: $0.name) == label }
        if isInUse, let bytes, bytes != text { try requireReplace(change) }
        change.stage(text, at: path, isSecret: false)
    }

    /// Adds a model's command to the recipe of a shared job, and keeps those of its other models.
    ///
    /// - Parameter job: nil to keep what the job asks for.
    func add(_ command: [String], of model: String, job: [Setting]?, isNew: Bool, in change: inout NodeFileChange)
        throws(CommandFailure)
    {
        let settings = (job ?? []) + [Setting("commands", .object([Setting(model, .texts(command))]))]
        guard !isNew else { return change.stage(try merge(settings, into: []), at: path, isSecret: false) }
        guard let bytes, let written = try? JSON5Reader.read(bytes).root else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(path) should have the shared job's recipe: copy it there from the endpoint, or give --recipe-directory"
            )
        }
        let isOffered = change.configuration.models.contains { $0.id == model }
        let oldCommand = isOffered ? written["commands"]?[model]?.json : nil
        let changesJob = job?.contains { written[$0.key]?.json != $0.value.inline } == true
        if changesJob || oldCommand != nil && oldCommand != SettingValue.texts(command).inline { try requireReplace(change) }
        change.stage(try merge(settings, into: bytes), at: path, isSecret: false)
    }

    /// Nil if it was written to where an endpoint of this user reads it.
    var installationNote: String? {
        guard path != "\(Environment.value("HOME") ?? "")/\(Self.installedFolder)/\(fileName)" else { return nil }
        let note = EndpointFolder.accessNote(ConfigurationFile.directory(of: path), option: JobOptions.recipeDirectory.name)
        return "install its recipe on the login node, as the endpoint's user:\n"
            + "    \(Self.installCommand(path: path, fileName: fileName))" + (note.map { "\n  \($0)" } ?? "")
    }

    static func installCommand(path: String, fileName: String) -> String {
        "install -D -m 644 \(shellWord(path)) ~/\(installedFolder)/\(fileName)"
    }

    private func requireReplace(_ change: NodeFileChange) throws(CommandFailure) {
        guard !change.invocation.flag(AddOptions.replace) else { return }
        throw CommandFailure(
            exitCode: 1, message: "\(path) is in use, with other settings: give --replace to overwrite them")
    }

    private func merge(_ settings: [Setting], into text: [UInt8]) throws(CommandFailure) -> [UInt8] {
        do throws(SettingsError) { return try JSONSettings.merge(settings, into: text) } catch {
            throw CommandFailure(exitCode: 1, message: "\(path): \(error.message)")
        }
    }
}

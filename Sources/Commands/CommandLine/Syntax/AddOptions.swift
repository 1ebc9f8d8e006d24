import Base
import OperatingSystem

/// The arguments of `meshnode add` that all its forms have, and those of `meshnode remove`.
package enum AddOptions {
    package static let source = PositionalSpecification(
        name: "SOURCE", summary: "a service's URL, a model's name on Hugging Face, or a model's folder")
    package static let removed = PositionalSpecification(
        name: "NAME", summary: "a model, a service's URL, a model group or a shared job")

    package static let config = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE", summary: "the node's configuration (default: this machine's)")
    package static let dryRun = OptionSpecification(name: "--dry-run", value: .flag, summary: "only print the change")
    package static let name = OptionSpecification(
        name: "--name", value: .text, placeholder: "ID", summary: "the model's name for users")
    package static let replace = OptionSpecification(
        name: "--replace", value: .flag, summary: "replace the entry that has this name")
    package static let offer = OptionSpecification(
        name: "--offer", value: .choice(["me", "site", "federation"]), placeholder: "WHOM",
        summary: "who may use the model (default: me for a service with a key, otherwise as offerModels says)")
    package static let user = OptionSpecification(
        name: "--user", value: .text, placeholder: "NAME", summary: "let only you and this person use the model; repeatable",
        isList: true)
    package static let removeInUse = OptionSpecification(
        name: "--force", value: .flag, summary: "remove it even if it has requests or unfinished batches")

    /// The options that apply whatever is added.
    package static let common = [config, dryRun, name, replace, offer, user]

    static let specification = CommandSpecification(
        name: .add, summary: "offer a service's models, or run a model as jobs",
        discussion: "Writes an entry into the node's file, checks it, and reloads the node. See \(ManualPage.add).",
        positionals: [source], options: common + ServiceOptions.all + JobOptions.all)

    static let removal = CommandSpecification(
        name: .remove, summary: "stop offering a model or a service",
        discussion:
            "Removes the entry from the node's file, deletes its stored key, and reloads the node. The model's jobs end after their last request.",
        positionals: [removed], options: [config, dryRun, removeInUse])
}

extension Invocation {
    /// Fails if one of these options was given, because it would have no effect.
    ///
    /// - Parameter reason: follows the option's name.
    package func refuse(_ options: [OptionSpecification], _ reason: String) throws(CommandFailure) {
        guard let option = options.first(where: has) else { return }
        throw CommandFailure(exitCode: 2, message: "\(command.rawValue): \(option.name) \(reason)")
    }

    package func has(_ option: OptionSpecification) -> Bool { text(option) != nil || list(option) != nil || flag(option) }
}

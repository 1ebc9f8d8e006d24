import Base
import CommandLine
import Configuration
import OperatingSystem

/// The member `table` of a request, made from a command's options.
enum TableRequest {
    /// Returns nil if no option says that the file is a table.
    static func forSubmit(_ invocation: Invocation) throws(CommandFailure) -> WireValue? {
        let isGiven = { invocation.text($0) != nil || invocation.list($0) != nil }
        guard let given = OptionSpecification.tableOptions.first(where: isGiven) else { return nil }
        guard isGiven(.tableModel) else {
            throw CommandFailure(
                exitCode: 2, message: "batch submit: \(given.name) needs --model; meshnode models lists them")
        }
        var table = object([
            "model": value(.tableModel, invocation), "parameters": parameters(invocation),
            "prompt": value(.prompt, invocation), "system": value(.systemPrompt, invocation),
            "choices": invocation.text(.choices).map(names), "columns": invocation.text(.columns).map(names),
            "first_rows": value(.firstRows, invocation), "where": try filter(invocation),
        ])
        for (field, option) in OptionSpecification.reading {
            if let value = value(option, invocation) { table = table.with(field, value) }
        }
        return table
    }

    static func forRetry(_ invocation: Invocation) -> WireValue {
        object(["model": value(.tableModel, invocation), "parameters": parameters(invocation)])
    }

    private static func filter(_ invocation: Invocation) throws(CommandFailure) -> WireValue? {
        guard let text = invocation.text(.rowFilter) else { return nil }
        let parts = text.split(separator: "=", maxSplits: 1)
        guard parts.count == 2 else {
            throw CommandFailure(
                exitCode: 2, message: "--where must be COLUMN=VALUE, such as answer=yes, not \(Quoting.excerpt(text))")
        }
        return .members(["column": .string(String(parts[0])), "values": names(String(parts[1]))])
    }

    private static func object(_ members: KeyValuePairs<String, WireValue?>) -> WireValue {
        .dictionary(members.compactMap { name, value in value.map { WirePair(name, $0) } })
    }

    private static func parameters(_ invocation: Invocation) -> WireValue {
        .dictionary(
            OptionSpecification.sampling.compactMap { field, option in value(option, invocation).map { WirePair(field, $0) }
            })
    }

    private static func value(_ option: OptionSpecification, _ invocation: Invocation) -> WireValue? {
        if let texts = invocation.list(option) { return .list(texts.map { .string($0) }) }
        return switch option.value {
        case .integer: invocation.integer(option).map { .integer(Int64($0)) }
        case .number: invocation.number(option).map { .double($0) }
        default: invocation.text(option).map { .string($0) }
        }
    }

    /// `yes, no` → `["yes", "no"]`
    private static func names(_ list: String) -> WireValue {
        .list(list.split(separator: ",").map { .string($0.split(separator: " ").joined(separator: " ")) })
    }
}

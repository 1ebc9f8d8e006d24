import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem

/// `meshnode variant MODEL VARIANT`: moves a site's embeddings under a name to other weights.
package enum VariantCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let setting = VariantSetting(
            model: invocation.positional(CommandSpecification.model) ?? "",
            variant: invocation.positional(CommandSpecification.variant) ?? "")
        let body = try NodeClient(invocation).post("/mesh/variant", setting)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let moved = try decode(VariantSetting.self, body)
        Output.write(
            "embeddings of \(Quoting.cut(moved.model, scalars: 200)) now come from variant \(Quoting.cut(moved.variant)): "
                + "indexes of another variant must be made again\n")
    }
}

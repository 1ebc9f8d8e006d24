import Base
import Globus

/// What a user of FIRST asks to have run: a file of requests on a site's file system.
struct SiteBatchOrder: Equatable, Sendable {
    var inputFile: String
    var model: String
    /// nil: where the function puts it.
    var outputFolder: String?

    /// Bytes of a body.
    static let bytesAllowed = 16_384

    /// Reads a body as FIRST does: these three members and no other.
    ///
    /// - Throws: 422 with each fault.
    init(_ body: [UInt8]) throws(APIError) {
        guard let value = try? WireJSON.parse(body), let members = value.pairs else {
            throw APIError([.init(field: "body", message: "Input should be a valid dictionary", type: "dict_type")])
        }
        var faults: [FirstControl.Fault] = []
        func text(_ name: String, isRequired: Bool) -> String? {
            guard let value = value[name], isRequired || !value.isNull else {
                if isRequired { faults.append(.init(field: name, message: "Field required", type: "missing")) }
                return nil
            }
            guard let text = value.text else {
                faults.append(.init(field: name, message: "Input should be a valid string", type: "string_type"))
                return nil
            }
            if text.isEmpty {
                faults.append(
                    .init(field: name, message: "String should have at least 1 character", type: "string_too_short"))
            }
            return text
        }
        let input = text("input_file", isRequired: true)
        let model = text("model", isRequired: true)
        outputFolder = text("output_folder_path", isRequired: false)
        let known = ["input_file", "model", "output_folder_path"]
        for case let name? in members.map(\.key.text) where !known.contains(name) {
            let field = String(name.prefix(100))
            faults.append(.init(field: field, message: "Extra inputs are not permitted", type: "extra_forbidden"))
        }
        guard let input, let model, faults.isEmpty else { throw APIError(Array(faults.prefix(20))) }
        inputFile = input
        self.model = model
    }

    init(inputFile: String, model: String, outputFolder: String?) {
        self.inputFile = inputFile
        self.model = model
        self.outputFolder = outputFolder
    }
}

/// The options of `meshnode add` for a service, and for a model group.
package enum ServiceOptions {
    package static let keyFile = OptionSpecification(
        name: "--key-file", value: .text, placeholder: "FILE",
        summary: "a file with the service's API key; - for standard input")
    package static let keyHeader = OptionSpecification(
        name: "--key-header", value: .text, placeholder: "NAME", summary: "send the key in this header, such as api-key")
    package static let header = OptionSpecification(
        name: "--header", value: .text, placeholder: "TEXT", summary: "a fixed header, as \"Name: value\"; repeatable",
        isList: true)
    package static let model = OptionSpecification(
        name: "--model", value: .text, placeholder: "NAME", summary: "only this model of the service, or a pattern with *")
    package static let roots = OptionSpecification(
        name: "--ca", value: .text, placeholder: "FILE", summary: "the root of the service's certificate, in PEM")
    package static let member = OptionSpecification(
        name: "--member", value: .text, placeholder: "MODEL",
        summary: "make SOURCE a model group with this model in it; repeatable",
        isList: true)

    package static let ofService = [keyFile, keyHeader, header, model, roots]
    static let all = ofService + [member]
}

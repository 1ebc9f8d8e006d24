import Base
import Routing
import Transport

extension OpenAPIDocument {
    /// What a status means on a route where models answer; what servers say themselves is passed on.
    private static let inferenceErrors = [
        (400, "The request is wrong: `param` names the field"), (404, "No site has the model, or none that can be reached"),
        (413, "The body is too large"), (429, "A limit is reached; `Retry-After` says when to come again"),
        (502, "The servers that were tried failed"),
        (503, "The model does not run, or all places are taken; see `Retry-After`"),
        (504, "The answer did not come in time"),
    ]

    /// Answers, and errors in the words of the route's dialect.
    static func write(_ answers: [OperationDescription.Answer], of entry: RouteEntry, to responses: inout JSONWriter) {
        for status in answers.map(\.status).uniqued {
            responses.key("\(status)")
            responses.object {
                $0.field("description", status < 300 ? "The answer" : "Status \(status)")
                if entry.route.inference != nil { writeOrigin(to: &$0) }
                $0.key("content")
                $0.object { content in
                    for answer in answers where answer.status == status {
                        content.key(answer.type)
                        content.object {
                            guard let schema = answer.schema else { return }
                            $0.key("schema")
                            schema.write(to: &$0)
                        }
                    }
                }
            }
        }
        var errors: [(String, String)] = []
        if let role = entry.role {
            errors.append(("401", "The token is missing or not known"))
            errors.append(("403", role > .user ? "The role \(role.name) is needed" : "Not allowed to you"))
        }
        if entry.route.inference != nil { errors += inferenceErrors.map { ("\($0.0)", $0.1) } }
        errors.append(("default", "Any other error"))
        for (status, text) in errors where !answers.contains(where: { "\($0.status)" == status }) {
            responses.key(status)
            responses.object {
                $0.field("description", text)
                $0.key("content")
                $0.object {
                    $0.key("application/json")
                    $0.object {
                        $0.key("schema")
                        Schema.named(errorName(entry.route.dialect)).write(to: &$0)
                    }
                }
            }
        }
    }

    private static func writeOrigin(to response: inout JSONWriter) {
        response.key("headers")
        response.object { headers in
            for (name, text) in [
                ("X-Request-Id", "the request's id, as its receipt has it"), ("X-Mesh-Site", "the site that ran it"),
                ("X-Mesh-Variant", "revision and dtype of the model, as known"), ("X-Mesh-Route", "why that site"),
                ("Deprecation", "when the model ends or ended (RFC 9745)"), ("Sunset", "the same moment (RFC 8594)"),
            ] {
                headers.key(name)
                headers.object {
                    $0.field("description", text)
                    $0.key("schema")
                    Schema.text.write(to: &$0)
                }
            }
        }
    }

    private static func errorName(_ dialect: Dialect) -> String {
        switch dialect {
        case .openAI, .responses: "Error"
        case .anthropic: "AnthropicError"
        case .first: "FirstError"
        }
    }

    private static let errors: [(Dialect, Schema)] = [
        (
            .openAI,
            [
                "error": [
                    "message": .text, "type": .text, "param": .maybe(.text), "code": .maybe(.either([.text, .integer])),
                ]
            ]
        ),
        (.anthropic, ["type": .word(["error"]), "error": ["type": .text, "message": .text]]),
        (.first, ["error": ["code": .maybe(.text), "message": .text, "info": [:]]]),
    ]

    static func writeComponents(to components: inout JSONWriter) {
        components.key("securitySchemes")
        components.object {
            $0.key("bearer")
            $0.object {
                $0.field("type", "http")
                $0.field("scheme", "bearer")
                $0.field("description", "`Authorization: Bearer TOKEN`: a token of a login, an API key, or a static token")
            }
            $0.key("apiKey")
            $0.object {
                $0.field("type", "apiKey")
                $0.field("in", "header")
                $0.field("name", "x-api-key")
                $0.field("description", "The same token, as Anthropic's clients send it")
            }
        }
        components.key("schemas")
        components.object { schemas in
            for (name, schema) in errors.map({ (errorName($0.0), $0.1) }) + [("Model", .model), ("Receipt", .receipt)] {
                schemas.key(name)
                schema.write(to: &schemas)
            }
        }
    }
}

extension [Int] {
    fileprivate var uniqued: [Int] { reduce(into: []) { if !$0.contains($1) { $0.append($1) } } }
}

import Base
import Dialects
import OperatingSystem
import Transport

/// `GET /openapi.json`: the API in OpenAPI 3.1, generated from the route table so that the two cannot diverge.
enum OpenAPIDocument {
    /// Generates the document on the first request for it.
    final class Cache: Sendable {
        private let api: NodeAPI
        private let cached = Locked<String?>(nil)

        init(api: NodeAPI) { self.api = api }

        func send(_ call: HTTPCall) async {
            let text = cached.withLock { $0 } ?? OpenAPIDocument.text(of: api.registry.current.routes)
            cached.withLock { $0 = text }
            await call.json(text)
        }
    }

    static func text(of routes: [Route]) -> String { JSONWriter.object { write(routes, to: &$0) } }

    private static func write(_ routes: [Route], to root: inout JSONWriter) {
        root.field("openapi", "3.1.0")
        root.object("info") {
            $0.field("title", "MeshNode")
            $0.field("version", "1")
            $0.field(
                "description",
                "One node of a federation of inference sites. Any node accepts a request and routes it to the best site. "
                    + "Objects may have more fields than are described here: ignore unknown fields.")
        }
        root.array("servers") { $0.object { $0.field("url", "/") } }
        root.array("tags") { list in
            for group in OperationDescription.Group.allCases { list.object { $0.field("name", group.rawValue) } }
        }
        root.object("paths") { paths in
            for route in routes {
                write(route, isFirst: routes.first { $0.name == route.name }?.path == route.path, to: &paths)
            }
        }
        root.object("components") { writeComponents(to: &$0) }
    }

    private static func write(_ route: Route, isFirst: Bool, to paths: inout JSONWriter) {
        paths.object(route.template) { item in
            for operation in route.operations {
                let id = operationID(route, operation.method, isFirst: isFirst)
                item.object("\(operation.method)") { write(route, releasedIDs[id] ?? id, operation.description(), to: &$0) }
            }
        }
    }

    private static func write(
        _ route: Route, _ id: String, _ description: OperationDescription, to operation: inout JSONWriter
    ) {
        operation.field("operationId", id)
        operation.field("summary", description.summary)
        if let text = description.text { operation.field("description", text) }
        operation.field("tags", [description.group.rawValue])
        operation.array("security") { list in
            // FIRST's routes have no role, because their handlers check the token and answer in FIRST's format.
            guard route.role != nil || description.group == .first else { return }
            for scheme in ["bearer", "apiKey"] { list.object { $0.field(scheme, []) } }
        }
        operation.field("x-role", route.role?.name)
        write(description.parameters, of: route, to: &operation)
        if let body = description.body { write(body, to: &operation) }
        operation.object("responses") { write(description.responses, of: route, to: &$0) }
    }

    /// The IDs of routes that had only one method at their release. Generated clients are named after them.
    private static let releasedIDs = ["batch.get": "batch"]

    /// A unique operation ID, even for a route with several paths.
    private static func operationID(_ route: Route, _ method: HTTPMethod, isFirst: Bool) -> String {
        guard route.tail.isEmpty else { return route.name + route.tail.replacing("/", with: ".") }
        let name = route.operations.count == 1 ? route.name : "\(route.name).\(method)"
        return isFirst ? name : name + route.path.split(separator: "/").map { ".\($0)" }.joined()
    }

    private static func write(
        _ parameters: [OperationDescription.Parameter], of route: Route,
        to operation: inout JSONWriter
    ) {
        guard route.parameter != nil || !parameters.isEmpty else { return }
        operation.array("parameters") { list in
            if let pathName = route.parameter {
                list.object {
                    $0.field("name", pathName)
                    $0.field("in", "path")
                    $0.field("required", true)
                    $0.field("schema", schema: .name)
                }
            }
            for parameter in parameters {
                list.object {
                    $0.field("name", parameter.name)
                    $0.field("in", parameter.isHeader ? "header" : "query")
                    $0.field("description", parameter.text)
                    if parameter.isRequired { $0.field("required", true) }
                    $0.field("schema", schema: parameter.schema)
                }
            }
        }
    }

    private static func write(_ body: OperationDescription.Body, to operation: inout JSONWriter) {
        operation.object("requestBody") {
            $0.field("required", true)
            $0.object("content") {
                $0.object(body.type) {
                    $0.field("schema", schema: body.schema)
                    if let example = body.example {
                        $0.key("example")
                        $0.value(json: example)
                    }
                }
            }
        }
    }
}

extension OpenAPIDocument {
    /// Error statuses of inference routes. Errors from servers are passed through.
    private static let inferenceErrors = [
        (400, "The request is invalid: `param` names the field"),
        (404, "No site has the model, or none that can be reached"),
        (413, "The body is too large"), (429, "A limit is reached; `Retry-After` says when to retry"),
        (502, "The servers that were tried failed"),
        (503, "The model is not running, or all slots are busy; see `Retry-After`"),
        (504, "The request timed out"),
    ]

    /// Writes the responses, with errors in the route's dialect.
    static func write(_ responses: [OperationDescription.Response], of route: Route, to json: inout JSONWriter) {
        for status in responses.map(\.status).uniqued {
            json.object("\(status)") {
                $0.field("description", status < 300 ? "Success" : "Status \(status)")
                if route.kind.inference != nil { writeOrigin(to: &$0) }
                $0.object("content") { content in
                    for response in responses where response.status == status {
                        content.object(response.type) {
                            guard let schema = response.schema else { return }
                            $0.field("schema", schema: schema)
                        }
                    }
                }
            }
        }
        var errors: [(String, String)] = []
        if let role = route.role {
            errors.append(("401", "The credential is missing or unknown"))
            errors.append(("403", role > .user ? "The role \(role.name) is needed" : "Access denied"))
        }
        if route.kind.inference != nil { errors += inferenceErrors.map { ("\($0.0)", $0.1) } }
        errors.append(("default", "Any other error"))
        for (status, text) in errors where !responses.contains(where: { "\($0.status)" == status }) {
            json.object(status) {
                $0.field("description", text)
                $0.object("content") {
                    $0.object("application/json") {
                        $0.field("schema", schema: .named(errorName(route.kind.dialect)))
                    }
                }
            }
        }
    }

    private static func writeOrigin(to response: inout JSONWriter) {
        response.object("headers") { headers in
            for (name, text) in [
                ("X-Request-Id", "the request id, as in its receipt"), ("X-Mesh-Site", "the site that ran it"),
                ("X-Mesh-Variant", "revision and dtype of the model, as known, and the ID of its variant"),
                ("X-Mesh-Route", "why that site was chosen"),
                ("X-Mesh-Wait", "how long it waited in that site's queue, and why"),
                ("X-Mesh-Prompt", "shortened, if the server left out a part of the prompt"),
                ("Deprecation", "when the model is or was retired (RFC 9745)"), ("Sunset", "the same time (RFC 8594)"),
            ] {
                headers.object(name) {
                    $0.field("description", text)
                    $0.field("schema", schema: .text)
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
        components.object("securitySchemes") {
            $0.object("bearer") {
                $0.field("type", "http")
                $0.field("scheme", "bearer")
                $0.field("description", "`Authorization: Bearer TOKEN`: a login token, an API key, or a static token")
            }
            $0.object("apiKey") {
                $0.field("type", "apiKey")
                $0.field("in", "header")
                $0.field("name", "x-api-key")
                $0.field("description", "An API key or any other credential, as Anthropic's clients send it")
            }
        }
        components.object("schemas") { schemas in
            for (name, schema) in errors.map({ (errorName($0.0), $0.1) }) + [("Model", .model), ("Receipt", .receipt)] {
                schemas.field(name, schema: schema)
            }
        }
    }
}

import Base
import Routing
import Transport

/// `GET /openapi.json`: the API port in OpenAPI 3.1, made of the table of routes, so that neither can be without the other.
enum OpenAPIDocument {
    static let text = JSONWriter.object { root in
        root.field("openapi", "3.1.0")
        root.key("info")
        root.object {
            $0.field("title", "MeshNode")
            $0.field("version", "1")
            $0.field(
                "description",
                "One node of a federation of inference sites. Any node takes a request and sends it to the best site. "
                    + "Objects may have more fields than are described here: ignore those that you do not know.")
        }
        root.key("servers")
        root.array { $0.object { $0.field("url", "/") } }
        root.key("tags")
        root.array { list in
            for group in OperationDescription.Group.allCases { list.object { $0.field("name", group.rawValue) } }
        }
        root.key("paths")
        root.object { paths in for entry in RouteTable.entries { write(entry, to: &paths) } }
        root.key("components")
        root.object { writeComponents(to: &$0) }
    }

    /// As the document has it: what follows a prefix has a name in braces.
    static func path(of entry: RouteEntry) -> String {
        entry.isPrefix
            ? "\(entry.path){\(entry.route.description(entry.method, "\(entry.tail)").pathName)}\(entry.tail)"
            : "\(entry.path)"
    }

    private static func write(_ entry: RouteEntry, to paths: inout JSONWriter) {
        paths.key(path(of: entry))
        paths.object { item in
            for method in entry.methods {
                item.key("\(method)")
                item.object { write(entry, method, to: &$0) }
            }
        }
    }

    private static func write(_ entry: RouteEntry, _ method: HTTPMethod, to operation: inout JSONWriter) {
        let description = entry.route.description(method, "\(entry.tail)")
        operation.field("operationId", operationID(entry, method))
        operation.field("summary", description.summary)
        if let text = description.text { operation.field("description", text) }
        operation.field("tags", [description.group.rawValue])
        operation.key("security")
        operation.array { list in
            guard entry.role != nil else { return }
            for scheme in ["bearer", "apiKey"] { list.object { $0.field(scheme, []) } }
        }
        operation.field("x-role", entry.role?.name)
        write(description.parameters, of: entry, description.pathName, to: &operation)
        if let body = description.body { write(body, to: &operation) }
        operation.key("responses")
        operation.object { write(description.answers, of: entry, to: &$0) }
    }

    /// Of several paths of one route, each has its own.
    private static func operationID(_ entry: RouteEntry, _ method: HTTPMethod) -> String {
        let isFirst = RouteTable.entries.first { $0.route == entry.route }?.path.description == entry.path.description
        if entry.tail.utf8CodeUnitCount > 0 {
            return "\(entry.route).\("\(entry.tail)".dropFirst().replacing("/", with: "."))"
        }
        let name = entry.methods.count == 1 ? "\(entry.route)" : "\(entry.route).\(method)"
        return isFirst ? name : name + entry.path.description.split(separator: "/").map { ".\($0)" }.joined()
    }

    private static func write(
        _ parameters: [OperationDescription.Parameter], of entry: RouteEntry, _ pathName: String,
        to operation: inout JSONWriter
    ) {
        guard entry.isPrefix || !parameters.isEmpty else { return }
        operation.key("parameters")
        operation.array { list in
            if entry.isPrefix {
                list.object {
                    $0.field("name", pathName)
                    $0.field("in", "path")
                    $0.field("required", true)
                    $0.key("schema")
                    Schema.name.write(to: &$0)
                }
            }
            for parameter in parameters {
                list.object {
                    $0.field("name", parameter.name)
                    $0.field("in", parameter.isField ? "header" : "query")
                    $0.field("description", parameter.text)
                    if parameter.isRequired { $0.field("required", true) }
                    $0.key("schema")
                    parameter.schema.write(to: &$0)
                }
            }
        }
    }

    private static func write(_ body: OperationDescription.Body, to operation: inout JSONWriter) {
        operation.key("requestBody")
        operation.object {
            $0.field("required", true)
            $0.key("content")
            $0.object {
                $0.key(body.type)
                $0.object {
                    $0.key("schema")
                    body.schema.write(to: &$0)
                    if let example = body.example {
                        $0.key("example")
                        $0.value(json: example)
                    }
                }
            }
        }
    }
}

import Base
import Testing
import Transport
import Trust

@testable import Emulation

/// A Globus emulation and a client, each on its own event loop.
struct GlobusHarness {
    static let gateway = "11111111-1111-4111-8111-111111111111"
    static let node = "22222222-2222-4222-8222-222222222222"
    static let native = "33333333-3333-4333-8333-333333333333"
    static let endpoint = "e0000000-0000-4000-8000-000000000001"
    static let policy = "99999999-9999-4999-8999-999999999999"
    static let group = "90000000-0000-4000-8000-000000000001"
    static let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
    /// The PKCE challenge of `verifier` (RFC 7636, appendix B).
    static let challenge = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"

    let emulation: GlobusEmulationHandle
    let client: Worker
    private let upstream: Upstream

    init(_ change: (inout GlobusEmulationSettings) -> Void = { _ in }) throws {
        var settings = try Self.settings()
        change(&settings)
        emulation = try GlobusEmulation.start(settings)
        client = try Worker(index: 0)
        client.start()
        upstream = Upstream(target: HostAndPort(host: "127.0.0.1", port: emulation.address.port), tls: nil)
    }

    func stop() async {
        await emulation.stop()
        client.stop()
    }

    /// Runs a test with an emulation, and stops it afterwards.
    static func run(
        _ change: (inout GlobusEmulationSettings) -> Void = { _ in }, _ body: (GlobusHarness) async throws -> Void
    ) async throws {
        let harness = try GlobusHarness(change)
        do {
            try await body(harness)
        } catch {
            await harness.stop()
            throw error
        }
        await harness.stop()
    }

    static func settings() throws -> GlobusEmulationSettings {
        let text = """
            {"clients": [
               {"id": "\(gateway)", "secret": "gateway-secret", "kind": "confidential", "redirects": ["http://127.0.0.1/back"]},
               {"id": "\(node)", "secret": "node-secret"},
               {"id": "\(native)", "secret": null, "kind": "native", "redirects": ["http://127.0.0.1/back"]}],
             "users": [
               {"username": "alice@anl.gov", "sub": "a11ce000-0000-4000-8000-000000000001", "name": "Alice Example",
                "idp": "a0000000-0000-4000-8000-00000000a271", "idpName": "Argonne National Laboratory",
                "tokens": ["Ag-alice", {"token": "Ag-expired", "expiresInSeconds": -1}],
                "groups": [{"id": "\(group)", "name": "inference-users", "status": "active"},
                           {"id": "90000000-0000-4000-8000-000000000002", "name": "others", "status": "pending"}],
                "policies": {"\(policy)": true}, "authTime": 60},
               {"username": "bob@uchicago.edu", "sub": "b0b00000-0000-4000-8000-000000000001", "domain": "cs.uchicago.edu",
                "tokens": ["Ag-bob"]}],
             "endpoints": [{"id": "\(endpoint)", "name": "test", "workers": 2}],
             "rateLimit": {"requests": 1000000, "seconds": 10}, "pollLatencySeconds": 0}
            """
        return try GlobusEmulationSettings(configuration: Array(text.utf8), path: "test.json")
    }

    struct Response: Sendable {
        var status: Int
        var server: String?
        var retryAfter: String?
        var location: String?
        var body: [UInt8]
        var text: String { String(decoding: body, as: UTF8.self) }
        var json: WireValue { get throws { try WireJSON.parseStrictly(body) } }
    }

    func send(
        _ method: StaticString, _ target: String, authorization: String? = nil, body: [UInt8] = [],
        accept: String = "application/json"
    ) async throws(TransportError) -> Response {
        let upstream = upstream
        let result: Result<Response, TransportError> = await client.run { context in
            do throws(TransportError) {
                let connection = try await context.pool.acquire(upstream, fresh: true)
                defer { connection.stream.close() }
                connection.startRequest(method, target)
                if let authorization { connection.field("Authorization", authorization) }
                connection.field("Accept", accept)
                connection.field("Content-Length", body.count)
                connection.endFields()
                connection.stream.output.append(body)
                try await connection.stream.flush()
                let status = try await connection.readHead(deadline: .max)
                func field(_ name: HTTPFieldName) -> String? {
                    connection.head.first(name).map { String(decoding: connection.headBytes[$0], as: UTF8.self) }
                }
                var response = Response(
                    status: status, server: field(.server), retryAfter: field(.retryAfter), location: field(.location),
                    body: [])
                while let part = try await connection.nextBodyPart(deadline: .max) { response.body.append(contentsOf: part) }
                return .success(response)
            } catch { return .failure(error) }
        }
        return try result.get()
    }

    static func basic(_ id: String, _ secret: String) -> String { "Basic \(Base64.encode(Array("\(id):\(secret)".utf8)))" }
    static let asGateway = basic(gateway, "gateway-secret")
    static let asNode = basic(node, "node-secret")

    func form(_ path: String, _ fields: [(String, String)], as authorization: String? = asGateway) async throws -> Response {
        let body = fields.map { "\(percentEncoded($0.0))=\(percentEncoded($0.1))" }.joined(separator: "&")
        return try await send("POST", path, authorization: authorization, body: Array(body.utf8))
    }

    func introspect(_ token: String, _ more: [(String, String)] = [], as client: String = asGateway) async throws
        -> WireValue
    {
        try await form("/v2/oauth2/token/introspect", [("token", token)] + more, as: client).json
    }

    /// Fetches a client's token for Compute.
    func computeToken(as client: String = asNode) async throws -> String {
        let scope = "https://auth.globus.org/scopes/facd7ccc-c5f4-42aa-916b-a0e270e2c2a9/all"
        let response = try await form(
            "/v2/oauth2/token", [("grant_type", "client_credentials"), ("scope", scope)], as: client)
        return try #require(try response.json["access_token"]?.text)
    }

    func get(_ path: String, _ token: String) async throws -> Response {
        try await send("GET", path, authorization: "Bearer \(token)")
    }

    func post(_ path: String, _ value: WireValue, _ token: String) async throws -> Response {
        try await send("POST", path, authorization: "Bearer \(token)", body: Array(value.pythonJSON.utf8))
    }

    static func registration(_ name: String, code: String, serialized: Bool = true) -> WireValue {
        [
            "function_name": .string(name), "function_code": .string(code), "serialized": .bool(serialized),
            "meta": ["python_version": "3.11.7", "sdk_version": "4.19.0", "serde_identifier": "st"],
        ]
    }

    /// Registers source text and returns its id.
    func register(_ name: String = "f", source: String, _ token: String) async throws -> String {
        let code = GlobusCompute.packed("st\n\(name):\(source)")
        let response = try await post("/v3/functions", Self.registration(name, code: code), token)
        return try #require(try response.json["function_uuid"]?.text)
    }

    /// A task's positional and keyword arguments, serialized as JSON.
    static func arguments(_ arguments: String = "[]") -> WireValue {
        .string(GlobusCompute.packed("11\n" + arguments) + GlobusCompute.packed("11\n{}"))
    }

    static let json: WireValue = ["globus_compute_sdk.serialize.JSONData"]

    /// Submits one task and returns its id.
    func submit(
        _ function: String, _ arguments: String = "[]", serializers: WireValue? = json, _ token: String
    ) async throws -> String {
        let tasks = WireValue.dictionary([WirePair(function, [Self.arguments(arguments)])])
        var members = [WirePair("create_queue", false), WirePair("tasks", tasks)]
        if let serializers { members.append(WirePair("result_serializers", serializers)) }
        let response = try await post("/v3/endpoints/\(Self.endpoint)/submit", .dictionary(members), token)
        #expect(response.status == 200, "\(response.text)")
        return try #require(try response.json["tasks"]?[function]?.items?.first?.text)
    }

    /// Polls a task until it is done and returns its final state.
    func outcome(_ task: String, _ token: String) async throws -> WireValue {
        while true {
            let response = try await post("/v2/batch_status", ["task_ids": [.string(task)]], token).json
            let reply = try #require(response["results"]?[task], "the task is not known")
            if reply["status"] == "success" || reply["status"] == "failed" { return reply }
        }
    }

    /// Registers a function, submits a task and waits for its outcome.
    func call(_ source: String, _ arguments: String = "[]", serializers: WireValue? = json) async throws -> WireValue {
        let token = try await computeToken()
        let function = try await register(source: source, token)
        return try await outcome(try await submit(function, arguments, serializers: serializers, token), token)
    }

    func fault(_ value: WireValue) async throws {
        let response = try await send("POST", "/emulation/faults", body: Array(value.pythonJSON.utf8))
        #expect(response.status == 200, "\(response.text)")
    }

    /// Seconds since the emulation's start.
    func time() async throws -> Double {
        let state = try await state()
        return try #require(state["time"]?.number)
    }

    func state() async throws -> WireValue { try await send("GET", "/emulation/state").json }
}

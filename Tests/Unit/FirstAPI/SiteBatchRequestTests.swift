import APITypes
import Base
import Globus
import Gossip
import Testing

@testable import API
@testable import FirstAPI

@Suite struct SiteBatchRequestTests {
    @Test func acceptsFIRSTsFields() throws {
        let full = try SiteBatchRequest(
            Array(#"{"input_file":"/p/in.jsonl","model":"m","output_folder_path":"/p/out"}"#.utf8))
        #expect(full == SiteBatchRequest(inputFile: "/p/in.jsonl", model: "m", outputFolder: "/p/out"))
        let minimal = try SiteBatchRequest(Array(#"{"input_file":"/p","model":"m","output_folder_path":null}"#.utf8))
        #expect(minimal.outputFolder == nil)
    }

    @Test(arguments: [
        ("[]", ["body"]), ("{", ["body"]), ("{}", ["input_file", "model"]),
        (#"{"input_file":1,"model":""}"#, ["input_file", "model"]),
        (#"{"input_file":"/p","model":"m","extra":1}"#, ["extra"]),
        (#"{"input_file":"/p","model":"m","output_folder_path":7}"#, ["output_folder_path"]),
    ])
    func rejectsInvalidBodies(_ body: String, _ fields: [String]) throws {
        let error = #expect(throws: APIError.self) { try SiteBatchRequest(Array(body.utf8)) }
        #expect(error?.status == 422 && error?.code == "invalid_request")
        let reportedFields = try WireJSON.parse(error?.info ?? "")["errors"]?.items?.compactMap { $0["field"]?.text }
        #expect(reportedFields == fields)
    }
}

@Suite struct SitePathsTests {
    private static let paths = SitePaths(directories: ["/eagle/batches", "/staging/{username}/"])

    @Test(arguments: ["/eagle/batches/a", "/eagle/batches/a b/ü.jsonl", "/staging/alice@x.org/in", "//eagle//batches/a"])
    func allows(_ path: String) { #expect(Self.paths.fault(of: path, username: "alice@x.org") == nil) }

    @Test(arguments: [
        "", "a", "eagle/batches/a", "/eagle/batches", "/eagle/batches2/a", "/eagle", "/eagle/batches/../x",
        "/eagle/batches/./x",
        "/eagle/batches/a\0", "/eagle/batches/a\nb", "/staging/bob@x.org/in", "/staging/{username}/in", "/etc/passwd",
        "/eagle/batches/" + String(repeating: "a", count: 4096),
    ])
    func refuses(_ path: String) { #expect(Self.paths.fault(of: path, username: "alice@x.org") != nil) }

    @Test(arguments: ["", "..", ".", "a/b"])
    func aUsernameCannotEscapeItsDirectory(_ username: String) {
        #expect(Self.paths.directories(of: username) == ["/eagle/batches"])
    }

    @Test func rootsEndAtTheUsernameComponent() {
        let paths = SitePaths(directories: ["/eagle/batches", "/home/{username}/batches/in", "/data/{username}-files"])
        #expect(paths.roots(of: "alice@x.org") == ["/eagle/batches", "/home/alice@x.org", "/data/alice@x.org-files"])
        #expect(paths.roots(of: "a/b") == ["/eagle/batches"])
    }

    @Test func withoutDirectoriesNoPathIsAllowed() {
        #expect(SitePaths(directories: []).fault(of: "/anywhere", username: "u") != nil)
    }
}

@Suite struct SiteBatchArgumentTests {
    private static let id = StoredObjectID(.siteBatch, at: NodeID(site: "site-a", node: "n1"))

    private func payload(_ style: FunctionStyle, folder: String?) throws -> WireValue {
        let target = SiteBatchTarget(
            endpoint: "e", style: style, function: { nil }, upstreamModel: "served",
            paths: SitePaths(directories: ["/d"]), maxActivePerUser: 1, serverJSON: #"{"url":"http://127.0.0.1:8000"}"#,
            callbackURL: "https://node")
        let request = SiteBatchRequest(inputFile: "/d/in", model: "m", outputFolder: folder)
        let text = SiteBatches.arguments(
            request, Self.id, username: "alice@x.org", at: target, secret: style == .first ? nil : "secret")
        // The packed form is a length, the serializer's prefix and the list of arguments.
        let start = try #require(text.firstIndex(of: "["))
        let end = try #require(text.firstRange(of: "]5\n11\n{}")?.lowerBound)
        return try #require(try WireJSON.parse(String(text[start...end])).items?.first)
    }

    /// Captured from FIRST itself.
    @Test func firstsFunctionGetsOnlyFIRSTsPayload() throws {
        let value = try payload(.first, folder: nil)
        #expect(value.pairs?.map(\.key.text) == ["model_params", "batch_id", "username"])
        #expect(value["model_params"] == .members(["input_file": .string("/d/in"), "model": .string("served")]))
        let name = try #require(value["batch_id"]?.text)
        #expect(name.utf8.count == 36 && name.split(separator: "-").map(\.count) == [8, 4, 4, 4, 12])
    }

    @Test func meshNodesFunctionGetsACallbackURL() throws {
        let value = try payload(.meshnode, folder: "/d/out")
        #expect(value["model_params"]?["output_folder_path"]?.text == "/d/out")
        #expect(value["meshnode"]?["callback"]?["url"]?.text == "https://node/resource_server/api/meshnode/batch/\(Self.id)")
        #expect(value["meshnode"]?["server"]?["url"]?.text == "http://127.0.0.1:8000")
    }
}

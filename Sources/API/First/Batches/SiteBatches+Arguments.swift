import Base
import Globus

extension SiteBatches {
    /// Where our function tells how far it is; the batch's id follows.
    static let reportPath = "/resource_server/api/meshnode/batch/"

    /// What the function is called with: FIRST's payload (FIRST.md §2.1), and for ours a member `meshnode` beside it.
    ///
    /// - Parameter secret: what our function proves itself by; nil: it is FIRST's.
    static func arguments(
        _ order: SiteBatchOrder, _ id: KeptID, username: String, at place: SiteBatchPlace, secret: String?
    ) -> String {
        var parameters = [
            WirePair("input_file", .string(order.inputFile)), WirePair("model", .string(place.upstreamModel)),
        ]
        if let folder = order.outputFolder { parameters.append(WirePair("output_folder_path", .string(folder))) }
        var payload = [
            WirePair("model_params", .dictionary(parameters)), WirePair("batch_id", .string(id.uuid)),
            WirePair("username", .string(username)),
        ]
        if let secret {
            func text(_ text: String?) -> WireValue { text.map { .string($0) } ?? .null }
            let callback: WireValue = .members([
                "url": .string(place.callbackURL + reportPath + "\(id)"), "token": .string(secret),
                "ca": text(place.callbackCA), "proxy": text(place.callbackProxy),
            ])
            payload.append(
                WirePair(
                    "meshnode",
                    .members([
                        "version": .integer(1), "server": (try? WireJSON.parse(place.serverJSON)) ?? .null,
                        "directories": .list(place.paths.directories(of: username).map { .string($0) }),
                        "roots": .list(place.paths.roots(of: username).map { .string($0) }),
                        "callback": callback,
                    ])))
        }
        return TaskArguments.encode(arguments: [.dictionary(payload)])
    }
}

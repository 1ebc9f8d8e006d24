/// A static file of the web console. The files live in `Page` and are embedded unchanged in the binary.
public struct ConsoleFile: Sendable {
    public let contentType: StaticString
    public let bytes: [UInt8]

    /// The page itself.
    public static let page = ConsoleFile(contentType: "text/html; charset=utf-8", bytes: PackageResources.index_html)

    /// The scripts, styles and images that the page loads, by file name.
    public static let parts: [String: ConsoleFile] = [
        "base.css": style(PackageResources.base_css),
        "batches.js": script(PackageResources.batches_js),
        "blocks.js": script(PackageResources.blocks_js),
        "chart.js": script(PackageResources.chart_js),
        "dialog.js": script(PackageResources.dialog_js),
        "dom.js": script(PackageResources.dom_js),
        "federation.js": script(PackageResources.federation_js),
        "format.js": script(PackageResources.format_js),
        "icon.svg": image(PackageResources.icon_svg),
        "known.js": script(PackageResources.known_js),
        "log.js": script(PackageResources.log_js),
        "main.js": script(PackageResources.main_js),
        "map.css": style(PackageResources.map_css),
        "map.js": script(PackageResources.map_js),
        "marks.js": script(PackageResources.marks_js),
        "mesh.js": script(PackageResources.mesh_js),
        "model.js": script(PackageResources.model_js),
        "models.js": script(PackageResources.models_js),
        "node.js": script(PackageResources.node_js),
        "overview.js": script(PackageResources.overview_js),
        "parts.css": style(PackageResources.parts_css),
        "parts.js": script(PackageResources.parts_js),
        "places.js": script(PackageResources.places_js),
        "request.js": script(PackageResources.request_js),
        "requests.js": script(PackageResources.requests_js),
        "site.js": script(PackageResources.site_js),
        "sites.js": script(PackageResources.sites_js),
        "stream.js": script(PackageResources.stream_js),
        "troubles.js": script(PackageResources.troubles_js),
        "try.js": script(PackageResources.try_js),
        "usage.js": script(PackageResources.usage_js),
        "words.js": script(PackageResources.words_js),
    ]

    private static func script(_ bytes: [UInt8]) -> ConsoleFile {
        ConsoleFile(contentType: "text/javascript; charset=utf-8", bytes: bytes)
    }

    private static func style(_ bytes: [UInt8]) -> ConsoleFile {
        ConsoleFile(contentType: "text/css; charset=utf-8", bytes: bytes)
    }

    private static func image(_ bytes: [UInt8]) -> ConsoleFile {
        ConsoleFile(contentType: "image/svg+xml", bytes: bytes)
    }
}

extension OptionSpecification {
    // MARK: Options for the federation's operator

    package static let reason = OptionSpecification(
        name: "--reason", value: .text, placeholder: "TEXT", summary: "the reason, visible to all members")
    package static let directory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR",
        summary: "the federation's directory, as written by federation create")
    package static let passphraseFile = OptionSpecification(
        name: "--passphrase-file", value: .text, placeholder: "FILE",
        summary: "a file with the passphrase of the root's key (default: MESHNODE_PASSPHRASE)")
    package static let keyURI = OptionSpecification(
        name: "--key-uri", value: .text, placeholder: "URI", summary: "the root key's URI, if it is stored externally")
    package static let nextKeyURI = OptionSpecification(
        name: "--next-key-uri", value: .text, placeholder: "URI",
        summary: "the new root key's URI, if it is stored externally")
    package static let siteRoot = OptionSpecification(
        name: "--root", value: .text, placeholder: "FILE",
        summary: "the site's own root, in PEM; several during a rollover")
    package static let removed = OptionSpecification(name: "--remove", value: .flag, summary: "remove the site's own root")
    package static let waitSeconds = OptionSpecification(
        name: "--wait-seconds", value: .number(0...3600), placeholder: "SECONDS",
        summary: "how long to wait for the nodes", fallback: "30")

    // MARK: Options for creating and joining a federation

    package static let foundingDirectory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR", summary: "the federation's folder (default: ./NAME)")
    package static let signingDirectory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR", summary: "the federation's folder", isRequired: true)
    package static let validDays = OptionSpecification(
        name: "--valid-days", value: .integer(1...36_500), placeholder: "N", summary: "the root certificate's lifetime",
        fallback: "3650")
    package static let caCertificate = OptionSpecification(
        name: "--ca-cert", value: .text, placeholder: "FILE", summary: "use this existing root certificate")
    package static let caKey = OptionSpecification(
        name: "--ca-key", value: .text, placeholder: "FILE", summary: "the key of --ca-cert, unless you give --key-uri")
    package static let requestOut = OptionSpecification(
        name: "--csr-out", value: .text, placeholder: "FILE",
        summary: "write a certificate request, to be signed manually")
    package static let certificateIn = OptionSpecification(
        name: "--cert-in", value: .text, placeholder: "FILE", summary: "the manually signed certificate")
    package static let firstSite = OptionSpecification(
        name: "--site", value: .label, placeholder: "SITE", summary: "set up the first node, at this site")
    package static let joiningSite = OptionSpecification(
        name: "--site", value: .label, placeholder: "SITE", summary: "with --csr-out: the site's name")
    package static let joiningFederation = OptionSpecification(
        name: "--federation", value: .text, placeholder: "NAME", summary: "with --csr-out: the federation's name")
    package static let signedSite = OptionSpecification(
        name: "--site", value: .label, placeholder: "SITE", summary: "the site's name", isRequired: true)
    package static let signedNode = OptionSpecification(
        name: "--node", value: .label, placeholder: "NAME", summary: "the node's name", isRequired: true)
    package static let nodeName = OptionSpecification(
        name: "--node", value: .label, placeholder: "NAME", summary: "the node's name (default: this machine's)")
    package static let nodeDirectory = OptionSpecification(
        name: "--node-directory", value: .text, placeholder: "DIR", summary: "the node's folder (default: ./SITE)")
    package static let joinDirectory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR",
        summary: "the node's folder (default: the folder of meshnode share, or ./SITE)")
    package static let offerModels = OptionSpecification(
        name: "--offer-models", value: .flag,
        summary: "offer this node's models, also later ones, to other sites' users")
    package static let vouchedDomain = OptionSpecification(
        name: "--domain", value: .text, placeholder: "DOMAIN",
        summary: "an identity provider domain whose users the site may vouch for; repeatable", isList: true)
    package static let nodes = OptionSpecification(
        name: "--nodes", value: .integer(1...1000), placeholder: "N", summary: "number of nodes that may join", fallback: "1"
    )
    package static let expires = OptionSpecification(
        name: "--expires", value: .duration, placeholder: "TIME", summary: "how long the invitation is valid",
        fallback: "24h")
    package static let addNodes = OptionSpecification(
        name: "--add-nodes", value: .flag, summary: "add nodes to a site that is already a member")
    package static let leavingDirectory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR", summary: "the node's folder, as for join")
    package static let leaveMembers = OptionSpecification(
        name: "--force", value: .flag, summary: "leave even if no other node can renew the remaining members' certificates")
    package static let inviteAddress = OptionSpecification(
        name: "--address", value: .hostAndPort, placeholder: "HOST:PORT",
        summary: "where the facility reaches this node's mesh port (default: as it is advertised)")
    package static let pin = OptionSpecification(
        name: "--pin", value: .text, placeholder: "HEX", summary: "with --cert-in: SHA-256 of the federation's root")
    package static let seedNode = OptionSpecification(
        name: "--seed", value: .hostAndPort, placeholder: "HOST:PORT",
        summary: "a node through which the new node finds the mesh; repeatable",
        isList: true)
    package static let out = OptionSpecification(
        name: "--out", value: .text, placeholder: "FILE", summary: "write it here (default: standard output)")
    package static let listenAPI = OptionSpecification(
        name: "--listen-api", value: .listenAddress, placeholder: "ADDRESS:PORT",
        summary: "listen address for clients (default: 127.0.0.1:8101)")
    package static let listenMesh = OptionSpecification(
        name: "--listen-mesh", value: .listenAddress, placeholder: "ADDRESS:PORT",
        summary: "listen address for other nodes (default: port 8201 on the interface that routes to the federation)")
    package static let advertiseAPI = OptionSpecification(
        name: "--advertise-api", value: .text, placeholder: "URL", summary: "the API's URL as others see it")
    package static let advertiseMesh = OptionSpecification(
        name: "--advertise-mesh", value: .hostAndPort, placeholder: "HOST:PORT", summary: "the mesh port as others see it")
    package static let server = OptionSpecification(
        name: "--server", value: .text, placeholder: "URL",
        summary: "an inference server; repeatable (default: those found on this machine)", isList: true)
    package static let carrier = OptionSpecification(
        name: "--carrier", value: .hostAndPort, placeholder: "HOST:PORT",
        summary: "a node that relays connections to this one, if it cannot accept any; repeatable", isList: true)
    package static let systemd = OptionSpecification(
        name: "--systemd", value: .flag, summary: "write a systemd unit beside the configuration")
    static let nodeSetupOptions: [OptionSpecification] = [
        .listenAPI, .listenMesh, .advertiseAPI, .advertiseMesh, .carrier, .server, .systemd,
    ]

    // MARK: Options of `share`

    package static let sharedAPI = OptionSpecification(
        name: "--listen-api", value: .listenAddress, placeholder: "ADDRESS:PORT",
        summary: "listen address for clients (default: 0.0.0.0:8101, or the next free port; on a login node, loopback)")
    package static let sharedMesh = OptionSpecification(
        name: "--listen-mesh", value: .listenAddress, placeholder: "ADDRESS:PORT",
        summary: "listen address for other nodes (default: on loopback, until federation join)")
    package static let localDirectory = OptionSpecification(
        name: "--local-directory", value: .text, placeholder: "DIR",
        summary: "keep the state below this directory (default: /var/tmp, if your home is not on a local disk)")
    package static let sharedSite = OptionSpecification(
        name: "--site", value: .label, placeholder: "SITE", summary: "the site's name (default: this machine's)")
}

import Base
import Gossip
import Routing
import Storage
import Transport

extension Route {
    /// What `/openapi.json` says of it. A new route is described here, in a line or a few; its path, methods and role are known already.
    ///
    /// - Parameters:
    ///   - method: of those that the table of routes has for it.
    ///   - tail: what comes behind the name of a thing.
    func description(_ method: HTTPMethod, _ tail: String = "") -> OperationDescription {
        typealias Description = OperationDescription
        if let inference { return inference.description }
        switch self {
        case .chat, .completions, .embeddings, .responses, .messages, .countTokens, .rerank, .score, .tokenize, .detokenize,
            .transcriptions, .translations, .speech, .images, .imageEdits, .imageVariations, .classify, .pooling:
            return Description(.inference, "\(self)", answer: .anything)
        case .inputTokens:
            return Description(
                .inference, "How many tokens a request of the Responses API has (OpenAI)",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                answer: ["object": .text, "input_tokens": .integer])
        case .compact:
            return Description(
                .inference, "Makes a conversation shorter (OpenAI)",
                text:
                    "The model sums it up. The answer's `output`, the user's messages and the summary, is the input of the next request.",
                body: .init(schema: .responsesRequest, example: #"{"model":"llama-8b","input":"Hello."}"#),
                answer: ["id": .text, "object": .text, "created_at": .integer, "output": [.anything], "usage": .anything])

        case .models:
            return Description(
                .models, "The models you may use",
                query: [.init(name: "all", text: "also those whose sites are all away", schema: .boolean)],
                answer: ["object": .text, "data": [.named("Model")]])
        case .model:
            return Description(
                .models, "One model", text: "By its id or an alias, `@SITE` behind it or not.",
                query: [
                    .init(name: "continues", text: "a site; `continuation` says how each site can go on with its answers")
                ],
                answer: .named("Model"))

        case .keys where method == .post:
            return Description(
                .keys, "Makes a key", text: "The answer holds it as `key`, this once.",
                body: .init(schema: .keyOrder, example: #"{"name":"notebook","expiresInSeconds":604800}"#),
                answer: .key([("key", .text)]), status: 201)
        case .keys:
            return Description(
                .keys, "Your keys", query: [.init(name: "all", text: "`true`: everyone's, for operators")],
                answer: ["object": .text, "data": [.key([])]])
        case .key:
            return Description(
                .keys, "Revokes a key", text: "One's own; operators anyone's.",
                answer: ["id": .text, "object": .text, "deleted": .boolean])

        case .projects:
            return Description(
                .keys, "Your projects", text: "Any of them may stand in a request's `OpenAI-Project`.",
                answer: ["object": .text, "data": [["id": .text, "object": .text, "name": .text, "default": .boolean]]])

        case .storedResponse where method == .delete:
            return Description(
                .kept, "Deletes a response", answer: ["id": .text, "object": .text, "deleted": .boolean])
        case .storedResponse where method == .post:
            return Description(
                .kept, "Cancels a response", text: "400: nothing is made in the background.", answer: .anything)
        case .storedResponse where tail.isEmpty:
            return Description(
                .kept, "A response that was kept for you",
                text: "At every node: the one that has it is asked. 503 with its name while it is away.", answer: .anything)
        case .storedResponse:
            return Description(
                .kept, "What went into a response",
                query: [
                    .init(name: "limit", text: "of input items; 20 without it", schema: .count(1...100)),
                    .init(name: "order", text: "of input items", schema: .word(["asc", "desc"])),
                    .init(name: "after", text: "the id of the input item behind which they begin"),
                ],
                answer: .anything)
        case .files where method == .post:
            return Description(
                .kept, "Takes a file, for a batch or to be kept",
                text:
                    "Of the purpose `batch` each line is looked at as it comes; what is wrong is told with the line's number.",
                body: .init(type: "multipart/form-data", schema: .upload), answer: .file)
        case .files:
            return Description(
                .kept, "Your files at this node", query: .page(10_000) + [.init(name: "purpose", text: "of this one alone")],
                answer: .page(.file))
        case .file where method == .delete:
            return Description(
                .kept, "Deletes a file", answer: ["id": .text, "object": .text, "deleted": .boolean])
        case .file where !tail.isEmpty:
            return Description(
                .kept, "What is in a file, whole or a `Range`",
                answers: ["application/jsonl", "application/octet-stream"].map { .init(type: $0, schema: .text) })
        case .file:
            return Description(
                .kept, "A file",
                text: "At every node: the one that has it is asked. 503 with its name while it is away.", answer: .file)
        case .batches where method == .post:
            return Description(
                .kept, "Has the requests of a file run, wherever there is room, behind those that people wait for",
                body: .init(
                    schema: .batchOrder,
                    example: #"{"input_file_id":"file-…","endpoint":"/v1/chat/completions","completion_window":"24h"}"#),
                answer: .batch)
        case .batches:
            return Description(.kept, "Your batches at this node", query: .page(100), answer: .page(.batch))
        case .batch where method == .post:
            return Description(.kept, "Cancels a batch", answer: .batch)
        case .batch:
            return Description(
                .kept, "A batch, and how far it is",
                text: "At every node: the one that runs it is asked. 503 with its name while it is away.", answer: .batch)
        case .messageBatches where method == .post:
            return Description(
                .kept, "Has many messages answered, wherever there is room, behind those that people wait for (Anthropic)",
                body: .init(
                    schema: ["requests": [["custom_id": .text, "params": [:]]]],
                    example:
                        #"{"requests":[{"custom_id":"1","params":{"model":"llama-8b","max_tokens":64,"messages":[{"role":"user","content":"Hello."}]}}]}"#
                ),
                answer: .messageBatch)
        case .messageBatches:
            return Description(
                .kept, "Your batches of messages at this node, the latest first (Anthropic)",
                query: [
                    .init(name: "after_id", text: "the id of the last one seen"),
                    .init(name: "before_id", text: "the id of the first one seen"),
                    .init(name: "limit", text: "how many at most; 20 without it", schema: .count(1...MessageBatchPage.most)),
                ],
                answer: [
                    "data": [.messageBatch], "has_more": .boolean, "first_id": .maybe(.text), "last_id": .maybe(.text),
                ])
        case .messageBatch where method == .post:
            return Description(.kept, "Cancels a batch of messages (Anthropic)", answer: .messageBatch)
        case .messageBatch where method == .delete:
            return Description(
                .kept, "Deletes a batch of messages that has ended (Anthropic)", answer: ["id": .text, "type": .text])
        case .messageBatch where !tail.isEmpty:
            return Description(
                .kept, "What each message of a batch was answered (Anthropic)",
                answers: [.init(type: "application/x-jsonl", schema: .text)])
        case .messageBatch: return Description(.kept, "A batch of messages (Anthropic)", answer: .messageBatch)
        case .provenance:
            return Description(
                .kept, "Which model answered a request, signed by the node that ran it",
                text: "By its `X-Request-Id`. `meshnode verify` checks it without a network.", answer: .anything)
        case .purge:
            return Description(
                .operators, "Has this node forget a user",
                body: .init(schema: ["user": .text], example: #"{"user":"alice@example.org"}"#), answer: .anything)
        case .first:
            return Description(
                .first, "The routes of a FIRST gateway, with their own bodies and errors", pathName: "path",
                body: method == .post ? .init(schema: [:]) : nil, answer: .anything)

        case .policy:
            return Description(.policy, "Where your requests for a model may run", query: .policy, answer: .policy)
        case .meshPolicy:
            return Description(
                .policy, "The same for a user who is described", query: .described(by: "as", isRequired: true) + .policy,
                answer: .policy)

        case .topology:
            return Description(.mesh, "Sites, nodes, models and links, as this node sees them", answer: .topology)
        case .catalog: return Description(.mesh, "Which variants of each model there are, and where", answer: .catalog)
        case .load: return Description(.mesh, "How busy each model is, as far as is known here", answer: .load)
        case .meshHealth:
            return Description(
                .mesh, "What is wrong, the most harmful first, and how each node is",
                text:
                    "This node asks the others that are alive, \(HealthLimits.nodesAsked) at most. `problem`: why one does not tell.",
                answer: .health)
        case .history:
            return Description(
                .mesh, "State changes of nodes and models in the last week, the oldest first",
                query: [.init(name: "site", text: "at this site alone"), .init(name: "model", text: "of this model alone")],
                answer: .history)
        case .quotas:
            return Description(
                .mesh, "How limits stand, the fullest first",
                text: "Those of which this node took, lent or borrowed something in the present minute or day; 500 at most.",
                answer: .quotas)
        case .events:
            return Description(
                .mesh, "What happens in the mesh, as it happens",
                text:
                    "Server-sent events until you go. `event` is `node`, `model`, `route` (a request that came to this node has ended), "
                    + "`certificate`, `batch` or `operator`; `data` is a JSON object. Ids count up by one: a jump, and a comment, tell "
                    + "how many were left out.",
                query: [
                    .init(
                        name: "Last-Event-ID", text: "those after this one, as far as they are remembered; `0`: all of them",
                        schema: .pattern("^[0-9]{1,19}$"), isField: true),
                    .init(
                        name: "follow", text: "`false`: what is remembered, and no more", schema: .word(["true", "false"])),
                ],
                answers: [.init(type: "text/event-stream", schema: .text)])
        case .explain:
            return Description(
                .mesh, "Where a request for a model would go now, and why",
                query: .policy + [.init(name: "tokens", text: "of prompt and answer", schema: .count(0...100_000_000))]
                    + .described(by: "user", isRequired: false),
                answer: .explanation)
        case .usage:
            return Description(
                .mesh, "What was used, by this node's books, those who used most first",
                text: "`entered`: what came to this node; `served`: what ran here. `more`: there are more rows.",
                query: [.init(name: "scope", text: "`entered` without it", schema: .words(AccountScope.self))] + .usage,
                answer: .usage)
        case .disputes:
            return Description(
                .mesh, "Requests on which this node and another do not agree, the latest first",
                text: "Each node counts what its own books have.", query: .usageLimit, answer: .disputes)
        case .statements:
            return Description(
                .mesh, "What other nodes have signed of requests between them and this one, the latest first",
                text: "`jws` is ES256, by the key of the node's certificate.", query: .usageLimit, answer: .statements)
        case .ownUsage:
            return Description(
                .models, "What you used, of all that you asked this node", text: "By model and day, if not asked otherwise.",
                query: .usage, answer: .usage)
        case .receipts:
            return Description(
                .mesh, "What became of requests and why, newest first", query: .receipts,
                answer: ["receipts": [.named("Receipt")]])
        case .receipt:
            return Description(
                .mesh, "One receipt whole", text: "By its own id, or by the `X-Request-Id` of its request.",
                answer: .named("Receipt"))

        case .request:
            return Description(
                .mesh, "What each node that had part in a request knows of it",
                text:
                    "By its `X-Request-Id`, at the node that it came to or one that ran it: the others are asked. `problem`: why one "
                    + "has nothing to tell.",
                answer: .requestParts)
        case .drain, .undrain:
            let summary =
                method == .get
                ? "Whether this node is out of the mesh's choice, and how many requests are under way"
                : self == .drain ? "Takes this node out of the mesh's choice" : "Puts this node back into the mesh's choice"
            return Description(.operators, summary, answer: ["draining": .boolean, "inFlight": .integer])
        case .logLevel where method == .post:
            return Description(
                .operators, "Sets the least that this node logs, until it ends",
                body: .init(schema: ["level": .logLevel], example: #"{"level":"debug"}"#), answer: ["level": .logLevel])
        case .logLevel:
            return Description(.operators, "The least that this node logs", answer: ["level": .logLevel])
        case .blocks where method == .post:
            return Description(
                .operators, "Blocks a peer, a user, a key or a model at this node",
                body: .init(
                    schema: .blockOrder,
                    example: #"{"kind":"user","subject":"eve@example.org","reason":"stolen laptop","seconds":86400}"#),
                answer: .block, status: 201)
        case .blocks:
            return Description(
                .operators, "The blocks in force", answer: ["at": .time, "isolated": .boolean, "blocks": [.block]])
        case .unblock: return Description(.operators, "Lifts a block", answer: .block)
        case .isolate:
            return Description(
                .operators, "This node's own users on its own models alone, or the end of that",
                body: .init(
                    schema: .isolation, example: #"{"isolated":false}"#),
                answers: [
                    .init(schema: ["isolated": .boolean]), .init(status: 201, schema: .block),
                ])
        case .audit:
            return Description(
                .operators, "Entries of the audit log, in order",
                query: [
                    .init(
                        name: "after", text: "the sequence behind which they begin; without it the latest", schema: .integer),
                    .init(name: "limit", text: "how many; 100 without it", schema: .count(1...1000)),
                ],
                answer: ["head": .chainHead([]), "entries": [.auditEntry]])
        case .auditWitnesses:
            return Description(
                .operators, "How far the audit logs of other nodes had come when they told",
                query: [.init(name: "site", text: "of this site alone"), .init(name: "node", text: "of this node alone")],
                answer: [
                    "witness": .text, "heads": [.chainHead([("site", .text), ("node", .text), ("heardAt", .time)])],
                ])

        case .federation: return Description(.federation, "Roots, members, admissions and revocations", answer: .federation)
        case .federationStatements:
            return Description(
                .federation, "Takes statements that the federation's operator signed",
                body: .init(type: "text/plain", schema: .text), answer: ["taken": .integer, "known": .integer])
        case .federationRevoke:
            return Description(
                .federation, "Revokes a site, or one node of it",
                body: .init(
                    schema: ["site": .text, "node": .optional(.maybe(.text)), "reason": .text],
                    example: #"{"site":"site-b","node":null,"reason":"key lost"}"#),
                answer: ["revoked": .boolean, "site": .text, "node": .maybe(.text)])
        case .federationRenew:
            return Description(
                .federation, "Renews this node's certificate now",
                answer: ["renewed": .boolean, "issuedBy": .text, "certificateExpires": .time])
        case .pin:
            return Description(
                .operators, "Keeps a model of this node running, or ends that", text: "Over restarts too.",
                body: .init(
                    schema: ["model": .text, "pinned": .boolean], example: #"{"model":"llama-8b","pinned":true}"#),
                answer: ["model": .text, "pinned": .boolean])
        case .invite: return Description(.federation, "Withdraws an invitation", answer: .openInvitation)
        case .invites where method == .get:
            return Description(
                .federation, "Invitations that are good still", answer: ["invites": [.openInvitation]])
        case .invites:
            return Description(
                .federation, "Invites a site", text: "The answer holds the invitation's token, this once.",
                body: .init(schema: .invitation, example: #"{"site":"site-c","nodes":2,"domains":["example.org"]}"#),
                answer: [
                    "token": .text, "site": .text, "nodes": .integer, "domains": [.text], "expiresAt": .time,
                    "address": .text,
                ], status: 201)

        case .metrics:
            return Description(
                .node, "Metrics, in Prometheus' text format or as OpenMetrics",
                answers: [.init(type: "text/plain", schema: .text)])
        case .health: return Description(.node, "Whether the program answers", answer: ["status": .text])
        case .ready:
            return Description(
                .node, "Whether it is ready for requests",
                answers: [
                    .init(schema: ["ready": .boolean]), .init(status: 503, schema: ["ready": .boolean, "reason": .text]),
                ])
        case .openAPI: return Description(.node, "This description (OpenAPI 3.1)", answer: ["openapi": .text])
        case .console:
            return Description(
                .node, "The console, a page that reads `/mesh/*` with a viewer's token",
                answers: [.init(type: "text/html", schema: .text)])
        case .consoleFile:
            return Description(
                .node, "What the console's page is made of", pathName: "file",
                answers: ["text/css", "text/javascript", "image/svg+xml"].map { .init(type: $0, schema: .text) })
        case .wellKnown:
            return Description(
                .node, "What a client needs to know before it has a token",
                query: [
                    .init(name: "challenge", text: "by `meshnode connect`: `proof` shows that the node knows a static token")
                ],
                answer: .wellKnown)
        case .protectedResource:
            return Description(
                .node, "Who gives tokens for this node (RFC 9728)", text: "404 where nobody logs in.",
                answer: ["resource": .text, "authorization_servers": [.text], "scopes_supported": .optional([.text])])

        case .login:
            return Description(
                .login, "Sends the browser to the identity provider, or lists them if there are several",
                query: [.init(name: "issuer", text: "the provider's name")],
                answers: [.init(status: 302, type: "text/plain", schema: .text)] + .pages)
        case .loginCallback:
            return Description(
                .login, "Where the browser comes back",
                query: ["state", "code", "error", "error_description"].map { .init(name: $0, text: "as RFC 6749 has it") }
                    + [.init(name: "issuer", text: "the provider's name; none for Globus")],
                answers: .pages)
        case .loginKey:
            return Description(
                .login, "Makes the key that the page's form asks for",
                body: .init(
                    type: "application/x-www-form-urlencoded",
                    schema: ["ticket": .text, "name": .text, "days": .optional(.text)]),
                answers: .pages)

        case .functionAnswer:
            return Description(
                .callbacks, "Takes the answer of a task", text: "In the frames of MeshNode's own functions.",
                pathName: "task",
                body: .init(type: "application/octet-stream", schema: .text), answer: .anything)
        case .batchReport:
            return Description(
                .callbacks, "Takes how far a batch on a site's own files is", pathName: "batch", body: .init(schema: [:]),
                answer: ["stop": .boolean])
        case .firstData, .firstError, .firstDone:
            let what =
                self == .firstData ? "a piece of an answer" : self == .firstError ? "a failure" : "the end of an answer"
            return Description(
                .callbacks, "Takes \(what), as FIRST's functions send it", body: .init(schema: [:]),
                answer: ["status": .text])
        }
    }
}

extension [OperationDescription.Answer] {
    /// A person reads what went wrong, too.
    fileprivate static let pages = [200, 400, 403, 503].map { Element(status: $0, type: "text/html", schema: .text) }
}

import Gossip
import Routing
import Storage

/// Shapes of answers. What is not known is null, with its key there.
extension Schema {
    private static let modelState = Schema.words(ModelState.self)
    private static let nodeState = Schema.words(NodeState.self)

    static let logLevel = Schema.word(LogLevel.allCases.map(\.name))

    static let model: Schema = [
        "id": .text, "object": .text, "created": .integer, "owned_by": .text, "state": modelState,
        "context_tokens": .maybe(.integer), "capabilities": [.text], "retires": .maybe(.text), "successor": .maybe(.text),
        "sites": [
            [
                "site": .text, "state": modelState, "data_classes": [.text], "retires": .maybe(.text),
                "successor": .maybe(.text),
            ]
        ],
    ]

    static let topology: Schema = [
        "federation": .text, "self": ["site": .text, "node": .text], "at": .time,
        "sites": [
            [
                "site": .text,
                "nodes": [
                    [
                        "node": .text, "state": nodeState, "draining": .boolean, "generation": .integer,
                        "api": .maybe(.text),
                        "mesh": .maybe(.text), "via": .maybe([.text]), "version": .maybe(.text),
                        "heardSecondsAgo": .maybe(.number), "certificateExpires": .maybe(.time),
                    ]
                ],
                "models": [
                    [
                        "id": .text, "state": modelState, "backend": .text, "slots": .maybe(.integer),
                        "running": .maybe(.integer), "waiting": .maybe(.integer), "etaSeconds": .maybe(.number),
                        "walltimeRemainingSeconds": .maybe(.number),
                    ]
                ],
            ]
        ],
        "linked": [.anything],
        "links": [
            [
                "from": .text, "to": .text, "state": .word(["up", "down"]), "rttMilliseconds": .maybe(.number),
                "exchangedSecondsAgo": .maybe(.number),
            ]
        ],
    ]

    static let catalog: Schema = [
        "at": .time,
        "models": [
            [
                "id": .text,
                "sites": [
                    [
                        "site": .text, "node": .text, "state": modelState, "stateReason": .maybe(.text), "backend": .text,
                        "aliases": [.text], "contextTokens": .maybe(.integer), "capabilities": [.text],
                        "policy": .maybe(.text), "retires": .maybe(.text), "successor": .maybe(.text),
                        "version": ["generation": .maybe(.integer), "sequence": .maybe(.integer)],
                        "ageSeconds": .maybe(.number),
                    ]
                ],
            ]
        ],
    ]

    static let usage: Schema = [
        "rows": [
            .object(
                UsageQuestion.Part.allCases.map { ($0.rawValue, Schema.optional(.maybe(.text))) } + [
                    ("requests", .integer), ("failures", .integer), ("inputTokens", .integer), ("outputTokens", .integer),
                    ("cachedTokens", .integer), ("nodeHours", .maybe(.number)),
                ])
        ],
        "more": .boolean,
    ]

    private static let disputedTokens: Schema = ["inputTokens": .integer, "outputTokens": .integer]

    static let disputes: Schema = [
        "disputes": [
            [
                "foundAt": .time, "at": .time, "requestId": .text, "model": .text, "entry": .text, "server": .text,
                "reason": .words(AccountDispute.Reason.self), "ours": .maybe(disputedTokens),
                "theirs": .maybe(disputedTokens),
            ]
        ]
    ]

    static let statements: Schema = [
        "statements": [
            [
                "at": .time, "peer": .text, "requests": .integer, "inputTokens": .integer, "outputTokens": .integer,
                "cachedTokens": .integer, "jws": .text,
            ]
        ]
    ]

    static let load: Schema = [
        "at": .time,
        "sites": [
            [
                "site": .text, "node": .text, "ageSeconds": .maybe(.number),
                "models": [
                    [
                        "id": .text, "state": .text, "slots": .integer, "running": .integer, "waiting": .integer,
                        "tokensPerSecond": .maybe(.number), "queueSeconds": .maybe(.number),
                        "timeToFirstTokenSeconds": .maybe(.number), "walltimeRemainingSeconds": .maybe(.number),
                    ]
                ],
            ]
        ],
    ]

    static let health: Schema = [
        "at": .time,
        "nodes": [
            [
                "site": .text, "node": .text, "clockAheadSeconds": .maybe(.number), "stateFreeBytes": .maybe(.integer),
                "heldEntries": .maybe(.integer), "globusQueueSeconds": .maybe(.number),
                "isolated": .maybe(.boolean), "requests": .maybe(.integer), "failures": .maybe(.integer),
                "lastFailure": .maybe(.text), "problem": .maybe(.text), "unreachable": .maybe(.boolean),
                "wrongClocks": [["node": .text, "aheadSeconds": .maybe(.number)]], "inOutcomes": .boolean,
            ]
        ],
        "outcomes": [
            [
                "model": .text, "site": .maybe(.text), "answered": .integer, "failures": .integer,
                "failedAttempts": .integer, "users": .integer, "reason": .maybe(.text), "since": .maybe(.integer),
            ]
        ],
        "findings": [
            [
                "level": .words(Finding.Level.self), "name": .text, "what": .text, "advice": .maybe(.text),
                "site": .maybe(.text), "node": .maybe(.text), "model": .maybe(.text), "since": .maybe(.time),
                "requests": .maybe(.integer), "users": .maybe(.integer), "alert": .maybe(.text),
            ]
        ],
    ]

    static let history: Schema = [
        "changes": [
            [
                "at": .time, "site": .text, "node": .text, "model": .maybe(.text), "state": .text, "was": .maybe(.text),
                "reason": .maybe(.text),
            ]
        ]
    ]

    static let requestParts: Schema = [
        "requestId": .text,
        "parts": [
            [
                "node": .text, "receipt": .maybe(.named("Receipt")), "problem": .maybe(.text),
                "accounts": [
                    [
                        "entry": .text, "server": .maybe(.text), "at": .time, "user": .text, "model": .text,
                        "variant": .text,
                        "route": .text, "inputTokens": .integer, "outputTokens": .integer, "cachedTokens": .integer,
                        "firstTokenMilliseconds": .maybe(.integer), "milliseconds": .integer, "outcome": .text,
                        "status": .integer,
                    ]
                ],
            ]
        ],
    ]

    static let quotas: Schema = [
        "at": .time,
        "quotas": [
            [
                "rule": .text, "subject": .text, "unit": .word(["requests", "tokens"]),
                "window": .words(QuotaKey.Window.self), "limit": .integer, "remaining": .integer, "taken": .integer,
                "borrowed": .integer, "lent": .integer,
                "resetSeconds": .number, "shared": .boolean,
            ]
        ],
    ]

    private static let seen: Schema = [
        "site": .text, "node": .text, "state": modelState, "score": .maybe(.number), "ageSeconds": .maybe(.number),
        "excluded": .maybe(.text), "expectedSeconds": .maybe(.number),
    ]

    static let openInvitation: Schema = [
        "id": .text, "site": .text, "nodes": .integer, "used": .integer, "createdBy": .text, "expiresAt": .time,
    ]

    static let explanation: Schema = [
        "model": .text, "chosen": .maybe(.text), "node": .maybe(.text), "reason": .maybe(.words(RouteReason.self)),
        "queues": .maybe(.boolean),
        "start": .maybe(["site": .text, "node": .text, "underWay": .boolean, "etaSeconds": .optional(.number)]),
        "candidates": [seen],
    ]

    static let receipt: Schema = [
        "id": .integer, "requestId": .text, "at": .time, "model": .text, "user": .text, "entry": .text,
        "site": .maybe(.text),
        "reason": .maybe(.words(RouteReason.self)), "tries": .integer, "bounces": .integer, "outcome": .text,
        "candidates": [seen], "decision": .optional(.anything), "idempotency": .optional(.word(["node"])),
    ]

    static let policy: Schema = [
        "model": .text, "user": .maybe(.text), "allowed": .boolean, "dataClasses": [.text], "paths": .maybe([.text]),
        "residency": .maybe([.text]), "knownDataClasses": [.text],
        "sites": [["site": .text, "node": .text, "allowed": .boolean, "reason": .text, "state": modelState]],
    ]

    static let federation: Schema = [
        "federation": .text, "at": .time, "self": ["site": .text, "node": .text, "revoked": .maybe(.text)], "ledger": .text,
        "bundle": ["serial": .integer, "renewBefore": .maybe(.time), "roots": [.anything]],
        "members": [["site": .text, "node": .text, "state": nodeState, "certificateExpires": .maybe(.time)]],
        "admissions": [["site": .text, "domains": [.text]]],
        "revocations": [["site": .text, "node": .maybe(.text), "revokedAt": .time, "reason": .text]], "statements": [.text],
    ]

    static let wellKnown: Schema = [
        "federation": .text, "site": .text, "node": .text, "version": .text, "draining": .boolean, "cutOff": .boolean,
        "dataRules": .boolean, "proof": .maybe(.text), "nodes": [["site": .text, "node": .text, "api": .text]],
        "authentication": [
            "methods": [.text], "authorizationServer": .maybe(.text), "scopes": [.anything],
            "session_required_policies": [.text],
            "issuers": [
                ["name": .text, "title": .text, "issuer": .text, "scopes": [.text], "nativeClientId": .maybe(.text)]
            ],
        ],
    ]

    static let block: Schema = [
        "id": .text, "kind": .words(BlockKind.self), "subject": .text, "reason": .text, "by": .text, "at": .time,
        "until": .maybe(.time),
    ]

    static let auditEntry = chainHead([
        ("at", .time), ("firstAt", .time), ("count", .integer), ("kind", .text), ("actor", .text), ("subject", .text),
        ("detail", .text),
    ])

    static func chainHead(_ more: [(String, Schema)]) -> Schema {
        .object([("sequence", .integer), ("hash", .text)] + more)
    }

    static func key(_ more: [(String, Schema)]) -> Schema {
        .object(
            more + [
                ("id", .text), ("object", .text), ("name", .text), ("owner", .text), ("createdAt", .time),
                ("expiresAt", .time),
                ("lastUsedAt", .maybe(.time)), ("models", .maybe([.text])), ("project", .maybe(.text)),
                ("tokensPerDay", .maybe(.integer)), ("tokensToday", .integer), ("networks", .maybe([.text])),
            ])
    }

    // MARK: Orders

    static let responsesRequest: Schema = [
        "model": .name, "input": .optional(.maybe(.either([.text, [.anything]]))), "instructions": .optional(.maybe(.text)),
        "previous_response_id": .optional(.maybe(.text)),
    ]

    static let keyOrder: Schema = [
        "name": .line(64), "expiresInSeconds": .optional(.maybe(.seconds(KeyOrder.expiresInSecondsAllowed))),
        "models": .optional(.maybe([.line(KeyLimits.textBytesAllowed)])),
        "project": .optional(.maybe(.line(KeyLimits.textBytesAllowed))),
        "tokensPerDay": .optional(.maybe(.count(KeyLimits.tokensPerDayAllowed))), "networks": .optional(.maybe([.text])),
    ]

    static let blockOrder: Schema = [
        "kind": .word(["peer", "user", "key", "model"]), "subject": .line(Block.subjectBytes),
        "reason": .line(Block.reasonBytes), "seconds": .optional(.maybe(.seconds(BlockOrder.secondsAllowed))),
    ]

    static let isolation: Schema = [
        "isolated": .boolean, "reason": .optional(.maybe(.line(Block.reasonBytes))),
        "seconds": .optional(.maybe(.seconds(BlockOrder.secondsAllowed))),
    ]

    static let invitation: Schema = [
        "site": .text, "nodes": .optional(.count(InviteOrder.nodesAllowed)),
        "expiresInSeconds": .optional(.seconds(InviteOrder.expiresInSecondsAllowed)), "domains": .optional(.maybe([.text])),
        "addsNodes": .optional(.boolean), "address": .optional(.maybe(.text)),
    ]
}

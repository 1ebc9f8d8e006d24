extension Schema {
    package static let probeResults: Schema = [
        "passed": [.text], "faults": [.text], "weights": .optional(.text),
        "promptTokens": [
            "question": .optional(.integer), "turns": .optional(.integer), "tools": .optional(.integer),
            "toolResult": .optional(.integer),
        ],
    ]
}

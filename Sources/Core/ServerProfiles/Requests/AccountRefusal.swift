import Base
import Dialects

/// Why a service refuses the site's account there. No user can mend that, and every other request would fail too.
package enum AccountRefusal: UInt8, Sendable {
    case key = 1
    case credit

    /// OpenAI's and LiteLLM's codes or types.
    private static let creditCodes: Set<ServerWords> = [
        "insufficient_quota", "billing_hard_limit_reached", "billing_not_active", "budget_exceeded",
    ]
    // Errors may quote the request, so these match a message from its start. They are Anthropic's, LiteLLM's and Gemini's.
    private static let creditMessages = ["Your credit balance is too low", "Budget has been exceeded", "ExceededBudget"]
    private static let keyMessages = ["API key not valid", "API key expired"]
    /// With these words, 403 concerns what the user wrote.
    private static let moderationWords = ["flagged", "moderation", "guardrail", "content policy", "safety"]

    /// Nil if the error has another cause.
    package init?(status: Int, body: [UInt8]) {
        guard (400..<500).contains(status) else { return nil }
        let error = ErrorBody(status: status, body: body, otherwise: "")
        let type = (try? WireJSON.parse(body))?["error"]?["type"]?.words
        let hasCreditCode = [error.code, type].compactMap(\.self).contains(where: Self.creditCodes.contains)
        func begins(with openings: [String]) -> Bool { error.message.satisfies { openings.contains(where: $0.hasPrefix) } }
        let isModerated = error.message.satisfies { Self.moderationWords.contains(where: $0.lowercased().contains) }
        if status == 402 || hasCreditCode || begins(with: Self.creditMessages) {
            self = .credit
        } else if status == 401 || status == 403 && !isModerated || begins(with: Self.keyMessages) {
            self = .key
        } else {
            return nil
        }
    }

    /// What the server does, as in "the server refuses …".
    package var symptom: String {
        switch self {
        case .key: "refuses the site's own key"
        case .credit: "says that the site's credit or budget is spent"
        }
    }

    package var advice: String {
        switch self {
        case .key: "replace the key, or ask the service why"
        case .credit: "add credit at the service, or raise the budget"
        }
    }
}

import Base
import Dialects

/// Why a service refuses the site's account there. No user can mend that, and every other request would fail too.
package enum AccountRefusal: UInt8, Sendable {
    case key = 1
    case credit

    /// OpenAI's and LiteLLM's codes or types.
    private static let creditCodes: Set<String> = [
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
        let type = (try? WireJSON.parse(body))?["error"]?["type"]?.text
        let hasCreditCode = [error.code, type].compactMap(\.self).contains(where: Self.creditCodes.contains)
        let isForbidden = status == 403 && !Self.moderationWords.contains(where: error.message.lowercased().contains)
        if status == 402 || hasCreditCode || Self.creditMessages.contains(where: error.message.hasPrefix) {
            self = .credit
        } else if status == 401 || isForbidden || Self.keyMessages.contains(where: error.message.hasPrefix) {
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
        case .key: "replace the key, or ask the service why; the node's log has its answer"
        case .credit: "add credit at the service, or raise the budget"
        }
    }
}

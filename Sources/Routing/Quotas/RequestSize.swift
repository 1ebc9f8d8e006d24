import APITypes
import Transport

/// What a request's body says about the tokens that it will use.
package struct RequestSize {
    /// The minimum output tokens assumed for a request that sets no limit.
    private static let assumedOutputTokens = 1024
    /// The context assumed for a model that does not tell its own.
    private static let assumedContextTokens = 131_072
    private static let maxOutputTokens = 1 << 40

    private let promptTokens: Int
    private let choices: Int
    /// Nil if the request sets no limit.
    private let outputLimit: Int?
    private let contextTokens: Int
    /// What another node expects of the answer.
    private var toldOutputTokens: Int?

    /// Routes that generate no text count only the prompt.
    package init(_ scan: InferenceBody, _ route: InferenceRoute, at routes: ModelRoutes) {
        promptTokens = scan.estimatedPromptTokens
        choices = max(scan.choices, 1)
        outputLimit = route.generatesText ? scan.maxTokens : 0
        contextTokens = routes.longestContext == .max ? Self.assumedContextTokens : routes.longestContext
    }

    /// Another node's request is counted before its body is read.
    init(promptTokens: Int, toldOutputTokens: Int) {
        self.promptTokens = promptTokens
        self.toldOutputTokens = toldOutputTokens
        choices = 1
        outputLimit = nil
        contextTokens = Self.assumedContextTokens
    }

    /// - Parameter typicalOutputTokens: a length that nearly all of this model's responses to this user stay below; nil if unknown.
    package func estimate(typicalOutputTokens: Int?) -> TokenEstimate {
        if let toldOutputTokens { return TokenEstimate(expected: total(toldOutputTokens), minimum: promptTokens) }
        if let outputLimit { return TokenEstimate(expected: total(outputLimit), minimum: total(outputLimit)) }
        return TokenEstimate(
            expected: total(max(Self.assumedOutputTokens, typicalOutputTokens ?? 0)), minimum: promptTokens,
            longest: typicalOutputTokens == nil ? total(max(contextTokens - promptTokens, 0)) : nil)
    }

    private func total(_ outputTokens: Int) -> Int {
        promptTokens + min(min(outputTokens, Self.maxOutputTokens) * choices, Self.maxOutputTokens)
    }
}

/// What tells a simulated model's answer from a real one, even if its text is only one of some choices.
public enum SimulatedAnswer {
    /// Its `system_fingerprint`. The page's `chat.js` knows it too.
    public static let fingerprint = "simulated by meshnode"
}

import Base
import Storage

extension BatchJob {
    /// As OpenAI's API shows it (platform.openai.com/docs/api-reference/batch/object), and under `mesh` what else there is to say.
    func write(to writer: inout JSONWriter) {
        let (state, tally, speed) = (state, tally, speed)
        let isThere = state.status.isFinal
        writer.object { root in
            root.field("id", id)
            root.field("object", "batch")
            root.field("endpoint", manifest.endpoint)
            root.field("model", state.model)
            root.key("errors")
            if state.faults.isEmpty { root.value(json: "null") } else { Self.write(state.faults, to: &root) }
            root.field("input_file_id", manifest.inputFile)
            root.field("completion_window", manifest.window)
            root.field("status", state.status.rawValue)
            root.field("output_file_id", isThere && tally.completed > 0 ? manifest.output.id : nil)
            root.field("error_file_id", isThere && tally.failed > 0 ? manifest.errors.id : nil)
            root.field("created_at", manifest.createdAt)
            root.field("expires_at", manifest.expiresAt)
            for status in BatchStatus.allCases where status != .validating {
                root.field("\(status.rawValue)_at", state.time(of: status))
            }
            root.key("request_counts")
            root.object {
                $0.field("total", state.lines ?? manifest.requests ?? 0)
                $0.field("completed", tally.completed)
                $0.field("failed", tally.failed)
            }
            root.key("usage")
            root.object {
                $0.field("input_tokens", tally.inputTokens)
                // What of them was cached, or thought, is not counted in batches.
                $0.key("input_tokens_details")
                $0.object { $0.field("cached_tokens", 0) }
                $0.field("output_tokens", tally.outputTokens)
                $0.key("output_tokens_details")
                $0.object { $0.field("reasoning_tokens", 0) }
                $0.field("total_tokens", tally.inputTokens + tally.outputTokens)
            }
            root.key("metadata")
            if let metadata = manifest.metadata {
                root.object { for (name, value) in metadata.sorted(by: { $0.key < $1.key }) { $0.field(name, value) } }
            } else {
                root.value(json: "null")
            }
            root.key("mesh")
            root.object { Self.write(progress: state, tally, speed, to: &$0) }
        }
    }

    private static func write(_ faults: [BatchFault], to writer: inout JSONWriter) {
        writer.object { errors in
            errors.field("object", "list")
            errors.key("data")
            errors.array { list in
                for fault in faults {
                    list.object {
                        $0.field("code", fault.code)
                        $0.field("line", fault.line)
                        $0.field("message", fault.message)
                        $0.field("param", fault.parameter)
                    }
                }
            }
        }
    }

    private static func write(
        progress state: BatchState, _ tally: BatchTally, _ speed: BatchSpeed, to writer: inout JSONWriter
    ) {
        let lines = state.lines ?? 0
        let pace = state.status == .inProgress ? speed.perSecond(\.done) : nil
        writer.field("lines", lines)
        writer.field("done", tally.done)
        writer.field("failed", tally.failed)
        writer.field("unanswered", state.unanswered)
        writer.key("tokens")
        writer.object {
            $0.field("input", tally.inputTokens)
            $0.field("output", tally.outputTokens)
        }
        writer.field("linesPerSecond", pace ?? 0)
        writer.field("etaSeconds", pace.flatMap { $0 > 0 ? Double(lines - tally.done) / $0 : nil })
        writer.key("sites")
        writer.array { list in
            for (name, site) in tally.sites.sorted(by: { $0.key < $1.key }) {
                list.object {
                    $0.field("site", name)
                    $0.field("lines", site.lines)
                    $0.field(
                        "tokensPerSecond",
                        state.status == .inProgress ? speed.perSecond { $0.sites[name]?.output ?? 0 } ?? 0 : 0)
                }
            }
        }
    }
}

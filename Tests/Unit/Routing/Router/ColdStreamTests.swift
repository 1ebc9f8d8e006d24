import Gossip
import LocalModels
import Synchronization
import Testing

@testable import Routing
@testable import Selection
@testable import Transport

/// What a client sees when it requests a stream from a starting model.
@Suite struct ColdStreamTests {
    /// One head, comments, one whole stream behind them, and the end.
    private func isComplete(_ text: String, site: Int) -> Bool {
        text.count(of: "HTTP/1.1 ") == 1 && text.hasPrefix("HTTP/1.1 200 OK\n") && text.count(of: "X-Entry: home\n") == 1
            && text.contains("\n: X-Mesh-Site: s\(site)\n: X-Mesh-Variant: ") && !text.contains("\nX-Mesh-Site: ")
            && text.count(of: "well") == 1 && text.count(of: "[DONE]") == 1 && !text.contains("\"error\"")
            && text.hasSuffix("0\n\n")
    }

    @Test(arguments: [false, true]) func aWaitingClientGetsCommentsAndThenTheStream(resumes: Bool) async throws {
        let node = try await ColdNode([Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send(resumes: resumes) { node.set(.running) }
        #expect(isComplete(text, site: 0), "\(text)")
        #expect(text.contains(": waiting for m to start at site s0, expected in 5 s\n\n"))
    }

    /// Failover works although the head was already sent.
    @Test(arguments: [Servers.closes, Servers.closesAfterHead, Servers.nonStreamed, Servers.fails], [false, true])
    func aFailureBeforeTheFirstDataFailsOver(_ first: @escaping ServerScript, resumes: Bool) async throws {
        let node = try await ColdNode([first, Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send(resumes: resumes) { node.set(.running) }
        #expect(isComplete(text, site: 1), "\(text)")
    }

    @Test func aFinalFailureIsAnErrorEvent() async throws {
        let node = try await ColdNode([Servers.closes, Servers.fails])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send { node.set(.running) }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && !text.contains("[DONE]"), "\(text)")
        #expect(text.contains(#""type":"mesh_stream_interrupted","param":null,"code":"mesh_upstream_failed""#))
        #expect(text.contains(#""site":"s1","tokensDelivered":0"#) && text.hasSuffix("0\n\n"))
    }

    /// A server's client error is final: no other site is tried.
    @Test func aRefusalIsAnErrorEvent() async throws {
        let node = try await ColdNode([Servers.refuses, Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send { node.set(.running) }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && !text.contains("well") && !text.contains("[DONE]"), "\(text)")
        #expect(text.contains(#"data: {"error":{"message":"too \"hot\"","type":"mesh_stream_interrupted""#))
        #expect(text.contains(#""code":"invalid_value","site":"home","tokensDelivered":0,"status":400,"#))
        #expect(text.hasSuffix("0\n\n"))
    }

    /// But a prompt that is too long for one goes to another, and is refused where it is too long there too.
    @Test(arguments: [true, false]) func aPromptThatIsTooLongGoesOnceToAnother(fits: Bool) async throws {
        let node = try await ColdNode([Servers.findsTooLong, fits ? Servers.streams : Servers.findsTooLong])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send { node.set(.running) }
        if fits { return #expect(isComplete(text, site: 1), "\(text)") }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && !text.contains("[DONE]"), "\(text)")
        #expect(text.contains(#""code":"context_length_exceeded","site":"#) && text.contains(#""status":400,"#))
        #expect(text.hasSuffix("0\n\n"))
    }

    @Test func aStreamThatBreaksAfterCommentsIsResumed() async throws {
        let node = try await ColdNode([Servers.breaks, Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send(resumes: true) { node.set(.running) }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && text.count(of: "[DONE]") == 1, "\(text)")
        #expect(text.contains("\n: X-Mesh-Site: s0\n") && text.contains(": continued at site s1\n"))
    }

    @Test(arguments: [nil, 5.0]) func theStartDeadlineEndsTheWait(eta: Double?) async throws {
        let node = try await ColdNode([Servers.streams], startTimeout: 700)
        defer { node.stop() }
        node.set(.starting, eta: 60)
        // All of a sudden it takes longer than anyone waits.
        let text = await node.send { node.set(.queued, eta: eta.map { $0 * 1e5 }) { if eta == nil { $0.state = .stopped } } }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && !text.contains("[DONE]"), "\(text)")
        #expect(text.contains(#""code":"model_not_running""#) && text.contains(#""status":503,"#))
        #expect(text.contains(eta == nil ? #""eta_seconds":null"# : #""eta_seconds":500000.0"#))
        #expect(text.hasSuffix("0\n\n"))
    }

    @Test func anOperatorsBlockEndsTheWait() async throws {
        let node = try await ColdNode([Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send {
            node.router.state.blocks.set([Block(id: "b", kind: .model, subject: "m", reason: "", by: "ops", at: 0)])
        }
        #expect(text.count(of: "HTTP/1.1 ") == 1 && !text.contains("[DONE]"), "\(text)")
        #expect(text.contains(#""code":"model_blocked","site":null,"tokensDelivered":0,"status":403,"#))
    }

    /// The gate closes before the view shows the release.
    @Test(arguments: [false, true]) func aRequestWaitsForAModelThatIsBeingReleased(stream: Bool) async throws {
        let node = try await ColdNode([stream ? Servers.streams : Servers.nonStreamed])
        defer { node.stop() }
        node.set(.running)
        #expect(node.models[0].gate.closeIfIdle())
        let text = await node.send(stream: stream, waits: stream ? 2 : 0) {
            Task {
                if !stream {
                    for _ in 0..<3000 where node.models[0].gate.snapshot.statistics.refused[.closed] == nil {
                        try await Task.sleep(nanoseconds: 10_000_000)
                    }
                }
                node.models[0].gate.open()
                node.set(.running)
            }
        } meanwhile: {
            // The view is updated a little later.
            for _ in 0..<3000 where node.models[0].gate.snapshot.statistics.refused[.closed] == nil {
                try? await Task.sleep(nanoseconds: 10_000_000)
            }
            if stream { node.set(.starting, eta: 5) }
        }
        #expect(text.hasPrefix("HTTP/1.1 200 OK\n") && !text.contains("\"error\""), "\(text)")
        #expect(stream ? isComplete(text, site: 0) : text.contains("\nX-Mesh-Site: s0\n"))
        #expect(node.router.state.counters.failovers.load(ordering: .relaxed) == 0, "nobody has failed")
    }

    @Test func aDisconnectEndsTheWait() async throws {
        let node = try await ColdNode([Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        _ = await node.send(waits: 1, leaves: true)
        let counters = node.router.state.counters
        // Only ends a hang.
        for _ in 0..<3000 where counters.clientsGone.load(ordering: .relaxed) == 0 {
            try await Task.sleep(nanoseconds: 10_000_000)
        }
        #expect(counters.clientsGone.load(ordering: .relaxed) == 1 && counters.failed.load(ordering: .relaxed) == 0)
    }

    /// Between the start and the first token there may be a silence too.
    @Test func keepAlivesContinueUntilThereIsData() async throws {
        let node = try await ColdNode([Servers.streamsLate])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send { node.set(.running) }
        #expect(isComplete(text, site: 0), "\(text)")
        #expect(text.contains("\n3\n:\n\n\n"))
    }

    /// A peer's variant text cannot inject an event.
    @Test func peerTextCannotEndAComment() async throws {
        let node = try await ColdNode([Servers.streams])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        let text = await node.send { node.set(.running) { $0.revision = .declared("r\n\ndata: [DONE]\r\n\r\nx") } }
        #expect(text.contains("revision=r  data: [DONE]    x; "), "\(text)")
        #expect(text.count(of: "\ndata: [DONE]") == 1)
    }

    @Test func aNonStreamedResponseKeepsItsHeaders() async throws {
        let node = try await ColdNode([Servers.nonStreamed])
        defer { node.stop() }
        node.set(.starting, eta: 5)
        // Wait for three keep-alive intervals.
        let text = await node.send(stream: false, waits: 0) {
            Task {
                try await Task.sleep(nanoseconds: 100_000_000)
                node.set(.running)
            }
        }
        #expect(
            text.contains("X-Mesh-Site: s0\n") && text.hasSuffix(#"{"choices":[]}"#) && !text.contains(": waiting"),
            "\(text)")
    }

    /// The assumed 600 s are never reported.
    @Test func anUnknownStartTimeIsNotReported() async throws {
        let node = try await ColdNode([Servers.streams], startTimeout: 60)
        defer { node.stop() }
        node.set(.starting)
        #expect(await node.send(waits: 0).hasSuffix("model_not_running eta=null"))
        node.set(.starting, eta: 90)
        #expect(await node.send(waits: 0).hasSuffix("model_not_running eta=90.0"))
        node.set(.starting) { $0.start = StartOffer(sites: [], seconds: 600, isGuess: true) }
        #expect(await node.send(waits: 0).hasSuffix("model_not_running eta=null"))
    }
}

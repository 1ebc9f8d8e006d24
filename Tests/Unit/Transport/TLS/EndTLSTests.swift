import Testing

@testable import Transport

@Suite struct EndTLSTests {
    /// After a clean TLS shutdown the connection continues raw, then with TLS in swapped roles. No byte is lost, although the server sends at once.
    @Test(arguments: 0..<20)
    func aConnectionOutlivesItsTLS(_ round: Int) async throws {
        let files = try Certificates()
        defer { files.remove() }
        let verify = TLSContext.Verification.custom { _ in "somebody" }
        let server = try files.context(.server, "a", verify, protocols: ["meshnode/1"], requiresTLS13: true)
        let client = try files.context(.client, "b", verify, protocols: ["meshnode/1"], requiresTLS13: true)
        let servers = try await Servers.start(tls: server) { exchange in
            exchange.prepareToSwitch()
            guard let socket = try? await exchange.switchToRaw(deadline: exchange.worker.loop.now + 10_000_000_000),
                let stream = socket.stream(on: exchange.worker.loop)
            else { return }
            #expect(socket.peer as? String == "somebody")
            stream.output.append("raw words sent at once")
            try? await stream.flush()
            stream.readDeadline = stream.now + 10_000_000_000
            while stream.input.count < 2, (try? await stream.fill()) ?? 0 > 0 {}
            stream.input.removeAll()
            // The accepting side is the TLS client now.
            try? await stream.startTLS(client, deadline: stream.now + 10_000_000_000)
            stream.output.append("secret words")
            try? await stream.flush()
            stream.close()
        }
        defer { servers.stop() }
        let upstream = servers.upstream(tls: client)
        let events = await servers.client.run { context in
            var events: [String] = []
            do throws(TransportError) {
                let stream = try await context.pool.dialer.switched(
                    over: upstream, target: "/", deadline: generousDeadline(context),
                    checkPeer: { events.append("\($0.peerIdentity as? String ?? "nobody")") })
                events.append("\(stream.peerIdentity as? String ?? "nobody") \(stream.isSecure)")
                stream.readDeadline = generousDeadline(context)
                while stream.input.count < 22 { _ = try await stream.fill(1) }
                events.append(String(decoding: stream.input.readable[..<22], as: UTF8.self))
                stream.input.consume(22)
                stream.output.append("go")
                try await stream.flush()
                try await stream.startTLS(server, deadline: generousDeadline(context))
                stream.readDeadline = generousDeadline(context)
                while try await stream.fill() > 0 {}
                events.append("tls")
                events.append(String(decoding: stream.input.readable, as: UTF8.self))
                stream.close()
            } catch { events.append(error.message) }
            return events
        }
        #expect(events == ["somebody", "somebody false", "raw words sent at once", "tls", "secret words"])
    }

    /// A client that does not wait for the shutdown loses the connection, because its early bytes could be misinterpreted.
    @Test func bytesBeforeTheEndAreRefused() async throws {
        let files = try Certificates()
        defer { files.remove() }
        let server = try files.context(.server, "a", .none)
        let outcome = Recorder()
        let servers = try await Servers.start(tls: server) { exchange in
            // Wait until the next request is buffered behind the first.
            while exchange.stream.input.count <= exchange.request.head.length {
                if (try? await exchange.stream.fill()) ?? 0 == 0 { break }
            }
            do throws(TransportError) {
                _ = try await exchange.switchToRaw(deadline: exchange.worker.loop.now + 10_000_000_000)
                outcome.add("switched")
            } catch { outcome.add("\(error.code)") }
        }
        defer { servers.stop() }
        let client = servers.upstream(tls: try files.context(.client, nil, .authorities(file: files.authority)))
        await servers.client.run { context in
            guard let connection = try? await context.pool.acquire(client, deadline: generousDeadline(context)) else {
                return
            }
            connection.stream.output.append("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\nPOST / HTTP/1.1\r\n")
            try? await connection.stream.flush()
            _ = try? await connection.readHead(deadline: generousDeadline(context))
            connection.stream.close()
            // The server closes the connection before it records the error.
            let alarm = Alarm(loop: context.loop)
            while outcome.all.isEmpty { await alarm.sleep(nanoseconds: 1_000_000) }
        }
        #expect(outcome.all == ["protocolViolation"])
    }

    @Test func anUnrequestedUpgradeIsAnError() async throws {
        let raw = try RawServer { connection in
            _ = connection.readRequest()
            connection.write("HTTP/1.1 101 Switching Protocols\r\n\r\n")
            connection.waitForEnd()
        }
        defer { raw.stop() }
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let upstream = Upstream(target: HostAndPort(host: "127.0.0.1", port: raw.port), tls: nil)
        #expect(await worker.run { await fetch($0, upstream) } == "protocolViolation")
    }
}

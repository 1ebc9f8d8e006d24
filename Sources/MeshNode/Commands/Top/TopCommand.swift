import Glibc

/// `meshnode top`: how busy each model is, drawn anew on a terminal and a frame after the other elsewhere.
enum TopCommand {
    /// Between two looks at the terminal's keys and at signals.
    private static let tickMilliseconds = 50

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let client = try NodeClient(invocation)
        let watch = try TopWatch(client, pauseSeconds: invocation.number(.pause) ?? 2)
        let isOnce = invocation.flag(.once)
        if isOnce || invocation.flag(.json) || isatty(1) == 0 {
            return try write(watch, client, isOnce: isOnce, asJSON: invocation.flag(.json))
        }
        guard let screen = Screen() else { return try write(watch, client, isOnce: false, asJSON: false) }
        watch.start()
        let palette = Palette.output
        var drawn = -1
        while true {
            if let signal = Signals.wait(milliseconds: tickMilliseconds), signal != SIGCHLD { return }
            if let key = screen.key(), key == UInt8(ascii: "q") || key == UInt8(ascii: "Q") { return }
            let picture = watch.picture
            guard picture.number != drawn else { continue }
            drawn = picture.number
            var lines = picture.frame?.lines(node: client.node, palette: palette) ?? ["\(client.node): looking…"]
            if let problem = picture.problem {
                lines.insert(palette.paint("what stands here is old: \(Quoting.cut(problem, scalars: 300))", .bad), at: 1)
            }
            screen.draw(
                lines + [""] + picture.latest.reversed().flatMap { $0.text(palette).split(separator: "\n").map(String.init) }
            )
        }
    }

    private static func write(
        _ watch: TopWatch, _ client: NodeClient, isOnce: Bool, asJSON: Bool
    ) throws(CommandFailure) {
        Signals.unblock()
        var isFirst = true
        while true {
            watch.pause()
            watch.look()
            let picture = watch.picture
            if let problem = picture.problem {
                guard !isOnce else { throw CommandFailure(exitCode: 1, message: problem) }
                Output.note(problem)
            } else if let frame = picture.frame {
                let text = frame.lines(node: client.node, palette: .output).joined(separator: "\n") + "\n"
                Output.write(asJSON ? try encode(frame) : isFirst ? text : "\n" + text)
                isFirst = false
            }
            if isOnce { return }
        }
    }
}

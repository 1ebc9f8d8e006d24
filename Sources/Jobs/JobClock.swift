import CLinux
import Host

/// The planner's time: seconds that never jump, and that were the calendar's when the node started.
enum JobClock {
    private static let origin = calendar - monotonic
    /// A smaller difference between the two clocks is the time between reading them.
    private static let minStepSeconds = 2.0

    private static var calendar: Double { Double(mesh_realtime_ns()) * 1e-9 }
    private static var monotonic: Double { Double(mesh_monotonic_ns()) * 1e-9 }

    static var now: Double { origin + monotonic }

    /// How far the machine's clock has been set ahead since the node started, in whole seconds.
    static var calendarOffsetSeconds: Double {
        let offset = calendar - now
        return offset.magnitude < minStepSeconds ? 0 : offset.rounded()
    }

    /// The same moment in monotonic nanoseconds.
    static func monotonicNanoseconds(at moment: Double) -> UInt64 { nanoseconds(min(moment - origin, 1e10)) }
}

import CLinux

/// The planner's time: seconds that never jump, and that were the calendar's when the node started.
package enum JobClock {
    private static let origin = calendar - monotonic
    /// A smaller difference between the two clocks is the time between reading them.
    private static let minStepSeconds = 2.0

    private static var calendar: Double { Double(mesh_realtime_ns()) * 1e-9 }
    private static var monotonic: Double { Double(mesh_monotonic_ns()) * 1e-9 }

    package static var now: Double { origin + monotonic }

    /// How far the machine's clock has been set ahead since the node started, in whole seconds.
    package static var calendarOffsetSeconds: Double {
        let offset = calendar - now
        return offset.magnitude < minStepSeconds ? 0 : offset.rounded()
    }

    /// The same moment in monotonic nanoseconds.
    package static func monotonicNanoseconds(at moment: Double) -> UInt64 {
        UInt64(min(max(moment - origin, 0), 1e10) * 1e9)
    }
}

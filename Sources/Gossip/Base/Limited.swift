/// A setting clamped to a range. NaN becomes the lower bound. `$setting` is the range, which a configuration reader uses for validation and error
/// messages.
@propertyWrapper
public struct Limited<Value: Comparable & Sendable>: Equatable, Sendable {
    private var value: Value
    private let allowed: ClosedRange<Value>

    public init(wrappedValue: Value, _ allowed: ClosedRange<Value>) {
        self.allowed = allowed
        self.value = allowed.contains(wrappedValue) ? wrappedValue : allowed.lowerBound
    }

    public var wrappedValue: Value {
        get { value }
        set {
            value =
                allowed.contains(newValue)
                ? newValue : newValue > allowed.upperBound ? allowed.upperBound : allowed.lowerBound
        }
    }

    public var projectedValue: ClosedRange<Value> { allowed }
}

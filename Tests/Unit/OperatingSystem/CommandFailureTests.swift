import Testing

@testable import OperatingSystem

@Suite struct CommandFailureTests {
    private let failure = CommandFailure(exitCode: 2, message: "check: FILE is missing")

    @Test func isDescribedByItsMessageAlone() {
        #expect("\(failure)" == "check: FILE is missing")
    }

    @Test func keepsItsMessageThroughOrFail() {
        let thrown = #expect(throws: CommandFailure.self) { try orFail { () throws -> Void in throw failure } }
        #expect(thrown?.message == "check: FILE is missing")
    }
}

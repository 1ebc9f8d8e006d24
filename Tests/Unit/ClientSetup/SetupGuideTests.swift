import Testing

@testable import ClientSetup

/// A peer may give its model any name.
@Test(arguments: [(SetupGuide.Shell.posix, #"a'\''b’c"#), (.powershell, "a''b’’c")])
func aModelsNameCannotEndItsQuotes(_ shell: SetupGuide.Shell, _ expected: String) {
    let guides = SetupGuide.all(
        node: "https://n.example", model: "a'b’c", contextTokens: nil, capabilities: [],
        request: FirstRequest.all(for: [])[0], shell: shell)
    #expect(guides.first?.steps.first?.code.contains(expected) == true)
}

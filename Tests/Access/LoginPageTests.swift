import Testing

@testable import Access

@Test(arguments: ["mn_aNONCEb", #"<style nonce="NONCE">"#])
func theNonceChangesNoTextOfAUser(_ text: String) {
    let page = LoginPage.withNonce(LoginPage.failed(text), "0123")
    #expect(page.contains(LoginPage.escaped(text)))
    #expect(page.contains(#"<style nonce="0123">"#))
}

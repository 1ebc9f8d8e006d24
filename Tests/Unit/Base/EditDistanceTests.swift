import Base
import Testing

@Suite struct EditDistanceTests {
    @Test(arguments: [
        ("", "", 0), ("", "abc", 3), ("seeds", "seeds", 0), ("seed", "seeds", 1), ("seeds", "seedz", 1),
        ("model", "modle", 1),
        ("kitten", "sitting", 3), ("ca", "abc", 3),
    ])
    func countsEditsInBothDirections(_ a: String, _ b: String, _ expected: Int) {
        #expect(editDistance(Array(a.utf8), Array(b.utf8)) == expected)
        #expect(editDistance(Array(b.utf8), Array(a.utf8)) == expected)
    }
}

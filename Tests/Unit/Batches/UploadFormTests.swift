import APITypes
import Testing
import Transport

@testable import Batches

@Test func aFormHasALimitedNumberOfFields() throws {
    var form = UploadForm(BatchInput.Limits(lines: 10, lineBytes: 1024))
    for index in 0..<UploadForm.maxFields { _ = try form.consume(.part(name: "field\(index)", fileName: nil)) }
    _ = try form.consume(.part(name: "file", fileName: "input.jsonl"))
    let error = #expect(throws: HTTPSyntaxError.self) { try form.consume(.part(name: "one more", fileName: nil)) }
    #expect(error?.status == 400)
}

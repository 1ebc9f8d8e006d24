import Testing
import Transport

@testable import Batches

@Test func aFormHasALimitedNumberOfFields() throws {
    var form = UploadForm(BatchInput.Limits(lines: 10, lineBytes: 1024))
    for index in 0..<UploadForm.fieldsAllowed { _ = try form.take(.part(name: "field\(index)", fileName: nil)) }
    _ = try form.take(.part(name: "file", fileName: "input.jsonl"))
    let error = #expect(throws: HTTPSyntaxError.self) { try form.take(.part(name: "one more", fileName: nil)) }
    #expect(error?.status == 400)
}

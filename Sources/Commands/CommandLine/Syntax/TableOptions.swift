import Base

/// The options with which `batch submit` takes a table.
extension OptionSpecification {
    package static let tableModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "MODEL", summary: "the model that answers a table's rows")
    package static let prompt = OptionSpecification(
        name: "--prompt", value: .text, placeholder: "TEXT",
        summary: "the question for each row, with {COLUMN} for its cells")
    package static let systemPrompt = OptionSpecification(
        name: "--system", value: .text, placeholder: "TEXT", summary: "a system prompt")
    package static let choices = OptionSpecification(
        name: "--choices", value: .text, placeholder: "A,B", summary: "the allowed answers")
    package static let columns = OptionSpecification(
        name: "--columns", value: .text, placeholder: "A,B", summary: "values to extract, each into a column of its own")
    static let tableFormat = OptionSpecification(
        name: "--format",
        value: .choice(["comma", "semicolon", "tab", "pipe", "column", "lines", "space", "ris", "pubmed", "wos", "jsonl"]),
        placeholder: "FORMAT",
        summary: "what divides the cells, or the kind of export (default: detected)")
    static let headerRow = OptionSpecification(
        name: "--header-row", value: .integer(0...100), placeholder: "N",
        summary: "the header's row, or 0 for none (default: detected)")
    static let dataRow = OptionSpecification(
        name: "--data-row", value: .integer(1...200), placeholder: "N",
        summary: "the first row with data (default: detected)")
    static let tableEncoding = OptionSpecification(
        name: "--encoding", value: .text, placeholder: "NAME",
        summary: "the encoding of a file that is not UTF-8 and has no byte order mark; any name of `iconv -l` works too",
        uncheckedChoices: TextEncoding.common.map(\.name))
    static let tableQuotes = OptionSpecification(
        name: "--quotes", value: .choice(["doubled", "backslash", "text"]), placeholder: "STYLE",
        summary: "how a quote within a cell is written (default: detected)")
    static let repeatedHeadings = OptionSpecification(
        name: "--repeated-headings", value: .choice(["skip", "data"]), placeholder: "RULE",
        summary: "how to read a row that repeats the headings (default: skip, but data with --format)")
    package static let rowFilter = OptionSpecification(
        name: "--where", value: .text, placeholder: "COLUMN=A,B", summary: "ask only the rows that have one of these values")
    package static let firstRows = OptionSpecification(
        name: "--first-rows", value: .integer(1...10_000_000), placeholder: "N", summary: "try only this many rows")

    package static let anyVariant = OptionSpecification(
        name: "--any-variant", value: .flag, summary: "let different variants of the model answer")

    /// How the file is read, each with the member of `table` that it sets.
    package static let reading: [(field: String, option: OptionSpecification)] = [
        ("format", tableFormat), ("encoding", tableEncoding), ("quotes", tableQuotes), ("header_row", headerRow),
        ("data_row", dataRow), ("repeated_headings", repeatedHeadings),
    ]

    /// Each with the field of a chat request that it sets.
    package static let sampling: [(field: String, option: OptionSpecification)] = [
        (
            "max_tokens",
            .init(
                name: "--max-tokens", value: .integer(1...100_000_000), placeholder: "N",
                summary: "the maximum length of each answer, including its reasoning")
        ),
        (
            "temperature",
            .init(name: "--temperature", value: .number(0...2), placeholder: "T", summary: "how random the answers are")
        ),
        (
            "top_p",
            .init(
                name: "--top-p", value: .number(0...1), placeholder: "P",
                summary: "sample from this share of the probability")
        ),
        ("seed", .init(name: "--seed", value: .integer(0...Int.max), placeholder: "N", summary: "the seed for sampling")),
        (
            "stop",
            .init(
                name: "--stop", value: .text, placeholder: "TEXT", summary: "end an answer at this text; repeatable",
                isList: true)
        ),
        (
            "reasoning_effort",
            .init(
                name: "--reasoning-effort", value: .text, placeholder: "LEVEL",
                summary: "how much the model reasons, such as low, medium or high")
        ),
    ]

    static let questionOptions = [tableModel, prompt, systemPrompt, choices, columns, rowFilter] + sampling.map(\.option)
    package static let tableOptions: [OptionSpecification] = questionOptions + reading.map(\.option) + [firstRows]
}

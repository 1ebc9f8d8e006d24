import Base

/// A format of references in which each line begins with a tag, and what its tags mean.
struct TagDialect {
    let format: TableFormat
    /// Nil if a record ends where the next begins.
    let endTag: String?
    /// A record has it only once, so a second one shows that two records have run together.
    let singleTag: String
    /// Tags of the file, outside its records.
    var fileTags: Set<String> = []
    /// Tags whose further lines are further items.
    var listTags: Set<String> = []
    /// The tags of each column, of which the first that a record has counts. All other tags are columns of their own name.
    let columns: KeyValuePairs<String, [String]>

    /// Every table of references begins with these columns.
    static let mainColumns = ["title", "abstract", "authors", "year", "journal", "doi", "keywords"]

    static let all = [
        TagDialect(
            format: .ris, endTag: "ER", singleTag: "TY", listTags: ["AU", "A1", "KW", "UR"],
            columns: [
                "title": ["TI", "T1", "CT", "BT"], "abstract": ["AB", "N2"], "authors": ["AU", "A1"],
                "year": ["PY", "Y1", "DA"], "journal": ["JF", "T2", "JO", "JA", "J2"], "doi": ["DO"], "keywords": ["KW"],
                "type": ["TY"], "volume": ["VL"], "issue": ["IS"], "language": ["LA"], "url": ["UR"], "notes": ["N1"],
            ]),
        TagDialect(
            format: .pubmed, endTag: nil, singleTag: "TI",
            columns: [
                "title": ["TI", "BTI"], "abstract": ["AB", "OAB"], "authors": ["FAU", "AU", "CN"], "year": ["DP"],
                "journal": ["JT", "TA"], "doi": ["AID", "LID"], "keywords": ["OT"], "pmid": ["PMID"], "type": ["PT"],
                "volume": ["VI"], "issue": ["IP"], "language": ["LA"], "mesh": ["MH"],
            ]),
        TagDialect(
            format: .wos, endTag: "ER", singleTag: "PT", fileTags: ["FN", "VR", "EF"],
            listTags: ["AU", "AF", "BA", "BF", "BE", "CA", "C1", "CR"],
            columns: [
                "title": ["TI"], "abstract": ["AB"], "authors": ["AU", "AF"], "year": ["PY", "EA"], "journal": ["SO"],
                "doi": ["DI"], "keywords": ["DE"], "pmid": ["PM"], "type": ["DT"], "volume": ["VL"], "issue": ["IS"],
                "language": ["LA"],
            ]),
    ]

    /// The format whose records begin with such a line.
    static func format(beginningWith line: ArraySlice<UInt8>) -> TableFormat? {
        all.first { dialect in
            guard let (tag, value) = dialect.split(line) else { return false }
            return switch dialect.format {
            case .ris: tag == "TY"
            case .pubmed: tag == "PMID" || tag == "OWN"
            default: tag == "PT" && value.count == 1 && value.allSatisfy(\.isCapital)
            }
        }?.format
    }

    /// Splits `TI  - Bees`, or `TI Bees` of Web of Science. Returns nil if the line has no tag.
    func split(_ line: ArraySlice<UInt8>) -> (tag: String, value: ArraySlice<UInt8>)? {
        guard line.first?.isCapital == true else { return nil }
        let tag = line.prefix(4).prefix { $0.isCapital || $0.isDecimalDigit }
        let rest = line[tag.endIndex...]
        let name = String(decoding: tag, as: UTF8.self)
        if format == .wos { return tag.count == 2 && rest.first ?? 32 == 32 ? (name, rest.withoutOuterSpaces) : nil }
        let spaces = rest.prefix { $0 == 32 }.count
        let value = rest.dropFirst(spaces + 1)
        guard tag.count >= 2, rest.dropFirst(spaces).first == UInt8(ascii: "-") else { return nil }
        let isAligned = tag.count + spaces == 4
        // RIS that was copied from a web page has lost one of its two spaces.
        let isTag = spaces == 2 || value.first ?? 32 == 32 && (isAligned || tag.count == 2 && spaces == 1)
        return isTag ? (name, value.withoutOuterSpaces) : nil
    }

    func isTitleOrAbstract(_ tag: String) -> Bool {
        columns.contains { ["title", "abstract"].contains($0.key) && $0.value.contains(tag) }
    }

    func fields(of tagged: [NamedField]) -> [NamedField] {
        var values = Dictionary(grouping: tagged.filter { !$0.text.isEmpty }, by: \.name).mapValues { $0.map(\.text) }
        var fields: [NamedField] = []
        for (name, tags) in columns {
            for tag in tags {
                guard let texts = values[tag], let text = cell(name, from: texts) else { continue }
                fields.append(NamedField(name: name, text: text))
                // A tag keeps its own column if this one has only a part of it.
                if text.utf8.count >= texts.joined().utf8.count { values[tag] = nil }
                break
            }
        }
        return fields + values.sorted { $0.key < $1.key }.map { NamedField(name: $0, text: $1.joined(separator: "; ")) }
    }

    private func cell(_ column: String, from texts: [String]) -> String? {
        let doiMark = " [doi]"
        return switch column {
        case "title", "abstract": texts.joined(separator: " ")
        case "year": texts[0].excerpt.split { !$0.isNumber }.first { $0.count == 4 }.map(String.init)
        case "doi" where format == .pubmed: texts.first { $0.hasSuffix(doiMark) }.map { String($0.dropLast(doiMark.count)) }
        default: texts.joined(separator: "; ")
        }
    }
}

extension ArraySlice<UInt8> {
    var withoutOuterSpaces: Self {
        guard let last = lastIndex(where: { $0 > 32 }) else { return [] }
        return self[...last].drop { $0 <= 32 }
    }

    /// Files that were joined have a byte order mark before each part.
    var withoutByteOrderMark: Self { dropFirst(starts(with: TextEncoding.utf8Mark) ? TextEncoding.utf8Mark.count : 0) }
}

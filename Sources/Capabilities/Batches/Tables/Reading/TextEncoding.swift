/// The encodings in which spreadsheets and shells save text.
enum TextEncoding: String, CaseIterable, Sendable {
    case utf8 = "UTF-8"
    case utf16LittleEndian = "UTF-16LE"
    case utf16BigEndian = "UTF-16BE"
    case windows1252 = "Windows-1252"
    case windows1250 = "Windows-1250"
    case latin2 = "ISO-8859-2"
    case windows1254 = "Windows-1254"
    case windows1257 = "Windows-1257"
    case windows1251 = "Windows-1251"
    case windows1253 = "Windows-1253"
    case macRoman = "MacRoman"

    static let utf8Mark: [UInt8] = [0xEF, 0xBB, 0xBF]
    /// How many bytes `utf16(ofStart:)` needs.
    static let utf16MarkBytes = 2

    /// Recognizes UTF-16 by its byte order mark, or by the zero byte of a first character in ASCII.
    static func utf16(ofStart start: some Collection<UInt8>) -> TextEncoding? {
        let first = Array(start.prefix(utf16MarkBytes))
        guard first.count == utf16MarkBytes else { return nil }
        return switch (first[0], first[1]) {
        case (0xFF, 0xFE), (1..., 0): .utf16LittleEndian
        case (0xFE, 0xFF), (0, 1...): .utf16BigEndian
        default: nil
        }
    }

    /// The characters of the bytes from 0x80 on, if each byte is one.
    var highCharacters: String? {
        switch self {
        case .utf8, .utf16LittleEndian, .utf16BigEndian: nil
        case .windows1252:
            """
            €\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8D}Ž\u{8F}\u{90}‘’“”•–—˜™š›œ\u{9D}žŸ\u{A0}¡¢£¤¥¦§¨©ª«¬\u{AD}®¯°±²³´µ\
            ¶·¸¹º»¼½¾¿ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏÐÑÒÓÔÕÖ×ØÙÚÛÜÝÞßàáâãäåæçèéêëìíîïðñòóôõö÷øùúûüýþÿ
            """
        case .windows1250:
            """
            €\u{81}‚\u{83}„…†‡\u{88}‰Š‹ŚŤŽŹ\u{90}‘’“”•–—\u{98}™š›śťžź\u{A0}ˇ˘Ł¤Ą¦§¨©Ş«¬\u{AD}®Ż°±˛ł´µ\
            ¶·¸ąş»Ľ˝ľżŔÁÂĂÄĹĆÇČÉĘËĚÍÎĎĐŃŇÓÔŐÖ×ŘŮÚŰÜÝŢßŕáâăäĺćçčéęëěíîďđńňóôőö÷řůúűüýţ˙
            """
        case .latin2:
            """
            \u{80}\u{81}\u{82}\u{83}\u{84}\u{85}\u{86}\u{87}\u{88}\u{89}\u{8A}\u{8B}\u{8C}\u{8D}\u{8E}\
            \u{8F}\u{90}\u{91}\u{92}\u{93}\u{94}\u{95}\u{96}\u{97}\u{98}\u{99}\u{9A}\u{9B}\u{9C}\u{9D}\
            \u{9E}\u{9F}\u{A0}Ą˘Ł¤ĽŚ§¨ŠŞŤŹ\u{AD}ŽŻ°ą˛ł´ľśˇ¸šşťź˝žżŔÁÂĂÄĹĆÇČÉĘËĚÍÎĎĐŃŇÓÔŐÖ×ŘŮÚŰÜÝŢßŕáâ\
            ăäĺćçčéęëěíîďđńňóôőö÷řůúűüýţ˙
            """
        case .windows1254:
            """
            €\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8D}\u{8E}\u{8F}\u{90}‘’“”•–—˜™š›œ\u{9D}\u{9E}Ÿ\u{A0}¡¢£¤¥¦§¨©ª«¬\u{AD}\
            ®¯°±²³´µ¶·¸¹º»¼½¾¿ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏĞÑÒÓÔÕÖ×ØÙÚÛÜİŞßàáâãäåæçèéêëìíîïğñòóôõö÷øùúûüışÿ
            """
        case .windows1257:
            """
            €\u{81}‚\u{83}„…†‡\u{88}‰\u{8A}‹\u{8C}¨ˇ¸\u{90}‘’“”•–—\u{98}™\u{9A}›\u{9C}¯˛\u{9F}\u{A0}\u{FFFD}\
            ¢£¤\u{FFFD}¦§Ø©Ŗ«¬\u{AD}®Æ°±²³´µ¶·ø¹ŗ»¼½¾æĄĮĀĆÄÅĘĒČÉŹĖĢĶĪĻŠŃŅÓŌÕÖ×ŲŁŚŪÜŻŽßąįāćäåęēčéźėģķī\
            ļšńņóōõö÷ųłśūüżž˙
            """
        case .windows1251:
            """
            ЂЃ‚ѓ„…†‡€‰Љ‹ЊЌЋЏђ‘’“”•–—\u{98}™љ›њќћџ\u{A0}ЎўЈ¤Ґ¦§Ё©Є«¬\u{AD}®Ї°±Ііґµ¶·ё№є»јЅѕїАБВГДЕЖЗИЙ\
            КЛМНОПРСТУФХЦЧШЩЪЫЬЭЮЯабвгдежзийклмнопрстуфхцчшщъыьэюя
            """
        case .windows1253:
            """
            €\u{81}‚ƒ„…†‡\u{88}‰\u{8A}‹\u{8C}\u{8D}\u{8E}\u{8F}\u{90}‘’“”•–—\u{98}™\u{9A}›\u{9C}\u{9D}\
            \u{9E}\u{9F}\u{A0}΅Ά£¤¥¦§¨©\u{FFFD}«¬\u{AD}®―°±²³΄µ¶·ΈΉΊ»Ό½ΎΏΐΑΒΓΔΕΖΗΘΙΚΛΜΝΞΟΠΡ\u{FFFD}ΣΤ\
            ΥΦΧΨΩΪΫάέήίΰαβγδεζηθικλμνξοπρςστυφχψωϊϋόύώ\u{FFFD}
            """
        case .macRoman:
            """
            ÄÅÇÉÑÖÜáàâäãåçéèêëíìîïñóòôöõúùûü†°¢£§•¶ß®©™´¨≠ÆØ∞±≤≥¥µ∂∑∏π∫ªºΩæø¿¡¬√ƒ≈∆«»…\u{A0}ÀÃÕŒœ–—“”\
            ‘’÷◊ÿŸ⁄€‹›ﬁﬂ‡·‚„‰ÂÊÁËÈÍÎÏÌÓÔ\u{F8FF}ÒÚÛÙıˆ˜¯˘˙˚¸˝˛ˇ
            """
        }
    }
}

/// Converts text to UTF-8, in pieces that may end anywhere. A byte order mark becomes that of UTF-8.
struct TextDecoder {
    private let encoding: TextEncoding
    /// The start of a character that the last piece has cut.
    private var rest: [UInt8] = []
    private let highUnits: [UInt16]

    init(_ encoding: TextEncoding) {
        self.encoding = encoding
        highUnits = Array((encoding.highCharacters ?? "").utf16)
    }

    mutating func decode(_ bytes: [UInt8]) -> [UInt8] {
        let units: [UInt16]
        switch encoding {
        case .utf8: return bytes
        case .utf16LittleEndian, .utf16BigEndian: units = takeWholeCharacters(from: rest + bytes)
        default: units = bytes.map { $0 < 0x80 ? UInt16($0) : highUnits[Int($0) - 0x80] }
        }
        return Array(String(decoding: units, as: UTF16.self).utf8)
    }

    private mutating func takeWholeCharacters(from bytes: [UInt8]) -> [UInt16] {
        var units = (0..<bytes.count / 2).map { index in
            let unit = UInt16(bytes[2 * index]) | UInt16(bytes[2 * index + 1]) << 8
            return encoding == .utf16LittleEndian ? unit : unit.byteSwapped
        }
        if units.last.map(UTF16.isLeadSurrogate) == true { units.removeLast() }
        rest = Array(bytes[(2 * units.count)...])
        return units
    }
}

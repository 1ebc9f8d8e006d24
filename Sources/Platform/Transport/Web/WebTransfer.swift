import CCurl

/// One in-flight call: its easy handle, unsent request data and received response. Confined to the web thread.
final class WebTransfer {
    let call: WebCall
    private let handle: EasyHandle
    private var fieldList = FieldList()
    private var sent = 0
    private var response = WebResponseReader()
    /// Whether the request's sink accepts the body; nil until it is asked.
    private var isForSink: Bool?
    /// The proxy in use, for error messages.
    private var proxyName: String?
    /// libcurl's NUL-terminated error buffer.
    private let reason = UnsafeMutablePointer<CChar>.allocate(capacity: Int(CURL_ERROR_SIZE))

    var easy: UnsafeMutableRawPointer { handle.pointer }

    init?(_ call: WebCall) {
        guard let created = EasyHandle() else { return nil }
        self.call = call
        handle = created
        reason.initialize(repeating: 0, count: Int(CURL_ERROR_SIZE))
        response.limit = call.request.maxResponseBytes
    }

    deinit {
        // The handle briefly outlives the buffer and must not write to it.
        _ = mesh_easy_pointer(easy, CURLOPT_ERRORBUFFER, nil)
        reason.deallocate()
    }

    /// Configures the handle. Returns an error if the request cannot be sent.
    func prepare(_ settings: WebClientSettings) -> WebError? {
        guard WebFields.isToken(call.request.method) else { return .unsendable("the method is invalid") }
        guard setConnection(settings), setRequest(), setCallbacks() else { return .noMemory }
        return setFields(settings)
    }

    private func setConnection(_ settings: WebClientSettings) -> Bool {
        var isOK = mesh_easy_only_http(easy) == CURLE_OK && mesh_easy_close_on_exec(easy) == CURLE_OK
        mesh_easy_quick_exit(easy)
        func set(_ option: CURLoption, _ value: Int) { isOK = isOK && mesh_easy_long(easy, option, value) == CURLE_OK }
        func set(_ option: CURLoption, _ value: String?) {
            isOK = isOK && mesh_easy_string(easy, option, value) == CURLE_OK
        }
        set(CURLOPT_NOSIGNAL, 1)
        set(CURLOPT_FOLLOWLOCATION, 0)
        set(CURLOPT_HTTP09_ALLOWED, 0)
        set(CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_2TLS))
        set(CURLOPT_SSLVERSION, Int(CURL_SSLVERSION_TLSv1_2))
        set(CURLOPT_SSL_VERIFYPEER, 1)
        set(CURLOPT_SSL_VERIFYHOST, 2)
        if let file = settings.caFile {
            set(CURLOPT_CAINFO, file)
            mesh_easy_no_ca_cache(easy)
            // The system's folder of roots would otherwise be trusted too.
            set(CURLOPT_CAPATH, nil)
        }
        if FIPSProfile.isOn {
            set(CURLOPT_SSL_CIPHER_LIST, FIPSProfile.tls12Ciphers)
            set(CURLOPT_TLS13_CIPHERS, FIPSProfile.ciphers)
            set(CURLOPT_SSL_EC_CURVES, FIPSProfile.groups)
        }
        // Empty strings stop libcurl from reading the proxy environment variables.
        let nodeProxy = nodeProxy(settings)
        set(CURLOPT_PROXY, settings.proxy ?? nodeProxy?.name ?? "")
        if let credentials = nodeProxy?.credentials {
            // Only Basic authentication (CURLAUTH_BASIC).
            set(CURLOPT_PROXYAUTH, 1)
            set(CURLOPT_PROXYUSERNAME, credentials.user)
            set(CURLOPT_PROXYPASSWORD, credentials.password)
        }
        set(CURLOPT_NOPROXY, settings.noProxy ?? "")
        set(CURLOPT_HTTPPROXYTUNNEL, 1)
        set(CURLOPT_SUPPRESS_CONNECT_HEADERS, 1)
        set(CURLOPT_CONNECTTIMEOUT_MS, Int(max(1, WebLimits.seconds(settings.connectSeconds) * 1000)))
        set(CURLOPT_MAXAGE_CONN, nodeProxy == nil ? WebLimits.idleSeconds : WebLimits.proxiedIdleSeconds)
        set(CURLOPT_URL, call.destination.url)
        return isOK
    }

    /// The node-wide proxy, if this call uses it.
    private func nodeProxy(_ settings: WebClientSettings) -> HTTPProxy? {
        guard settings.proxy == nil, let proxy = settings.nodeProxy, proxy.covers(call.destination.host) else { return nil }
        proxyName = proxy.name
        return proxy
    }

    private func setRequest() -> Bool {
        let request = call.request
        var isOK = mesh_easy_string(easy, CURLOPT_CUSTOMREQUEST, request.method) == CURLE_OK
        func set(_ option: CURLoption, _ value: Int) { isOK = isOK && mesh_easy_long(easy, option, value) == CURLE_OK }
        func post(bytes: Int) {
            set(CURLOPT_POST, 1)
            isOK = isOK && mesh_easy_offset(easy, CURLOPT_POSTFIELDSIZE_LARGE, numericCast(bytes)) == CURLE_OK
        }
        if let seconds = request.stallSeconds {
            set(CURLOPT_LOW_SPEED_LIMIT, 1)
            set(CURLOPT_LOW_SPEED_TIME, seconds)
        }
        if let source = request.source {
            post(bytes: source.byteCount ?? -1)
        } else if request.body != nil || request.method == "POST" {
            post(bytes: request.body?.count ?? 0)
            // libcurl retries on a new connection if a reused one breaks before the response. It cannot retry a body that comes from a
            // non-rewindable callback; a request with an empty body needs a fresh connection to prevent the retry.
            if request.body?.isEmpty ?? true { set(CURLOPT_FRESH_CONNECT, 1) }
        } else if request.method == "HEAD" {
            set(CURLOPT_NOBODY, 1)
        }
        return isOK
    }

    private func setCallbacks() -> Bool {
        let context = Unmanaged.passUnretained(self).toOpaque()
        let isOK = [CURLOPT_WRITEDATA, CURLOPT_HEADERDATA, CURLOPT_READDATA].allSatisfy {
            mesh_easy_pointer(easy, $0, context) == CURLE_OK
        }
        return isOK
            && mesh_easy_callback(easy, CURLOPT_WRITEFUNCTION) { bytes, size, count, context in
                WebTransfer.of(context)?.take(UnsafeRawBufferPointer(start: bytes, count: size * count)) == true
                    ? size * count : 0
            } == CURLE_OK
            && mesh_easy_callback(easy, CURLOPT_HEADERFUNCTION) { bytes, size, count, context in
                WebTransfer.of(context)?.response.line(UnsafeRawBufferPointer(start: bytes, count: size * count)) == true
                    ? size * count : 0
            } == CURLE_OK
            && mesh_easy_callback(easy, CURLOPT_READFUNCTION) { room, size, count, context in
                WebTransfer.of(context)?.send(UnsafeMutableRawBufferPointer(start: room, count: size * count)) ?? 0
            } == CURLE_OK
            && mesh_easy_pointer(easy, CURLOPT_ERRORBUFFER, reason) == CURLE_OK
    }

    private func setFields(_ settings: WebClientSettings) -> WebError? {
        if let error = fieldList.fill(call.request.fields, settings) { return error }
        return mesh_easy_list(easy, CURLOPT_HTTPHEADER, fieldList.head) == CURLE_OK ? nil : .noMemory
    }

    /// Recovers the transfer from a callback's context pointer. It is alive while its handle is in the multi handle.
    private static func of(_ pointer: UnsafeMutableRawPointer?) -> WebTransfer? {
        pointer.map { Unmanaged<WebTransfer>.fromOpaque($0).takeUnretainedValue() }
    }

    /// Processes a response body chunk. Returns false to abort the call.
    private func take(_ piece: UnsafeRawBufferPointer) -> Bool {
        guard let sink = call.request.sink else { return response.body(piece) }
        if isForSink == nil {
            var status = 0
            _ = mesh_easy_info_long(easy, CURLINFO_RESPONSE_CODE, &status)
            isForSink = sink.accepts(WebResponse(status: status, fields: response.fields, body: []))
        }
        return isForSink == true ? sink.take(piece) : response.body(piece)
    }

    private func send(_ room: UnsafeMutableRawBufferPointer) -> Int {
        if let source = call.request.source { return source.read(into: room) ?? Int(CURL_READFUNC_ABORT) }
        guard let body = call.request.body else { return 0 }
        let count = min(room.count, body.count - sent)
        room.copyBytes(from: body[sent..<sent + count])
        sent += count
        return count
    }
}

// MARK: - Outcome

extension WebTransfer {
    /// False before the first byte of the request was written: while names are resolved, and connections, proxies and TLS set up.
    var hasStartedSending: Bool {
        var microseconds: curl_off_t = 0
        // If libcurl cannot tell, assume that it has begun.
        guard mesh_easy_info_offset(easy, CURLINFO_PRETRANSFER_TIME_T, &microseconds) == CURLE_OK else { return true }
        return microseconds > 0
    }

    func outcome(of result: CURLcode) -> WebOutcome {
        var status = 0
        _ = mesh_easy_info_long(easy, CURLINFO_RESPONSE_CODE, &status)
        if result == CURLE_OK, status > 0 {
            return .success(WebResponse(status: status, fields: response.fields, body: response.bytes))
        }
        return .failure(
            WebError.of(
                result, response.refusal, call.destination.name, hasSent: hasStartedSending, reason: String(cString: reason)
            ).addingProxy(proxyName, hasSent: hasStartedSending, reason: String(cString: reason)))
    }
}

/// Owns one of libcurl's easy handles.
private struct EasyHandle: ~Copyable {
    let pointer: UnsafeMutableRawPointer

    init?() {
        guard let created = curl_easy_init() else { return nil }
        pointer = created
    }

    deinit { curl_easy_cleanup(pointer) }
}

/// Accumulates a response and enforces its size limits.
struct WebResponseReader {
    enum Refusal { case tooLarge, headTooLarge }

    /// Maximum size of the body, in bytes.
    var limit = 0
    private(set) var fields: [(name: String, value: String)] = []
    private(set) var bytes: [UInt8] = []
    /// Why reading was aborted.
    private(set) var refusal: Refusal?
    private var headBytes = 0
    private var hasBody = false

    /// Processes one header line, including its line ending. Returns false to abort the call.
    mutating func line(_ line: UnsafeRawBufferPointer) -> Bool {
        // Ignore trailers.
        guard !hasBody else { return true }
        headBytes += line.count
        guard headBytes <= WebLimits.maxResponseHeadBytes, fields.count < WebLimits.maxResponseFields else {
            refusal = .headTooLarge
            return false
        }
        // A new status line means that the previous head was informational (100, 103).
        if line.starts(with: "HTTP/".utf8) { fields.removeAll(keepingCapacity: true) }
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")), colon > 0 else { return true }
        let name = String(decoding: UnsafeRawBufferPointer(rebasing: line[..<colon]), as: UTF8.self).lowercased()
        var value = line[(colon + 1)...]
        while let first = value.first, Self.isSpace(first) { value.removeFirst() }
        while let last = value.last, Self.isSpace(last) { value.removeLast() }
        fields.append((name, String(decoding: UnsafeRawBufferPointer(rebasing: value), as: UTF8.self)))
        return true
    }

    /// Processes a body chunk. Returns false to abort the call.
    mutating func body(_ piece: UnsafeRawBufferPointer) -> Bool {
        hasBody = true
        guard piece.count <= limit - bytes.count else {
            refusal = .tooLarge
            return false
        }
        bytes.append(contentsOf: piece)
        return true
    }

    private static func isSpace(_ byte: UInt8) -> Bool { byte == 32 || (9...13).contains(byte) }
}

/// Validates header names and values (RFC 9110 §5).
enum WebFields {
    static func isToken(_ text: String) -> Bool {
        !text.isEmpty && text.utf8.allSatisfy(ByteClass.isToken)
    }

    /// Whether the value is free of control bytes that could end the header.
    static func isValue(_ text: String) -> Bool { !text.utf8.contains(where: ByteClass.isForbiddenInValue) }

    static func equal(_ a: String, _ b: String) -> Bool { a.utf8.count == b.utf8.count && a.lowercased() == b.lowercased() }
}

/// Owns libcurl's list of a request's fields.
struct FieldList: ~Copyable {
    private(set) var head: UnsafeMutablePointer<curl_slist>?

    deinit { curl_slist_free_all(head) }

    /// - Returns: an error if a header cannot be sent. It never includes the value.
    mutating func fill(_ fields: [(name: String, value: String)], _ settings: WebClientSettings) -> WebError? {
        for (name, value) in fields {
            guard WebFields.isToken(name) else { return .unsendable("a header name is invalid") }
            guard WebFields.isValue(value) else {
                return .unsendable("the value of field \(name) holds a control character")
            }
            // libcurl drops a field without a value unless it is written this way.
            guard append(value.isEmpty ? "\(name);" : "\(name): \(value)") else { return .noMemory }
        }
        func has(_ name: String) -> Bool { fields.contains { WebFields.equal($0.name, name) } }
        if !has("User-Agent"), WebFields.isValue(settings.userAgent), !append("User-Agent: \(settings.userAgent)") {
            return .noMemory
        }
        // Suppress libcurl's defaults: a wrong content type, and an `Expect` that costs a round trip.
        for name in ["Expect", "Content-Type"] where !has(name) {
            guard append("\(name):") else { return .noMemory }
        }
        return nil
    }

    private mutating func append(_ line: String) -> Bool {
        guard let longer = curl_slist_append(head, line) else { return false }
        head = longer
        return true
    }
}

/// A URL validated by libcurl's parser, the same one that will use it.
struct WebDestination: Sendable {
    /// The URL as normalized by libcurl.
    let url: String
    /// Host and port, for error messages. The path and query are omitted because they may contain secrets.
    let name: String
    /// The host, without IPv6 brackets.
    let host: String

    init(_ text: String) throws(WebError) {
        guard let parsed = curl_url() else { throw WebError(.badURL, "no memory for a URL", mayHaveArrived: false) }
        defer { curl_url_cleanup(parsed) }
        guard curl_url_set(parsed, CURLUPART_URL, text, 0) == CURLUE_OK else { throw Self.refused("is not a URL") }
        guard let scheme = Self.part(parsed, CURLUPART_SCHEME), scheme == "http" || scheme == "https" else {
            throw Self.refused("is neither http nor https")
        }
        guard Self.part(parsed, CURLUPART_USER) == nil, Self.part(parsed, CURLUPART_PASSWORD) == nil else {
            throw Self.refused("holds a user name or password")
        }
        guard let url = Self.part(parsed, CURLUPART_URL), let host = Self.part(parsed, CURLUPART_HOST),
            let port = Self.part(parsed, CURLUPART_PORT, flags: UInt32(CURLU_DEFAULT_PORT))
        else { throw Self.refused("names no host") }
        self.url = url
        self.host = host.hasPrefix("[") ? String(host.dropFirst().dropLast()) : host
        name = "\(host):\(port)"
    }

    private static func part(_ parsed: OpaquePointer, _ part: CURLUPart, flags: UInt32 = 0) -> String? {
        var text: UnsafeMutablePointer<CChar>?
        guard curl_url_get(parsed, part, &text, flags) == CURLUE_OK, let text else { return nil }
        defer { curl_free(text) }
        return String(cString: text)
    }

    private static func refused(_ what: String) -> WebError {
        WebError(.badURL, "the address of a call to another service \(what)", mayHaveArrived: false)
    }
}

import Base
import COpenSSL

/// The contents of a certificate to be signed. Nothing is validated, so that tests can build invalid ones.
struct CertificateBuilder {
    var commonName: String
    var notBefore: Int64
    var notAfter: Int64
    var uris: [String] = []
    var dnsNames: [String] = []
    var addresses: [String] = []
    /// Extensions in x509v3_config(5) syntax. Use only constant text here, never untrusted names.
    var extensions: [(identifier: Int32, value: String)]

    /// RFC 5280's upper bound for a common name.
    private static let maxCommonNameBytes = 64
    private static let serialByteCount = 16

    static func authority(_ commonName: String, from: Int64, until: Int64, pathLength: Int = 0) -> CertificateBuilder {
        CertificateBuilder(
            commonName: commonName, notBefore: from, notAfter: until,
            extensions: [
                (NID_basic_constraints, "critical,CA:TRUE,pathlen:\(pathLength)"),
                (NID_key_usage, "critical,keyCertSign,cRLSign"),
                (NID_subject_key_identifier, "hash"),
            ])
    }

    static func leaf(_ commonName: String, from: Int64, until: Int64) -> CertificateBuilder {
        CertificateBuilder(
            commonName: commonName, notBefore: from, notAfter: until,
            extensions: [
                (NID_basic_constraints, "critical,CA:FALSE"),
                (NID_key_usage, "critical,digitalSignature"),
                (NID_ext_key_usage, "serverAuth,clientAuth"),
                (NID_subject_key_identifier, "hash"),
                (NID_authority_key_identifier, "keyid"),
            ])
    }

    /// - Parameters:
    ///   - key: the subject's public key.
    ///   - issuer: the signer's certificate; if nil, the certificate names itself as issuer and is signed with `signer`.
    ///   - digest: the name of the signature's digest algorithm.
    func sign(
        key: PublicKey, issuer: Certificate?, signer: PrivateKey, digest: String = "SHA256"
    ) throws(TrustError) -> Certificate {
        ERR_clear_error()
        guard let certificate = X509_new() else { throw .library("make a certificate") }
        do throws(TrustError) {
            try fill(certificate, key: key, issuer: issuer)
            guard let algorithm = EVP_get_digestbyname(digest), X509_sign(certificate, signer.handle, algorithm) > 0 else {
                throw .library("sign a certificate")
            }
        } catch {
            X509_free(certificate)
            throw error
        }
        return try Certificate(adopting: certificate)
    }

    /// Signs a certificate for the public part of a private key.
    func sign(
        key: PrivateKey, issuer: Certificate?, signer: PrivateKey, digest: String = "SHA256"
    ) throws(TrustError) -> Certificate {
        try sign(key: try key.publicKey(), issuer: issuer, signer: signer, digest: digest)
    }

    private func fill(_ certificate: OpaquePointer, key: PublicKey, issuer: Certificate?) throws(TrustError) {
        let subject = X509_get_subject_name(certificate)
        let name = Array(commonName.utf8.prefix(Self.maxCommonNameBytes))
        guard X509_set_version(certificate, 2) == 1, setSerial(certificate),
            setTime(X509_getm_notBefore(certificate), notBefore),
            setTime(X509_getm_notAfter(certificate), notAfter), X509_set_pubkey(certificate, key.handle) == 1,
            X509_NAME_add_entry_by_NID(subject, NID_commonName, MBSTRING_UTF8, name, Int32(name.count), -1, 0) == 1,
            X509_set_issuer_name(certificate, issuer.map { X509_get_subject_name($0.handle) } ?? subject) == 1
        else { throw .library("fill a certificate") }
        try addNames(certificate)
        for entry in extensions {
            var context = X509V3_CTX()
            X509V3_set_ctx(&context, issuer?.handle ?? certificate, certificate, nil, nil, 0)
            guard let found = X509V3_EXT_nconf_nid(nil, &context, entry.identifier, entry.value) else {
                throw .library("make the certificate extension \(entry.value)")
            }
            defer { X509_EXTENSION_free(found) }
            guard X509_add_ext(certificate, found, -1) == 1 else { throw .library("add a certificate extension") }
        }
    }

    private func setTime(_ field: UnsafeMutablePointer<ASN1_TIME>?, _ seconds: Int64) -> Bool {
        ASN1_TIME_set(field, Int(seconds)) != nil
    }

    /// 128 random bits: unique without a registry, and unpredictable (CA/Browser Forum BR §7.1 requires 64).
    private func setSerial(_ certificate: OpaquePointer) -> Bool {
        let bytes = Random.bytes(Self.serialByteCount)
        guard let number = BN_bin2bn(bytes, Int32(bytes.count), nil) else { return false }
        defer { BN_free(number) }
        return BN_to_ASN1_INTEGER(number, X509_get_serialNumber(certificate)) != nil
    }

    private func addNames(_ certificate: OpaquePointer) throws(TrustError) {
        let subject = SubjectNames(uris: uris, dnsNames: dnsNames, addresses: addresses)
        guard !subject.isEmpty else { return }
        let names = try subject.encoded()
        defer { mesh_GENERAL_NAMES_free(names) }
        guard X509_add1_ext_i2d(certificate, NID_subject_alt_name, UnsafeMutableRawPointer(names), 0, 0) == 1 else {
            throw .library("add names to a certificate")
        }
    }
}

/// The subject alternative names of a certificate or signing request (RFC 5280 §4.2.1.6).
struct SubjectNames {
    var uris: [String] = []
    var dnsNames: [String] = []
    var addresses: [String] = []

    var isEmpty: Bool { uris.isEmpty && dnsNames.isEmpty && addresses.isEmpty }

    /// The names as OpenSSL's GENERAL_NAMES. Free them with `mesh_GENERAL_NAMES_free`.
    ///
    /// - Throws: `.malformedName` for an invalid IP address.
    func encoded() throws(TrustError) -> OpaquePointer {
        guard let names = mesh_GENERAL_NAMES_new() else { throw .library("make a list of names") }
        do throws(TrustError) {
            for uri in uris { try Self.push(Self.text(uri), as: GEN_URI, onto: names) }
            for name in dnsNames { try Self.push(Self.text(name), as: GEN_DNS, onto: names) }
            for address in addresses {
                guard let octets = a2i_IPADDRESS(address) else {
                    throw TrustError(.malformedName, "\"\(printable(address.utf8, limit: 64))\" is not an IP address")
                }
                try Self.push(octets, as: GEN_IPADD, onto: names)
            }
        } catch {
            mesh_GENERAL_NAMES_free(names)
            throw error
        }
        return names
    }

    private static func text(_ string: String) -> UnsafeMutablePointer<ASN1_STRING>? {
        guard let ia5 = ASN1_STRING_type_new(V_ASN1_IA5STRING) else { return nil }
        let bytes = Array(string.utf8)
        guard ASN1_STRING_set(ia5, bytes, Int32(bytes.count)) == 1 else {
            ASN1_STRING_free(ia5)
            return nil
        }
        return ia5
    }

    private static func push(
        _ value: UnsafeMutablePointer<ASN1_STRING>?, as kind: Int32, onto names: OpaquePointer
    ) throws(TrustError) {
        guard let value, let name = GENERAL_NAME_new() else { throw .library("make a name") }
        GENERAL_NAME_set0_value(name, kind, value)
        guard mesh_GENERAL_NAMES_push(names, name) > 0 else {
            GENERAL_NAME_free(name)
            throw .library("add a name")
        }
    }
}

import Base
import COpenSSL

/// Restricts cryptography to OpenSSL's validated `fips` provider (NIST FIPS 140; fips_module(7)).
///
/// Enable it once per process, before anything else uses OpenSSL. MeshNode and libcurl fetch all algorithms from the default library context,
/// whose properties are then `fips=yes`. Algorithms that the provider lacks are unavailable.
public enum FIPS {
    /// The active FIPS module, for display.
    public struct Module: Sendable, Equatable {
        /// The provider's own name, such as `OpenSSL FIPS Provider`.
        public var name: String
        public var version: String
    }

    /// Whether this process is in FIPS mode.
    public static var isOn: Bool { EVP_default_properties_is_fips_enabled(nil) == 1 }

    /// Puts the process in FIPS mode. Repeated calls have no effect.
    ///
    /// - Throws: `.noFIPS`, with advice, if the provider is missing, its checksum or a self-test fails, or algorithms would still come from
    ///   another provider.
    @discardableResult
    public static func require() throws(TrustError) -> Module {
        ERR_clear_error()
        // Load the configuration (openssl.cnf or OPENSSL_CONF), which gives the provider's location and checksum.
        OPENSSL_init_crypto(UInt64(OPENSSL_INIT_LOAD_CONFIG | OPENSSL_INIT_LOAD_CRYPTO_STRINGS), nil)
        guard let provider = OSSL_PROVIDER_load(nil, "fips") else {
            throw unavailable("its provider `fips` cannot be loaded (\(firstReason()))")
        }
        guard OSSL_PROVIDER_load(nil, "base") != nil else {
            throw unavailable("its provider `base` cannot be loaded (\(firstReason()))")
        }
        guard EVP_set_default_properties(nil, "fips=yes") == 1 else {
            throw unavailable("it rejects the default properties (\(firstReason()))")
        }
        guard OSSL_PROVIDER_self_test(provider) == 1 else {
            throw unavailable("the self-test of its provider `fips` fails (\(firstReason()))")
        }
        guard isOn, isFromModule() else { throw unavailable("algorithms still come from another provider") }
        return module(of: provider)
    }

    /// The active module; nil if FIPS mode is off.
    public static var module: Module? {
        // The provider is already loaded, so this only takes another reference.
        guard isOn, let provider = OSSL_PROVIDER_load(nil, "fips") else { return nil }
        defer { OSSL_PROVIDER_unload(provider) }
        return module(of: provider)
    }

    /// The version of the OpenSSL library in use at run time.
    public static var library: String { String(cString: OpenSSL_version(OPENSSL_VERSION)) }

    /// Checks that an approved algorithm comes from the provider and that an unapproved one is unavailable.
    private static func isFromModule() -> Bool {
        guard let digest = EVP_MD_fetch(nil, "SHA256", nil) else { return false }
        defer { EVP_MD_free(digest) }
        let name = EVP_MD_get0_provider(digest).flatMap { OSSL_PROVIDER_get0_name($0) }.map { String(cString: $0) }
        let weak = EVP_MD_fetch(nil, "MD5", nil)
        EVP_MD_free(weak)
        ERR_clear_error()
        return name == "fips" && weak == nil
    }

    private static func module(of provider: OpaquePointer) -> Module {
        func text(_ key: String) -> String { mesh_provider_text(provider, key).map { String(cString: $0) } ?? "unknown" }
        return Module(name: text("name"), version: text("version"))
    }

    /// The oldest error in OpenSSL's queue, which is the root cause, with details such as the file name.
    private static func firstReason() -> String {
        var data: UnsafePointer<CChar>?
        var flags: Int32 = 0
        let code = ERR_peek_error_all(nil, nil, nil, &data, &flags)
        guard code != 0 else { return "no reason given" }
        let reason = ERR_reason_error_string(code).map { String(cString: $0) } ?? "error \(code)"
        let detail = data.map { String(cString: $0) } ?? ""
        return printable((detail.isEmpty ? reason : "\(reason): \(detail)").utf8)
    }

    private static func unavailable(_ reason: String) -> TrustError {
        TrustError(
            .noFIPS,
            "FIPS is required, but OpenSSL cannot provide it: \(reason); install OpenSSL's FIPS provider and name its fipsmodule.cnf in "
                + "openssl.cnf or the file in OPENSSL_CONF (see \(ManualPage.fips))")
    }
}

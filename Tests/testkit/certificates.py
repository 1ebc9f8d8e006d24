"""Certificates made by the tests: of other federations, expired, or wrong in one respect."""

import base64
import dataclasses
import datetime
import ipaddress
import json
import pathlib
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

DAY = datetime.timedelta(days=1)


def name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def write_key(key: ec.EllipticCurvePrivateKey, path: pathlib.Path) -> None:
    path.write_bytes(key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    path.chmod(0o600)


@dataclasses.dataclass
class Identity:
    """Files of a node's identity, and where they are."""

    ca_file: pathlib.Path
    certificate_file: pathlib.Path
    key_file: pathlib.Path


class Authority:
    """A federation's root."""

    def __init__(self, federation: str, folder: pathlib.Path, path_length: int = 0):
        self.federation = federation
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)
        self.key = ec.generate_private_key(ec.SECP256R1())
        now = datetime.datetime.now(datetime.timezone.utc)
        self.certificate = (
            x509.CertificateBuilder()
            .subject_name(name(f"{federation} root")).issuer_name(name(f"{federation} root"))
            .public_key(self.key.public_key()).serial_number(x509.random_serial_number())
            .not_valid_before(now - 30 * DAY).not_valid_after(now + 365 * DAY)
            .add_extension(x509.BasicConstraints(ca=True, path_length=path_length), critical=True)
            .add_extension(usage(signs_certificates=True), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(self.key.public_key()), critical=False)
            .sign(self.key, hashes.SHA256()))
        self.file = folder / "ca.pem"
        self.file.write_bytes(self.certificate.public_bytes(serialization.Encoding.PEM))

    def admission(self, site: str, domains: list[str] | None = None) -> str:
        """The federation operator's word, signed by the root, that a site is admitted; for users of any domain."""
        return self.statement("admission", site=site, domains=domains or ["*"], nodes=16)

    def revocation(self, site: str, node: str | None = None) -> str:
        now = int(time.time())
        return self.statement("revocation", site=site, node=node, revokedAt=now, expires=now + 86_400, reason="lost")

    def statement(self, kind: str, **fields: object) -> str:
        now = time.time()
        body = {kind: {"_0": fields}}
        payload = {"federation": self.federation, "serial": int(now * 1000), "issuedAt": int(now), "signers": [], "body": body}
        header = {"alg": "ES256", "typ": "meshnode-statement+jws", "kid": self.certificate.fingerprint(hashes.SHA256()).hex()}
        text = ".".join(base64url(json.dumps(part, separators=(",", ":")).encode()) for part in (header, payload))
        r, s = decode_dss_signature(self.key.sign(text.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{text}.{base64url(r.to_bytes(32, 'big') + s.to_bytes(32, 'big'))}"

    def issue(self, site: str, node: str, begins_in: datetime.timedelta = -DAY, ends_in: datetime.timedelta = DAY,
              identities: list[str] | None = None, address: str = "127.0.0.1") -> Identity:
        """A node's certificate and key; `identities` replaces the one URI that it should have."""
        key = ec.generate_private_key(ec.SECP256R1())
        now = datetime.datetime.now(datetime.timezone.utc)
        if identities is None:
            identities = [f"spiffe://{self.federation}/site/{site}/node/{node}"]
        alternative: list[x509.GeneralName] = [x509.UniformResourceIdentifier(uri) for uri in identities]
        alternative += [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address(address))]
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name(f"{site}/{node}")).issuer_name(self.certificate.subject)
            .public_key(key.public_key()).serial_number(x509.random_serial_number())
            .not_valid_before(now + begins_in).not_valid_after(now + ends_in)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(usage(signs_certificates=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False)
            .add_extension(x509.SubjectAlternativeName(alternative), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
            .sign(self.key, hashes.SHA256()))
        base = self.folder / f"{site}-{node}-{certificate.serial_number:x}"
        identity = Identity(self.file, base.with_suffix(".pem"), base.with_suffix(".key"))
        identity.certificate_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        write_key(key, identity.key_file)
        return identity

    def issuer(self) -> Identity:
        """An issuing certificate of the whole federation, and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        now = datetime.datetime.now(datetime.timezone.utc)
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name(f"{self.federation} issuer")).issuer_name(self.certificate.subject)
            .public_key(key.public_key()).serial_number(x509.random_serial_number())
            .not_valid_before(now - DAY).not_valid_after(now + 300 * DAY)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(usage(signs_certificates=True), critical=True)
            .add_extension(x509.SubjectAlternativeName(
                [x509.UniformResourceIdentifier(f"spiffe://{self.federation}")]), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
            .sign(self.key, hashes.SHA256()))
        identity = Identity(self.file, self.folder / "issuer.pem", self.folder / "issuer.key")
        identity.certificate_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        write_key(key, identity.key_file)
        return identity


def base64url(value: bytes) -> str:
    return base64.urlsafe_b64encode(value).rstrip(b"=").decode()


def usage(signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates, key_cert_sign=signs_certificates, crl_sign=signs_certificates,
        content_commitment=False, key_encipherment=False, data_encipherment=False, key_agreement=False,
        encipher_only=False, decipher_only=False)

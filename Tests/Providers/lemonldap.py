"""LemonLDAP::NG with files and plackup: access tokens are opaque, and only userinfo has the user's claims."""

import html
import json
import re
import secrets
from typing import Any

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from providers import LIST_CLAIMS, Client, Provider, expect, new_browser

SETTINGS = """
[all]
logLevel = info
logger = Lemonldap::NG::Common::Logger::Std
userLogger = Lemonldap::NG::Common::Logger::Std
[configuration]
type = File
dirName = .
[portal]
staticPrefix = /static
templateDir = /usr/share/lemonldap-ng/portal/templates
languages = en
"""
# The Demo backend needs no directory server; its accounts are replaced.
APPLICATION = """
BEGIN { $ENV{LLNG_DEFAULTCONFFILE} = './lemonldap-ng.ini' }
# plackup serves one connection at a time, and browsers open some that they do not use. Accept only those with data.
use IO::Socket;
use Socket qw(IPPROTO_TCP TCP_DEFER_ACCEPT);
my $listen = IO::Socket->can('listen');
*IO::Socket::listen = sub { setsockopt($_[0], IPPROTO_TCP, TCP_DEFER_ACCEPT, 600) or die $!; $listen->(@_) };
use JSON;
use Lemonldap::NG::Portal::Main;
use Lemonldap::NG::Portal::UserDB::Demo;
open my $users, '<', 'users.json' or die $!;
%Lemonldap::NG::Portal::UserDB::Demo::demoAccounts = %{ decode_json(scalar <$users>) };
Lemonldap::NG::Portal::Main->run({});
"""
CLAIMS = ("preferred_username", "name", "email", *LIST_CLAIMS)


def hidden_fields(page: str) -> dict[str, str]:
    inputs = [dict(re.findall(r'(\w+)="([^"]*)"', tag)) for tag in re.findall(r"<input\b[^>]*>", page)]
    hidden = [field for field in inputs if field.get("type") == "hidden" and "name" in field]
    return {field["name"]: html.unescape(field.get("value", "")) for field in hidden}


class LemonLDAP(Provider):
    domain = "laboratory.example"
    issuer_path = "/"

    def start(self) -> None:
        if not (self.folder / "portal.psgi").exists():
            self._create_files()
        command = ["plackup", "--host", "127.0.0.1", "--port", str(self.port), "--env", "deployment", "portal.psgi"]
        self._launch(command, self.discovery_url)

    def browse(self, authorization_url: str, user: str) -> str:
        # The login form, then the consent form unless the user has consented before.
        forms = [{"user": user, "password": user}, {}]
        with new_browser() as browser:
            browser.headers["accept"] = "text/html"
            response = browser.get(authorization_url)
            for _ in range(browser.max_redirects):
                if request := response.next_request:
                    if not str(request.url).startswith(self.issuer):
                        return response.headers["location"]
                    response = browser.send(request)
                elif forms:
                    fields = hidden_fields(expect(response).text) | forms.pop(0)
                    if "confirm" in fields:
                        # A negative value declines.
                        fields["confirm"] = fields["confirm"].lstrip("-")
                    response = browser.post(response.url, data=fields)
                else:
                    break
        raise AssertionError(f"no redirect to the client:\n{self.log.read_text()[-500:]}")

    def approve(self, user_code: str, user: str) -> None:
        raise NotImplementedError("LemonLDAP::NG 2.16 has no device flow")

    def rotate_keys(self) -> None:
        self.stop()
        self._write_configuration()
        self.start()

    def _create_files(self) -> None:
        accounts = {
            name: {claim: "; ".join(value) if claim in LIST_CLAIMS else value for claim, value in claims.items()}
            for name, claims in self.users.items()
        }
        (self.folder / "sessions").mkdir()
        (self.folder / "users.json").write_text(json.dumps(accounts))
        (self.folder / "lemonldap-ng.ini").write_text(SETTINGS)
        (self.folder / "portal.psgi").write_text(APPLICATION)
        self._write_configuration()

    def _write_configuration(self) -> None:
        """Each configuration gets a new signing key."""
        key = rsa.generate_private_key(65537, 2048)
        private_key = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        public_key = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        storage = {
            "Directory": "sessions",
            "LockDirectory": "sessions",
            "generateModule": "Lemonldap::NG::Common::Apache::Session::Generate::SHA256",
        }
        clients = self.redirect_uris.keys()
        configuration = {
            "cfgNum": 1,
            "cfgDate": 1,
            "locationRules": {"127.0.0.1": {"default": "accept"}},
            "portal": self.issuer,
            "domain": "127.0.0.1",
            "key": "key-of-the-portal",
            "authentication": "Demo",
            "userDB": "Same",
            "passwordDB": "Null",
            "registerDB": "Null",
            "portalDisplayRegister": 0,
            # The default module needs ImageMagick even if no page has a captcha. This one does nothing.
            "captcha": "::Main::Plugin",
            "demoExportedVars": {"uid": "preferred_username", **{claim: claim for claim in CLAIMS}},
            "whatToTrace": "uid",
            "globalStorage": "Apache::Session::File",
            "globalStorageOptions": storage,
            "persistentStorage": "Apache::Session::File",
            "persistentStorageOptions": storage,
            "localSessionStorageOptions": {"cache_root": "cache", "namespace": "sessions"},
            "issuerDBOpenIDConnectActivation": 1,
            "oidcServiceAccessTokenExpiration": self.token_lifetime_seconds,
            "oidcServiceKeyIdSig": secrets.token_hex(8),
            "oidcServicePrivateKeySig": private_key.decode(),
            "oidcServicePublicKeySig": public_key.decode(),
            "oidcRPMetaDataOptions": {client.id: self._client_options(client) for client in clients},
            "oidcRPMetaDataExportedVars": {client.id: {claim: claim for claim in CLAIMS} for client in clients},
            "oidcRPMetaDataOptionsExtraClaims": {client.id: {"profile": " ".join(CLAIMS)} for client in clients},
        }
        (self.folder / "lmConf-1.json").write_text(json.dumps(configuration))

    def _client_options(self, client: Client) -> dict[str, Any]:
        options = {
            "ClientID": client.id,
            "ClientSecret": client.secret or "",
            "Public": int(not client.secret),
            "RequirePKCE": int(not client.secret),
            "RedirectUris": " ".join(self.redirect_uris[client]),
            "IDTokenSignAlg": "RS256",
            "RefreshToken": 1,
            "AllowOffline": 1,
        }
        return {f"oidcRPMetaDataOptions{name}": value for name, value in options.items()}

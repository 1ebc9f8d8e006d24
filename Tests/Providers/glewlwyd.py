"""Glewlwyd with SQLite: access tokens are JWTs, and it has the device flow."""

import contextlib
import json
import pathlib
import secrets
import sqlite3
from collections.abc import Iterator
from typing import Any

import httpx
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from jwt.algorithms import ECAlgorithm, RSAAlgorithm
from providers import LIST_CLAIMS, OTHER, Provider, expect, new_browser

SCHEMA = pathlib.Path("/usr/share/dbconfig-common/data/glewlwyd/install/sqlite3")
# The CLI and the node may ask for this audience with `resource` (RFC 8707). By default `aud` is the list of scopes.
RESOURCE = "https://mesh.example"
# The scope of the client credentials grant, whose tokens have no user.
SERVICE_SCOPE = "service"
USER_SCOPES = ["openid", "profile", "email", "offline_access"]
SETTINGS = """
port={port}
bind_address="127.0.0.1"
external_url="{origin}"
api_prefix="api"
login_url="login.html"
log_mode="console"
log_level="DEBUG"
cookie_secure=0
session_key="GLEWLWYD2_SESSION_ID"
admin_scope="g_admin"
profile_scope="g_profile"
hash_algorithm="SHA512"
user_module_path="/usr/lib/glewlwyd/user"
client_module_path="/usr/lib/glewlwyd/client"
user_auth_scheme_module_path="/usr/lib/glewlwyd/scheme"
plugin_module_path="/usr/lib/glewlwyd/plugin"
database={{ type="sqlite3"; path="glewlwyd.db"; }}
"""


def generate_key(algorithm: str) -> dict[str, Any]:
    if algorithm == "ES256":
        key = ECAlgorithm.to_jwk(ec.generate_private_key(ec.SECP256R1()), as_dict=True)
    else:
        key = RSAAlgorithm.to_jwk(rsa.generate_private_key(65537, 2048), as_dict=True)
    key.pop("key_ops", None)
    return {**key, "alg": algorithm, "use": "sig", "kid": secrets.token_hex(8)}


class Glewlwyd(Provider):
    domain = "university.example"
    issuer_path = "/api/oidc"

    def start(self) -> None:
        settings = self.folder / "glewlwyd.conf"
        is_new = not settings.exists()
        if is_new:
            settings.write_text(SETTINGS.format(port=self.port, origin=self.origin))
            self._create_database()
        self._launch(["glewlwyd", "--config-file=glewlwyd.conf"], f"{self.origin}/config")
        if is_new:
            self._keys = [generate_key("RS256")]
            self._populate()

    def browse(self, authorization_url: str, user: str) -> str:
        with new_browser() as browser:
            location = expect(browser.get(authorization_url), 302).headers["location"]
        if not location.startswith(f"{self.origin}/login.html"):
            return location
        # These are the calls that the login page's script makes.
        query = httpx.URL(location).params
        assert "client_id" in query, f"request refused: {location}"
        with self._session(user, user) as browser:
            expect(browser.put(f"auth/grant/{query['client_id']}", json={"scope": query["scope"]}))
            return expect(browser.get(query["callback_url"] + "&g_continue"), 302).headers["location"]

    def approve(self, user_code: str, user: str) -> None:
        location = self.browse(f"{self.issuer}/device?code={user_code}", user)
        assert "prompt=deviceComplete" in location, f"device not approved: {location}"

    def rotate_keys(self, algorithm: str = "RS256", keep_old: bool = False) -> None:
        """`algorithm` is RS256, PS256 or ES256. With `keep_old`, the earlier keys stay in the JWKS."""
        self._keys = [generate_key(algorithm), *(self._keys if keep_old else [])]
        with self._admin_session() as admin:
            expect(admin.put("mod/plugin/oidc", json=self._plugin()))
            expect(admin.put("mod/plugin/oidc/reset"))

    @contextlib.contextmanager
    def _session(self, user: str, password: str) -> Iterator[httpx.Client]:
        with new_browser() as browser:
            browser.base_url = f"{self.origin}/api/"
            expect(browser.post("auth/", json={"username": user, "password": password}))
            yield browser

    def _admin_session(self) -> contextlib.AbstractContextManager[httpx.Client]:
        # The schema creates this account.
        return self._session("admin", "password")

    def _create_database(self) -> None:
        properties = {name: {"multiple": True, "read": True, "write": True} for name in LIST_CLAIMS}
        fast_hashing = {"pbkdf2-iterations": 1000}
        patches = [
            ("g_user_module_instance", "gumi_parameters", {**fast_hashing, "data-format": properties}),
            ("g_client_module_instance", "gcmi_parameters", fast_hashing),
        ]
        with contextlib.closing(sqlite3.connect(self.folder / "glewlwyd.db")) as database, database:
            database.executescript("PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL;" + SCHEMA.read_text())
            for table, column, patch in patches:
                database.execute(f"UPDATE {table} SET {column} = json_patch({column}, ?)", [json.dumps(patch)])

    def _populate(self) -> None:
        with self._admin_session() as admin:
            for scope in {*USER_SCOPES, SERVICE_SCOPE} - {"openid"}:
                expect(admin.post("scope/", json={"name": scope, "password_required": True, "scheme": {}}))
            for name, claims in self.users.items():
                expect(admin.post("user/", json={"username": name, "password": name, "scope": USER_SCOPES, **claims}))
            for client, redirect_uris in self.redirect_uris.items():
                entry: dict[str, Any] = {
                    "client_id": client.id,
                    "name": client.id,
                    "confidential": bool(client.secret),
                    "redirect_uri": redirect_uris,
                    "authorization_type": ["code", "refresh_token", "device_authorization"],
                    "resource": ["https://other.example" if client == OTHER else RESOURCE],
                    "scope": [],
                }
                if client.secret:
                    entry["password"] = client.secret
                    entry["token_endpoint_auth_method"] = ["client_secret_basic", "client_secret_post"]
                    entry["authorization_type"].append("client_credentials")
                    entry["scope"] = [SERVICE_SCOPE]
                expect(admin.post("client/", json=entry))
            expect(admin.post("mod/plugin/", json=self._plugin()))

    def _plugin(self) -> dict[str, Any]:
        properties = {"preferred_username": "username", **{name: name for name in LIST_CLAIMS}}
        parameters = {
            "iss": self.issuer,
            "jwks-private": json.dumps({"keys": self._keys}),
            "default-kid": self._keys[0]["kid"],
            "jwks-show": True,
            "subject-type": "public",
            "allowed-scope": USER_SCOPES,
            "allow-non-oidc": True,
            "access-token-duration": self.token_lifetime_seconds,
            "refresh-token-duration": 86400,
            "refresh-token-one-use": "always",
            "code-duration": 600,
            **{f"auth-type-{flow}-enabled": True for flow in ("code", "refresh", "device", "client")},
            **{f"auth-type-{flow}-enabled": False for flow in ("token", "none", "password")},
            "device-authorization-expiration": 600,
            "device-authorization-interval": 1,
            "pkce-allowed": True,
            "pkce-required-public-client": True,
            "oauth-as-iss-id": True,
            "resource-allowed": True,
            "resource-client-property": "resource",
            "introspection-revocation-allowed": True,
            "introspection-revocation-allow-target-client": True,
            # Without a scope here, a client can introspect only its own tokens.
            "introspection-revocation-auth-scope": [SERVICE_SCOPE],
            "name-claim": "mandatory",
            "email-claim": "mandatory",
            # Claims of ID tokens and userinfo.
            "claims": [
                {"name": claim, "user-property": source, "type": "string", "mandatory": True}
                for claim, source in properties.items()
            ],
            # Claims of access tokens. Glewlwyd joins a list with commas here.
            "additional-parameters": [
                {"token-parameter": claim, "user-parameter": source}
                for claim, source in {**properties, "email": "email"}.items()
            ],
        }
        return {"module": "oidc", "name": "oidc", "display_name": "OpenID Connect", "parameters": parameters}

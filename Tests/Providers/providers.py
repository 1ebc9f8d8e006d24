"""What the real OpenID providers have in common: users, clients, a server process and the code flow."""

import abc
import base64
import dataclasses
import functools
import hashlib
import pathlib
import secrets
import subprocess
from collections.abc import Sequence
from typing import Any

import httpx

from testkit.processes import TimedOut, free_port, wait_for

TIMEOUT_SECONDS = 60
ASSURANCE = ["https://refeds.org/assurance", "https://refeds.org/assurance/IAP/medium"]
LIST_CLAIMS = ("groups", "eduperson_entitlement", "eduperson_assurance")
# Registered for every client, for `tokens`. Nothing connects to it.
DEFAULT_REDIRECT_URI = "http://127.0.0.1/callback"


@dataclasses.dataclass(frozen=True)
class Client:
    id: str
    secret: str | None = None


CLI = Client("meshnode-cli")
NODE = Client("meshnode-node", "secret-of-the-node")
OTHER = Client("other-service", "secret-of-the-other-service")


def new_browser() -> httpx.Client:
    """A client without cookies that follows no redirect. There is no TLS here, and loading CA certificates is slow."""
    return httpx.Client(timeout=TIMEOUT_SECONDS, trust_env=False, verify=False)


def expect(response: httpx.Response, status: int = 200) -> httpx.Response:
    assert response.status_code == status, f"{response.url}: {response.status_code}, not {status}: {response.text:.500}"
    return response


class Provider(abc.ABC):
    """A provider with all its state in `folder`. Each user's password is the user's name."""

    domain: str
    issuer_path: str
    scope = "openid profile email"

    def __init__(
        self,
        folder: pathlib.Path,
        *,
        cli_redirect_uris: Sequence[str] = (),
        node_redirect_uris: Sequence[str] = (),
        token_lifetime_seconds: int = 3600,
    ) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self.log = folder / "server.log"
        self.port = free_port()
        self.origin = f"http://127.0.0.1:{self.port}"
        self.issuer = self.origin + self.issuer_path
        self.token_lifetime_seconds = token_lifetime_seconds
        self.redirect_uris = {
            CLI: [DEFAULT_REDIRECT_URI, *cli_redirect_uris],
            NODE: [DEFAULT_REDIRECT_URI, *node_redirect_uris],
            OTHER: [DEFAULT_REDIRECT_URI],
        }
        self.users: dict[str, dict[str, Any]] = {
            name: {"preferred_username": name, "name": name.title(), "email": f"{name}@{self.domain}"}
            for name in ("alice", "bob")
        }
        self.users["alice"] |= {
            "groups": ["physics", "staff"],
            "eduperson_entitlement": [f"urn:geant:{self.domain}:group:physics#aai.{self.domain}"],
            "eduperson_assurance": ASSURANCE,
        }
        self._process: subprocess.Popen[bytes] | None = None

    @abc.abstractmethod
    def start(self) -> None:
        """Returns when the provider responds. After `stop` it has the same port, keys and tokens."""

    @abc.abstractmethod
    def browse(self, authorization_url: str, user: str) -> str:
        """Logs in and consents in a new browser. Returns the redirect to the client without following it."""

    @abc.abstractmethod
    def approve(self, user_code: str, user: str) -> None:
        """Logs in and approves a device (RFC 8628)."""

    @abc.abstractmethod
    def rotate_keys(self) -> None:
        """Replaces the signing key of the running provider by one with a new key ID."""

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    def __enter__(self) -> "Provider":
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def discovery_url(self) -> str:
        return self.issuer.rstrip("/") + "/.well-known/openid-configuration"

    @functools.cached_property
    def discovery(self) -> dict[str, Any]:
        with new_browser() as browser:
            return expect(browser.get(self.discovery_url)).json()

    def post(self, endpoint: str, client: Client, **form: str) -> httpx.Response:
        """Sends a form as `client` to an endpoint of the discovery document, such as `token_endpoint`."""
        with new_browser() as browser:
            auth = (client.id, client.secret) if client.secret else None
            return browser.post(self.discovery[endpoint], data={"client_id": client.id, **form}, auth=auth)

    def tokens(self, user: str, client: Client = CLI, **parameters: str) -> dict[str, Any]:
        """The token response of a code flow with PKCE. `parameters` override those of the authorization request."""
        verifier = secrets.token_urlsafe(48)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=")
        query = {
            "response_type": "code",
            "client_id": client.id,
            "redirect_uri": DEFAULT_REDIRECT_URI,
            "scope": self.scope,
            "state": secrets.token_hex(16),
            "nonce": secrets.token_hex(16),
            "code_challenge": challenge.decode(),
            "code_challenge_method": "S256",
            **parameters,
        }
        redirect = self.browse(str(httpx.URL(self.discovery["authorization_endpoint"], params=query)), user)
        code = httpx.URL(redirect).params.get("code")
        assert code, f"no authorization code in {redirect}"
        form = {"code": code, "code_verifier": verifier, "redirect_uri": query["redirect_uri"]}
        return expect(self.post("token_endpoint", client, grant_type="authorization_code", **form)).json()

    def token(self, user: str, client: Client = CLI, **parameters: str) -> str:
        return self.tokens(user, client, **parameters)["access_token"]

    def _launch(self, command: list[str], ready_url: str) -> None:
        assert self._process is None, f"{self.issuer} is already running"
        with self.log.open("ab") as log:
            process = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._process = process
        try:
            with new_browser() as browser:
                wait_for(ready_url, lambda: process.poll() is not None or browser.get(ready_url), TIMEOUT_SECONDS)
                browser.get(ready_url).raise_for_status()
        except (TimedOut, httpx.HTTPError) as error:
            self.stop()
            raise AssertionError(f"{self.issuer} did not start:\n{self.log.read_text()[-2000:]}") from error

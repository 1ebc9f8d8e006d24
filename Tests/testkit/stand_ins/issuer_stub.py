"""A stand-in for an OpenID provider that signs whatever a test asks for. Real ones are in Tests/Providers."""

import json
import secrets
import threading
import time
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa


class IssuerStub(ThreadingHTTPServer):
    def __init__(self, domain: str):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.domain = f"http://127.0.0.1:{self.server_port}", domain
        self.keys = {"good": rsa.generate_private_key(65537, 2048), "weak": rsa.generate_private_key(65537, 1024)}
        self.is_unity = False
        self.requests: list[str] = []
        # For each opaque token, the responses of introspection and userinfo.
        self.opaque: dict[str, tuple[dict, dict]] = {}
        self.documents: dict[str, object] = {
            "/.well-known/openid-configuration": {
                "issuer": self.url, "jwks_uri": f"{self.url}/keys", "userinfo_endpoint": f"{self.url}/userinfo",
                "introspection_endpoint": f"{self.url}/introspect", "authorization_endpoint": f"{self.url}/authorize",
                "token_endpoint": f"{self.url}/token",
                "id_token_signing_alg_values_supported": ["RS256", "HS256", "none"]},
            "/keys": {"keys": [{**jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True), "kid": name}
                               for name, key in self.keys.items()]},
        }
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def configuration(self, name: str, **more: object) -> dict:
        return {"name": name, "issuer": self.url, "domains": [self.domain], "audience": "mesh", **more}

    def token(self, algorithm: str = "RS256", key: object = None, header: dict | None = None, **changes: object) -> str:
        """A claim that is set to None is left out."""
        header = {"kid": "good", **(header or {})}
        claims = {"iss": self.url, "aud": "mesh", "sub": "1", "exp": int(time.time()) + 3600,
                  "jti": secrets.token_hex(), "email": f"ada@{self.domain}", "email_verified": True, **changes}
        payload = json.dumps({name: value for name, value in claims.items() if value is not None}).encode()
        key = None if algorithm == "none" else key or self.keys[header["kid"]]
        return jwt.api_jws.encode(payload, key, algorithm, header)


class Handler(BaseHTTPRequestHandler):
    server: IssuerStub

    def log_message(self, *_: object) -> None:
        pass

    def answer(self, body: object) -> None:
        self.server.requests.append(self.path)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        if self.server.is_unity and self.path == "/keys" and "application/jwk-set+json" not in self.headers["Accept"]:
            return self.send_error(406)
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        self.answer(self.server.opaque[token][1] if token else self.server.documents[self.path])

    def do_POST(self) -> None:
        form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        if self.path == "/token":
            return self.answer({"access_token": self.server.token(), "expires_in": 3600})
        self.answer(self.server.opaque.get(form["token"][0], [{"active": False}])[0])

"""The header in which Open WebUI names its user, and the settings that make a node accept it."""

import time

import jwt

SECRET = "0123456789abcdef" * 4


def naming(user, secret=SECRET, algorithm="HS256", **changes):
    """The header as Open WebUI makes it."""
    now = int(time.time())
    claims = {
        "sub": f"id-of-{user}",
        "email": f"{user}@example.org",
        "name": user,
        "role": "admin",
        "iss": "open-webui",
        "iat": now,
        "exp": now + 300,
    } | changes
    claims = {name: value for name, value in claims.items() if value is not None}
    return {"X-OpenWebUI-User-Jwt": jwt.encode(claims, secret, algorithm=algorithm)}


def allowing(folder, *keys):
    (path := folder / "webui.secret").touch(0o600)
    path.write_text(f"{SECRET}\n")
    return [{"key": key, "secretFile": str(path)} for key in keys]

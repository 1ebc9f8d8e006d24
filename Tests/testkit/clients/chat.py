"""The plain request that most tests send. A rig that knows its own address and token has a method built on these."""

import httpx

CHAT = "/v1/chat/completions"
RESPONSES = "/v1/responses"
ANSWER_SECONDS = 60


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def chat_body(model: str, text: str = "Hello.", **fields: object) -> dict:
    """One message of a user. `fields` are added to the body, or replace its own."""
    return {"model": model, "messages": [{"role": "user", "content": text}], **fields}


def dialect_body(path: str, model: str, text: str, token_limit: int, /, **fields: object) -> dict:
    """The same question for the route `path`: chat completions, Messages or Responses."""
    if path == RESPONSES:
        return {"model": model, "input": text, "max_output_tokens": token_limit, **fields}
    return {**chat_body(model, text), "max_tokens": token_limit, **fields}


def chat(api: str, token: str, model: str, text: str = "Hello.", *, headers: dict[str, str] | None = None,
         seconds: float = ANSWER_SECONDS, **fields: object) -> httpx.Response:
    """Asks the node at the URL `api` for a chat completion, on a connection of its own."""
    return httpx.post(api + CHAT, json=chat_body(model, text, **fields), headers=bearer(token) | (headers or {}),
                      timeout=seconds)

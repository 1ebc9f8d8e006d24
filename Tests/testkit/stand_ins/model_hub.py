"""A stand-in for Hugging Face's hub, and models on disk whose weights are empty files of the right size."""

import contextlib
import http.server
import json
import pathlib
import re
import threading
from collections.abc import Iterator

COMMIT = "0123456789abcdef0123456789abcdef01234567"
TOKEN = "hf_token_of_the_test"
GB = 10**9
#: The dimensions of Qwen3-8B.
SMALL = {"architectures": ["Qwen3ForCausalLM"], "max_position_embeddings": 40960, "num_hidden_layers": 36,
         "num_attention_heads": 32, "num_key_value_heads": 8, "head_dim": 128, "torch_dtype": "bfloat16"}


def model_files(size: int = 16 * GB, **config: object) -> dict[str, object]:
    """By name: a number stands for a file of that size, and anything else for its JSON."""
    return {"config.json": SMALL | config, "tokenizer_config.json": {"chat_template": "{{ messages }}"},
            "model-00001-of-00002.safetensors": size // 2, "model-00002-of-00002.safetensors": size // 2}


def write_model(folder: pathlib.Path, files: dict[str, object]) -> pathlib.Path:
    folder.mkdir(parents=True)
    for name, content in files.items():
        with (folder / name).open("w") as file:
            if isinstance(content, int):
                file.truncate(content)
            else:
                json.dump(content, file)
    return folder


class Hub(http.server.ThreadingHTTPServer):
    """Repositories of the owner `gated` need the token. Files are behind a redirect to another origin."""

    def __init__(self, repositories: dict[str, dict[str, object]]):
        super().__init__(("127.0.0.1", 0), Handler)
        self.repositories = repositories
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.tokens_at_other_origin: list[str | None] = []


class Handler(http.server.BaseHTTPRequestHandler):
    server: Hub

    def do_GET(self) -> None:
        area, name, rest = re.fullmatch("(/api/models|/files|)/([^/]+/[^/]+)(.*)", self.path).groups()
        files = self.server.repositories.get(name)
        is_gated = name.startswith("gated/")
        if self.headers["Authorization"] == "Bearer hf_expired":
            self.answer(401, {"error": "Invalid credentials in Authorization header"})
        elif files is None:
            self.answer(404 if self.headers["Authorization"] else 401, {"error": "Invalid username or password."})
        elif area == "/files":
            self.server.tokens_at_other_origin.append(self.headers["Authorization"])
            self.answer(200, files[rest.rpartition("/")[2]])
        elif rest.startswith("/revision/") and not rest.endswith("/v2"):
            self.answer(404, {}, {"X-Error-Code": "RevisionNotFound"})
        elif rest.startswith("/tree/"):
            self.answer(200, [{"path": path, "size": size if isinstance(size, int) else 800}
                              for path, size in files.items()])
        elif area:
            self.answer(200, {"sha": COMMIT, "gated": is_gated and "manual", "private": False})
        elif is_gated and self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.answer(401, {}, {"X-Error-Code": "GatedRepo"})
        else:
            self.answer(307, {}, {"Location": f"http://localhost:{self.server.server_port}/files{self.path}"})

    def answer(self, status: int, body: object, headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *arguments: object) -> None:
        pass


@contextlib.contextmanager
def serving_hub(repositories: dict[str, dict[str, object]]) -> Iterator[Hub]:
    with Hub(repositories) as hub:
        threading.Thread(target=hub.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield hub
        finally:
            hub.shutdown()

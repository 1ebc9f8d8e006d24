"""A stand-in for an inference server that a job starts: on a socket or a port, with its key from the environment."""

import argparse
import hashlib
import json
import os
import pathlib
import socketserver
import sys
import time
from http.server import BaseHTTPRequestHandler

TOKEN_SECONDS = 0.05


def hold(folder):
    """Makes a file with the server's label, and waits for the file `released`."""
    (folder / options.label).touch()
    while not (folder / "released").exists():
        time.sleep(TOKEN_SECONDS)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def log_message(self, *_):
        pass

    def answer(self, status, body):
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def is_refused(self):
        if self.headers["Authorization"] == f"Bearer {os.environ['VLLM_API_KEY']}":
            return False
        self.close_connection = True
        self.answer(401, {"error": {"message": "no key"}})
        return True

    def do_GET(self):
        if self.path == "/health":
            self.answer(200, {})
        elif not self.is_refused():
            self.answer(*((200, {"data": [{"id": options.name}]}) if self.path == "/v1/models" else (404, {})))

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.is_refused():
            return
        if self.path == "/v1/audio/transcriptions":
            audio = body.split(b"\r\n\r\n", 2)[2].rpartition(b"\r\n--")[0]
            return self.answer(200, {"text": hashlib.sha256(audio).hexdigest()})
        if self.path != "/v1/chat/completions":
            return self.answer(404, {})
        request = json.loads(body)
        if request.get("stream"):
            return self.stream(request["max_tokens"])
        words = str(request["messages"][-1]["content"]).split()
        if words[:1] == ["sleep"]:
            time.sleep(float(words[1]))
        if words[:1] == ["hold"]:
            hold(pathlib.Path(request["messages"][-1]["content"].removeprefix("hold ")))
        # The answer says who gave it, and is as long as the question.
        message = {"role": "assistant", "content": f"{options.label} {request['messages'][-1]['content']}"}
        self.answer(200, {"choices": [{"index": 0, "message": message, "finish_reason": "stop"}]})

    def stream(self, tokens):
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for index in range(tokens):
            finish = "length" if index == tokens - 1 else None
            choice = {"index": 0, "delta": {"content": f"{options.label} "}, "finish_reason": finish}
            self.chunk(f"data: {json.dumps({'choices': [choice]})}\n\n")
            time.sleep(TOKEN_SECONDS)
        self.chunk("data: [DONE]\n\n")
        self.chunk("")

    def chunk(self, text):
        self.wfile.write(b"%x\r\n%s\r\n" % (len(text), text.encode()))
        self.wfile.flush()


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("address", help="the path of a socket, or a port")
    parser.add_argument("--name", default="m")
    parser.add_argument("--label", default=os.environ.get("SLURM_JOB_ID", "server"))
    parser.add_argument("--load-seconds", type=float, default=0)
    parser.add_argument("--crash-if", help="a file that makes it end at its start")
    options = parser.parse_args()
    print(f"loading {options.name} as {options.label}", flush=True)
    if options.crash_if and os.path.exists(options.crash_if):
        sys.exit("torch.OutOfMemoryError: CUDA out of memory")
    time.sleep(options.load_seconds)
    is_port = options.address.isdigit()
    kind = socketserver.ThreadingTCPServer if is_port else socketserver.ThreadingUnixStreamServer
    kind.daemon_threads, kind.allow_reuse_address, kind.request_queue_size = True, True, 128
    kind.handle_error = lambda *_: None
    kind(("127.0.0.1", int(options.address)) if is_port else options.address, Handler).serve_forever()

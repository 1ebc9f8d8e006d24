"""DINOv2 behind a small server: `POST /v1/features` turns an image in base64 into its vector.

Run it with a Python that has torch, transformers and Pillow: image_server.py MODEL_FOLDER SOCKET
"""

import base64
import io
import json
import os
import socketserver
import sys
import threading
from http.server import BaseHTTPRequestHandler

import numpy
import torch
from PIL import Image, UnidentifiedImageError
from transformers import AutoModel

SIDE = 112
MEAN = torch.tensor([0.485, 0.456, 0.406])
DEVIATION = torch.tensor([0.229, 0.224, 0.225])


def features(data):
    image = Image.open(io.BytesIO(data)).convert("RGB").resize((SIDE, SIDE))
    pixels = (torch.from_numpy(numpy.array(image)) / 255 - MEAN) / DEVIATION
    with one_at_a_time, torch.inference_mode():
        return model(pixel_values=pixels.permute(2, 0, 1)[None]).pooler_output[0].tolist()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def answer(self, status, body):
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_POST(self):
        task = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path != "/v1/features":
            return self.answer(404, {"detail": "Not Found"})
        try:
            vector = features(base64.b64decode(task["image"]))
        except (KeyError, UnidentifiedImageError):
            return self.answer(422, {"detail": "`image` is no image"})
        self.answer(200, {"features": vector, "job": os.environ.get("SLURM_JOB_ID")})


if __name__ == "__main__":
    torch.set_num_threads(1)
    model = AutoModel.from_pretrained(sys.argv[1])
    one_at_a_time = threading.Lock()
    socketserver.ThreadingUnixStreamServer(sys.argv[2], Handler).serve_forever()

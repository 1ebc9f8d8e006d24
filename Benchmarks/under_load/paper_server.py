"""A stand-in that is about as fast as the paper's server. As a program, it serves at the Unix socket of a job."""

from __future__ import annotations

import asyncio
import sys

from testkit.inference.stepping_engine import Hardware
from testkit.inference.stepping_server import LISTEN_BACKLOG, Connection, SteppingServer

#: Fitted to Llama 3.3 70B on eight A100s: about 3 s for a request alone, and 8 requests a second at most.
HARDWARE = Hardware(step_seconds=18e-3, prompt_token_seconds=1e-4, answer_seconds=4.2e-4, max_running=256)


async def serve(path: str) -> None:
    server = SteppingServer(HARDWARE)
    loop = asyncio.get_running_loop()
    listener = await loop.create_unix_server(lambda: Connection(server), path, backlog=LISTEN_BACKLOG)
    await listener.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1]))

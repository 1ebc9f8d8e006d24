"""Asks a node without a pause until a file appears; prints how many requests were served and what went wrong. Runs on the machine."""

import http.client
import json
import pathlib
import sys
import threading

PORT, TOKEN, MODEL, END = int(sys.argv[1]), sys.argv[2], sys.argv[3], pathlib.Path(sys.argv[4])
BODY = json.dumps({"model": MODEL, "max_tokens": 4, "messages": [{"role": "user", "content": "Hello."}]})
served, failures = [0] * 4, []


def keep_asking(index: int) -> None:
    connection = None
    while not END.exists():
        # Half of the clients make a connection for each request.
        connection = connection if connection and index % 2 else http.client.HTTPConnection("127.0.0.1", PORT, timeout=90)
        try:
            connection.request("POST", "/v1/chat/completions", BODY, {"Authorization": f"Bearer {TOKEN}"})
            answer = connection.getresponse()
            text = answer.read().decode()
            if answer.status == 200:
                served[index] += 1
            else:
                failures.append(f"{answer.status} {text}")
        except (OSError, http.client.HTTPException) as problem:
            failures.append(repr(problem))
            connection = None


threads = [threading.Thread(target=keep_asking, args=(index,)) for index in range(len(served))]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(json.dumps({"served": sum(served), "failures": failures[:5]}))

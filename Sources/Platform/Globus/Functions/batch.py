"""Works through a file of requests, one a line as OpenAI's batches have them, and writes the answers to files. Python 3.9 and newer,
standard library. Everything is inside the one function, imports too: old workers run this source with separate globals and locals.

The order is what FIRST's batch function gets, and a member of our own beside it:
    {"model_params": {"input_file": "/path", "model": "<as the server knows it>", "output_folder_path": "/path" or absent},
     "batch_id": "<uuid>", "username": "<whose it is>",
     "meshnode": {"version": 1, "directories": ["/path", ...], "roots": ["/path", ...],
                  "server": {"url": "http://127.0.0.1:8000", "keyEnvironment": "NAME" | null, "caFile": "/path" | null} | null,
                  "callback": {"url": "https://node/...", "token": "<secret>", "ca": "PEM" | null, "proxy": "http://..." | null},
                  "fields": {"removed": [NAME, ...], "refused": [...], "containers": [...], "parts": [...], "signatures": [...]},
                  "refusesURLs": true if the server must fetch nothing for this user}}

`fields` has the node's rules for the fields of a request (ServerFields.swift), which apply to each line.

`roots` has for each of the directories the part of it that no user can replace. Links in that part are followed; a link behind it
could lead to the directory of another user.

Each path is resolved and checked once. Then its parts are opened one in the other, without following links, and all reading and
writing goes through what was opened: a link that is put in their place later leads nowhere.

The requests go to the server of the order; or, where the endpoint's environment (`worker_init`) has MESHNODE_BATCH_SERVER, to one that is
started for this file by that command and ended after it:
    export MESHNODE_BATCH_SERVER='vllm serve {model} --port {port} --tensor-parallel-size 8'
MESHNODE_BATCH_CONCURRENCY: requests at once (256 with a server of its own, 32 with one that others use too).

In the output folder (default: INPUT-results, beside the input): NAME.results.jsonl with the answers, each written once it is there;
NAME.errors.jsonl with the lines that failed; NAME.progress.json. A file that is sent again goes on where it stopped: what has an
answer is not asked again. The node hears every second how far it is, and may say that nobody wants it any more.

The result: {"results_file", "errors_file", "progress_file", "total_tokens", "num_responses", "num_errors", "lines_processed",
"duration_sec", "throughput_tokens_per_sec"}, FIRST's names where it has them; or {"error": "why"}.
"""

from typing import Any


def meshnode_batch(order: "dict[str, Any]") -> "dict[str, Any]":
    import contextlib, http.client, json, os, queue, re, shlex, socket, ssl, stat, subprocess, threading, time
    import urllib.error, urllib.request
    from typing import Any, BinaryIO, Callable, Optional
    from urllib.parse import urlsplit

    report_seconds, start_seconds, answer_seconds, attempts = 1, 3600, 3600, 5
    parameters: dict[str, Any] = order["model_params"]
    own: dict[str, Any] = order.get("meshnode") or {}
    callback, model, username = own.get("callback"), parameters["model"], order.get("username")
    directories: list[str] = own.get("directories") or []
    roots: list[str] = own.get("roots") or directories
    rules: dict[str, list[str]] = own.get("fields") or {}
    # Others may use the server too. vLLM and SGLang keep cached prompts apart by a salt; llama.cpp can only read each anew.
    cache_fields = {"cache_salt": os.urandom(32).hex(), "cache_prompt": False}
    began = time.monotonic()
    lock, stopped = threading.Lock(), threading.Event()
    counts = {"lines": 0, "done": 0, "failed": 0, "input_tokens": 0, "output_tokens": 0}
    connections: set[http.client.HTTPConnection] = set()
    troubles: list[str] = []
    waiting: "queue.Queue[Optional[tuple[int, str, str, bytes]]]"

    class Trouble(Exception):
        """Why the whole file cannot be worked through."""

    def resolve(path: str) -> str:
        """The path without links; it must be below a directory that the site allows."""
        real = os.path.realpath(path)
        allowed = [os.path.normpath(os.path.realpath(root) + name[len(root):]) for name, root in zip(directories, roots)]
        if not any(real.startswith(name + "/") for name in allowed):
            raise Trouble("%s leads to a place that the site does not allow" % path)
        return real

    def open_directory(path: str, makes_missing: bool = False) -> int:
        """Opens a directory by a path that `resolve` returned."""
        flags = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW
        here = os.open("/", flags)
        try:
            for name in filter(None, path.split("/")):
                try:
                    inner = os.open(name, flags, dir_fd=here)
                except FileNotFoundError:
                    if not makes_missing:
                        raise
                    with contextlib.suppress(FileExistsError):
                        os.mkdir(name, dir_fd=here)
                    inner = os.open(name, flags, dir_fd=here)
                os.close(here)
                here = inner
        except OSError as problem:
            os.close(here)
            raise OSError(problem.errno, problem.strerror, path) from None
        return here

    def opener(directory: int) -> Callable[[str, int], int]:
        """Opens regular files of a directory: a link could lead to the file of another user, and a pipe could block for ever."""
        def open_file(name: str, flags: int) -> int:
            file = os.open(name, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o666, dir_fd=directory)
            if not stat.S_ISREG(os.fstat(file).st_mode):
                os.close(file)
                raise Trouble("%s is not a regular file" % name)
            return file
        return open_file

    def open_requests(path: str) -> BinaryIO:
        directory = open_directory(os.path.dirname(path))
        try:
            return open(os.path.basename(path), "rb", opener=opener(directory))
        except OSError as problem:
            raise OSError(problem.errno, problem.strerror, path) from None
        finally:
            os.close(directory)

    def check_user() -> None:
        """In a directory that users share, one user's results are neither added to nor taken as done by another."""
        try:
            with open(progress_name, encoding="utf-8", opener=in_folder) as file:
                known = json.load(file).get("username", username)
        except (OSError, ValueError, AttributeError):
            return
        if known != username:
            raise Trouble("%s has results of another user: name another output_folder_path" % base)

    def stop(trouble: Optional[str] = None) -> None:
        with lock:
            if trouble:
                troubles.append(trouble)
            stopped.set()
            for connection in list(connections):
                try:
                    connection.sock.shutdown(socket.SHUT_RDWR)
                except (AttributeError, OSError):
                    pass

    def tell(**more: Any) -> None:
        """To the progress file, and to the node. That may be away: the work goes on."""
        with lock:
            state = dict(counts, **more)
        try:
            with open(progress_name + ".tmp", "w", opener=in_folder) as file:
                json.dump(dict(state, username=username), file)
            os.replace(progress_name + ".tmp", progress_name, src_dir_fd=folder, dst_dir_fd=folder)
        except (OSError, Trouble):
            pass
        if not callback:
            return
        try:
            context = ssl.create_default_context(cadata=callback.get("ca")) if callback["url"].startswith("https:") else None
            proxies = {name: callback["proxy"] for name in ("http", "https")} if callback.get("proxy") else {}
            handlers = [urllib.request.ProxyHandler(proxies)] + ([urllib.request.HTTPSHandler(context=context)] if context else [])
            request = urllib.request.Request(callback["url"], json.dumps(state).encode(), {
                "Authorization": "Bearer " + callback["token"], "Content-Type": "application/json"})
            with urllib.request.build_opener(*handlers).open(request, timeout=10) as answer:
                if json.loads(answer.read(4096)).get("stop") is True:
                    stop()
        except (OSError, ValueError, http.client.HTTPException):
            pass

    def connect(server: dict[str, Any]) -> http.client.HTTPConnection:
        parts = urlsplit(server["url"])
        if parts.scheme == "https" and parts.hostname:
            context = ssl.create_default_context(cafile=server.get("caFile"))
            return http.client.HTTPSConnection(parts.hostname, parts.port, timeout=answer_seconds, context=context)
        if parts.scheme != "http" or not parts.hostname:
            raise Trouble("the inference server has no http or https address, which batches need")
        return http.client.HTTPConnection(parts.hostname, parts.port, timeout=answer_seconds)

    def start_server(command: str) -> "tuple[dict[str, Any], subprocess.Popen[bytes]]":
        """A server for this file alone; ended by `end_server`."""
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port = probe.getsockname()[1]
        words = [word.replace("{model}", model).replace("{port}", str(port)) for word in shlex.split(command)]
        with open(stem + ".server.log", "ab", opener=in_folder) as log:
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        server = {"url": "http://127.0.0.1:%d" % port}
        while not stopped.wait(1):
            if process.poll() is not None:
                raise Trouble("the inference server ended with %d: see %s.server.log" % (process.returncode, base))
            if time.monotonic() - began > start_seconds:
                end_server(process)
                raise Trouble("the inference server did not answer within %d s: see %s.server.log" % (start_seconds, base))
            try:
                connection = connect(server)
                connection.request("GET", "/v1/models")
                if connection.getresponse().status == 200:
                    break
            except (OSError, http.client.HTTPException):
                pass
        return server, process

    def end_server(process: "subprocess.Popen[bytes]") -> None:
        for signal in (15, 9):
            try:
                os.killpg(process.pid, signal)
                process.wait(30)
            except (OSError, subprocess.TimeoutExpired):
                pass

    def check_fields(fields: Any) -> None:
        """ValueError if a body, or an object or JSON text from which a server reads further fields, has a refused one."""
        if isinstance(fields, str) and "{" in fields:
            fields = json.loads(fields)
        for name, value in fields.items() if isinstance(fields, dict) else ():
            if name in rules.get("refused", ()) and value and value != [None]:
                raise ValueError("the field `%s` is not passed to the server; omit it" % name)
            if name in rules.get("containers", ()):
                check_fields(value)

    def names_file(address: str) -> bool:
        if address.startswith(("data:", "https://", "http://")):
            return False
        is_base64 = "/" not in address or address.startswith(tuple(rules["signatures"]))
        return not is_base64 or "." in address or ":" in address

    def check_media(value: Any, is_media: bool = False) -> None:
        """ValueError if a server could read one of its own files for these messages or content parts.

        Removes the IDs under which vLLM would keep media for all its users."""
        if isinstance(value, dict):
            value.pop("uuid", None)
        if is_media and isinstance(value, str) and names_file(value):
            raise ValueError("the body has media that could be a file of the server; send a data: URL")
        for item in value if isinstance(value, list) else ():
            check_media(item, is_media)
        media = ("url", "data") if is_media else (
            "image", "video", "image_url", "audio_url", "video_url", "input_audio", "input_video")
        for name, member in value.items() if isinstance(value, dict) else ():
            is_inline = name == "data" and not str(member).startswith("file:")
            if name in ("content", "output") or name in media and not is_inline:
                check_media(member, name in media)

    def has_url(value: Any, is_text: bool = True) -> bool:
        """Whether messages or content parts have a URL anywhere but in their text."""
        if isinstance(value, dict):
            return any(has_url(member, name in ("content", "output", "text")) for name, member in value.items())
        if isinstance(value, list):
            return any(has_url(item, is_text) for item in value)
        return isinstance(value, str) and not is_text and bool(re.match(r"\s*[\w+.-]{1,16}:/", value))

    def screen(body: dict[str, Any]) -> dict[str, Any]:
        """The body without the fields that no server gets; ValueError if it is refused."""
        check_fields(body)
        for name in rules.get("parts", ()):
            check_media(body.get(name))
            if own.get("refusesURLs") and has_url(body.get(name)):
                raise ValueError("this site fetches no URLs for other sites' users; send the content as a data: URL")
        withheld = rules.get("removed", []) + rules.get("refused", [])
        return {name: value for name, value in body.items() if name not in withheld}

    def has_numbers(value: Any) -> bool:
        return isinstance(value, list) and any(isinstance(item, (int, float)) or has_numbers(item) for item in value)

    def read(line: str, seen: set[str]) -> tuple[str, str, bytes]:
        """The parts of a line that can be asked; ValueError with what is wrong otherwise."""
        request = json.loads(line)
        name = request.get("custom_id") if isinstance(request, dict) else None
        if not isinstance(name, str) or not name:
            raise ValueError("the line is no request with a custom_id")
        if name in seen:
            raise ValueError("the custom_id %s stands in an earlier line" % name[:100])
        seen.add(name)
        url, body = request.get("url"), request.get("body")
        if url not in ("/v1/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/responses"):
            raise ValueError("the url is none that batches can ask")
        if not isinstance(body, dict):
            raise ValueError("the body is no object")
        if url == "/v1/embeddings" and has_numbers(body.get("input")) and body.get("native_tokens") is not True:
            raise ValueError('the input is token numbers: send text, or add "native_tokens": true to the model\'s own')
        return name, url, json.dumps(dict(screen(body), model=model, stream=False, **cache_fields)).encode()

    def ask(
        server: dict[str, Any], connection: http.client.HTTPConnection, url: str, body: bytes
    ) -> tuple[Optional[int], Any]:
        """The status and the JSON of the answer; nothing where the work is stopped meanwhile."""
        fields = {"Content-Type": "application/json"}
        key = os.environ.get(server.get("keyEnvironment") or "", "").strip()
        if key:
            fields["Authorization"] = "Bearer " + key
        for attempt in range(attempts):
            if attempt and stopped.wait(2 ** (attempt - 1)):
                break
            try:
                connection.request("POST", urlsplit(server["url"]).path.rstrip("/") + url, body, fields)
                answer = connection.getresponse()
                status, text = answer.status, answer.read()
            except (OSError, http.client.HTTPException) as problem:
                connection.close()
                if attempt == attempts - 1:
                    stop("the inference server cannot be reached: %s" % problem)
                continue
            if status < 500 and status != 429 or attempt == attempts - 1:
                try:
                    return status, json.loads(text)
                except ValueError:
                    return status, {"text": text.decode("utf-8", "replace")[:1000]}
        return None, None

    def write(
        file: Any, name: Optional[str], number: int, status: Optional[int], body: Any, error: Optional[dict[str, str]]
    ) -> None:
        """One line of the results or of the errors, as OpenAI's output files have them."""
        response = None if status is None else {"status_code": status, "request_id": "", "body": body}
        usage: Any = body.get("usage") if isinstance(body, dict) else None
        read, written = (
            usage[key] if isinstance(usage, dict) and isinstance(usage.get(key), int) else 0
            for key in ("prompt_tokens", "completion_tokens"))
        line = {"id": "batch_req_%d" % number, "custom_id": name, "response": response, "error": error}
        with lock:
            data = json.dumps(line).encode() + b"\n"
            while data:  # Without a buffer: what is written is there, and a full disk is noticed at once.
                data = data[file.write(data):]
            counts["done" if file is results else "failed"] += 1
            counts["input_tokens"] += read
            counts["output_tokens"] += written

    def work(server: dict[str, Any]) -> None:
        """Asks what waits, on one connection, until there is no more."""
        connection = connect(server)
        connections.add(connection)
        # To the end also when stopped: whoever hands out the lines must not wait for ever.
        for number, name, url, body in iter(waiting.get, None):
            if stopped.is_set():
                continue
            try:
                status, answer = ask(server, connection, url, body)
                if status is not None:
                    write(results if status == 200 else errors, name, number, status, answer, None)
            except (OSError, ValueError) as problem:
                stop("an answer cannot be written: %s" % problem)
        connections.discard(connection)
        connection.close()

    def answered() -> set[str]:
        """What has an answer from an earlier run. Half a line at the end, of a run that was killed, is cut off."""
        names: set[str] = set()
        end = 0
        with open(os.dup(results.fileno()), "rb") as file:
            file.seek(0)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                names.add(json.loads(line)["custom_id"])
                end += len(line)
        results.truncate(end)
        return names

    def feed(known: set[str]) -> None:
        """Hands out the lines, as many as are asked at once."""
        seen: set[str] = set()
        source.seek(0)
        for number, line in enumerate(source, 1):
            if stopped.is_set():
                return
            if not line.strip():
                continue
            try:
                custom_id, url, body = read(line.decode("utf-8-sig"), seen)
            except (ValueError, RecursionError) as problem:
                write(errors, None, number, None, None, {
                    "code": "invalid_line", "message": "line %d: %s" % (number, problem)})
                continue
            if custom_id in known:
                with lock:
                    counts["done"] += 1
            else:
                waiting.put((number, custom_id, url, body))

    def report() -> None:
        while not finished.wait(report_seconds):
            tell()

    files = contextlib.ExitStack()
    try:
        source_path = resolve(parameters["input_file"])
        folder_path = resolve(parameters.get("output_folder_path") or parameters["input_file"] + "-results")
        source = files.enter_context(open_requests(source_path))
        folder = open_directory(folder_path, makes_missing=True)
        files.callback(os.close, folder)
        in_folder = opener(folder)
        stem = os.path.splitext(os.path.basename(source_path))[0]
        base, progress_name = os.path.join(folder_path, stem), stem + ".progress.json"
        results_file, errors_file, progress_file = (
            base + end for end in (".results.jsonl", ".errors.jsonl", ".progress.json"))
        check_user()
        counts["lines"] = sum(1 for line in source if line.strip())
        results = files.enter_context(open(stem + ".results.jsonl", "ab+", 0, opener=in_folder))
        known = answered()
        errors = files.enter_context(open(stem + ".errors.jsonl", "wb", 0, opener=in_folder))
    except (OSError, ValueError, KeyError, Trouble) as problem:
        files.close()
        return {"error": str(problem)}

    finished = threading.Event()
    process: "Optional[subprocess.Popen[bytes]]" = None
    tell()
    reporter = threading.Thread(target=report, daemon=True)
    reporter.start()
    with files:
        try:
            command, server = os.environ.get("MESHNODE_BATCH_SERVER"), own.get("server")
            if command:
                server, process = start_server(command)
            elif not server or not server.get("url"):
                raise Trouble("there is no inference server: MESHNODE_BATCH_SERVER in the endpoint's environment starts one")
            elif os.environ.get("MESHNODE_SERVERS"):
                wanted = [server["url"]] + ([server["keyEnvironment"]] if server.get("keyEnvironment") else [])
                if wanted not in [entry.split() for entry in os.environ["MESHNODE_SERVERS"].split(",")]:
                    raise Trouble("MESHNODE_SERVERS at the endpoint does not name this server with this key")
            connect(server).close()  # Says what is wrong with the address, without a connection yet.
            count = int(os.environ.get("MESHNODE_BATCH_CONCURRENCY") or (256 if command else 32))
            waiting = queue.Queue(2 * count)
            workers = [threading.Thread(target=work, args=(server,), daemon=True) for _ in range(count)]
            for worker in workers:
                worker.start()
            try:
                feed(known)
            finally:
                for _ in workers:
                    waiting.put(None)
                for worker in workers:
                    worker.join()
        except (OSError, ValueError, Trouble) as problem:
            troubles.append(str(problem))
        finally:
            if process:
                end_server(process)
            finished.set()
            reporter.join()
        try:
            for file in (results, errors):
                os.fsync(file.fileno())
        except OSError as problem:
            troubles.append(str(problem))
        tell(ended=True)
    if troubles:
        return {"error": "%s. %d of %d lines have answers in %s: send the same file again to go on." % (
            troubles[0], counts["done"], counts["lines"], results_file)}
    seconds, tokens = time.monotonic() - began, counts["input_tokens"] + counts["output_tokens"]
    return {"results_file": results_file, "errors_file": errors_file, "progress_file": progress_file, "total_tokens": tokens,
            "num_responses": counts["done"], "num_errors": counts["failed"], "lines_processed": counts["lines"],
            "duration_sec": seconds, "throughput_tokens_per_sec": tokens / seconds if seconds else 0}

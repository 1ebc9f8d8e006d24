"""The emulation of Globus, for real endpoint agents: registration, heartbeats, tasks over AMQP, and the console.

It stands in front of `meshnode emulate globus`, which keeps tokens, scopes, functions and the rate limit. Where the
hosted service's behaviour is not documented, this makes the guess that is worse for a node: a submission's reply names
the user endpoint, a killed agent stays online for two minutes, and tasks are pending until they end.
"""

import dataclasses
import functools
import http.server
import json
import re
import threading
import time
import uuid
from collections.abc import Callable

import httpx
import pika

# Where the agent looks for Globus Compute with GLOBUS_SDK_ENVIRONMENT=local.
PORT = 5000
ONLINE_SECONDS = 120
# How long a submission waits for a user endpoint to refuse its start.
START_SECONDS = 3
Answer = tuple[int, object]


@dataclasses.dataclass
class Endpoint:
    name: str
    parent: str | None = None
    state: dict = dataclasses.field(default_factory=dict)
    heard_at: float = 0

    @property
    def is_online(self) -> bool:
        is_stopped = self.state.get("heartbeat_period") == 0 or "error" in self.state
        return time.time() - self.heard_at < ONLINE_SECONDS and not is_stopped


class Cloud:
    def __init__(self, emulation: str, amqp: str, client: str):
        self.emulation, self.amqp, self.client = httpx.Client(base_url=emulation), amqp, client
        self.endpoints: dict[str, Endpoint] = {}
        self.tasks: dict[str, dict] = {}
        self.has_subscription = False
        self.refusals: list[str] = []
        #: The arguments of every task, and the number of calls that nodes and agents have made.
        self.arguments: list[str] = []
        self.calls = 0
        #: While set, every connection is closed without an answer.
        self.is_off = False
        #: What goes wrong with the next task that submits a job: it runs "twice", is "held", or its result is "lost".
        self.next_submission: str | None = None
        self.held: list[tuple[str, Callable[[], None]]] = []
        self.lost: set[str] = set()
        self.heard = threading.Condition()
        self.publishing = threading.Lock()
        self.channel = self._connect()
        for queue in ("results", "heartbeats"):
            self.channel.queue_declare(queue)
            self.channel.queue_bind(queue, "amq.direct", queue)
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", PORT), self._handler())
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        for work in (self.server.serve_forever, self._consume):
            threading.Thread(target=work, daemon=True).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()

    def id_of(self, name: str) -> str:
        return next(key for key, endpoint in self.endpoints.items() if endpoint.name == name)

    def _connect(self):
        return pika.BlockingConnection(pika.URLParameters(f"{self.amqp}?heartbeat=0")).channel()

    def _consume(self) -> None:
        channel = self._connect()
        for queue in ("results", "heartbeats"):
            channel.basic_consume(queue, lambda *delivery: self._take(json.loads(delivery[3][1:])), auto_ack=True)
        try:
            channel.start_consuming()
        except pika.exceptions.AMQPConnectionError:
            pass  # The broker has ended.

    def _take(self, message: dict) -> None:
        data = message["data"]
        if message["message_type"] == "result":
            failed = data.get("error_details") is not None
            self.tasks[data["task_id"]] = {
                "status": "failed" if failed else "success", "exception" if failed else "result": data["data"]}
            return
        with self.heard:
            endpoint = self.endpoints[data["endpoint_id"]]
            endpoint.state = data.get("global_state") or data.get("ep_status_report") or {}
            endpoint.heard_at = time.time()
            self.heard.notify_all()

    def _queues(self, endpoint: str, inbox: str) -> dict:
        with self.publishing:
            self.channel.queue_declare(endpoint)
        queues = {"endpoint_id": endpoint, inbox: {"connection_url": self.amqp, "queue": endpoint}}
        for kind in ("result", "heartbeat"):
            queues[f"{kind}_queue_info"] = {
                "connection_url": self.amqp, "exchange": "amq.direct", "queue": f"{kind}s",
                "queue_publish_kwargs": {"exchange": "amq.direct", "routing_key": f"{kind}s", "mandatory": True,
                                         "properties": {"delivery_mode": 1}}}
        return queues

    def _publish(self, queue: str, body: bytes, **properties: object) -> None:
        with self.publishing:
            self.channel.basic_publish("", queue, body, pika.BasicProperties(timestamp=int(time.time()), **properties))

    def _register(self, endpoint: str, body: dict) -> Answer:
        self.endpoints[endpoint] = Endpoint(body["endpoint_name"])
        return 200, self._queues(endpoint, "command_queue_info")

    def _start_user_endpoint(self, parent: str, options: dict) -> tuple[str, str | None]:
        """The user endpoint's id, and why it refused to start."""
        child = str(uuid.uuid5(uuid.UUID(parent), json.dumps(options, sort_keys=True)))
        endpoint = self.endpoints.setdefault(child, Endpoint(f"uep.{parent}.{child}", parent))
        username = f"{self.client}@clients.auth.globus.org"
        command = {
            "command": "cmd_start_endpoint", "globus_effective_identity": self.client, "globus_username": username,
            "globus_identity_set": [{"sub": self.client, "username": username}],
            "kwargs": {"name": endpoint.name, "user_opts": options,
                       "amqp_creds": self._queues(child, "task_queue_info")}}
        with self.heard:
            before = endpoint.heard_at
            self._publish(parent, json.dumps(command).encode(), content_type="application/json")
            if not endpoint.is_online and self.endpoints[parent].is_online:
                self.heard.wait_for(lambda: endpoint.heard_at != before, START_SECONDS)
            return child, endpoint.state.get("error") if endpoint.heard_at != before else None

    def _submit(self, parent: str, body: dict, headers: dict) -> Answer:
        child, refusal = self._start_user_endpoint(parent, body.get("user_endpoint_config") or {})
        if refusal:
            self.refusals.append(refusal)
            return 422, {"code": "SEMANTICALLY_INVALID", "reason": f"Request payload failed validation: {refusal}"}
        ids: dict[str, list[str]] = {}
        for function, calls in body["tasks"].items():
            found = self.emulation.get(f"/v2/functions/{function}", headers=headers)
            if found.is_error:
                return found.status_code, found.json()
            for arguments in calls:
                task = str(uuid.uuid4())
                ids.setdefault(function, []).append(task)
                self.tasks[task] = {"status": "waiting-for-ep"}
                data = {"task_id": task, "task_buffer": found.json()["function_code"] + arguments}
                message = b"\x01" + json.dumps({"message_type": "task", "data": data}).encode()
                self._deliver(task, arguments, functools.partial(self._publish, child, message, headers={
                    "task_uuid": task, "function_uuid": function,
                    "result_serializers": body.get("result_serializers")}))
        return 200, {"task_group_id": str(uuid.uuid4()), "endpoint_id": child, "tasks": ids}

    def _deliver(self, task: str, arguments: str, publish: Callable[[], None]) -> None:
        self.arguments.append(arguments)
        fault = None
        if '"action":"submit"' in arguments:
            fault, self.next_submission = self.next_submission, None
        if fault == "held":
            return self.held.append((task, publish))
        if fault == "lost":
            self.lost.add(task)
        for _ in range(2 if fault == "twice" else 1):
            publish()

    def _console(self, parent: str) -> Answer:
        if not self.has_subscription:
            return 403, {"code": "ENDPOINT_ACCESS_FORBIDDEN", "reason": "The endpoint has no subscription"}
        return 200, {"user_endpoints": [
            {"user_endpoint_id": key, "active": True, "total_node_count": endpoint.state.get("managers", 0)}
            for key, endpoint in list(self.endpoints.items()) if endpoint.parent == parent and endpoint.is_online]}

    def _answer(self, method: str, path: str, content: bytes, headers: dict) -> Answer:
        found = re.fullmatch(r"/v[23]/(?:endpoints(?:/([0-9a-f-]{36}))?/?(\w*)|batch_status)", path)
        if found is None:
            answer = self.emulation.request(method, path, content=content, headers=headers)
            return answer.status_code, answer.json()
        (endpoint, action), body = found.groups(), json.loads(content or "{}")
        if action == "submit":
            return self._submit(endpoint, body, headers)
        admission = self.emulation.get("/v2/version", headers=headers)
        if admission.is_error:
            return admission.status_code, admission.json()
        match action:
            case None:
                return 200, {"results": {task: {"status": "running"} if task in self.lost else self.tasks[task]
                                         for task in body["task_ids"]}}
            case "status":
                own = self.endpoints[endpoint]
                return 200, {"status": "online" if own.is_online else "offline", "details": own.state}
            case "console":
                return self._console(endpoint)
            case "allowed_functions":
                return 200, {"restricted": False, "functions": []}
        return self._register(endpoint or str(uuid.uuid4()), body)

    def _handler(self) -> type:
        cloud = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def answer(self) -> None:
                content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if cloud.is_off:
                    return
                cloud.calls += 1
                headers = {key: self.headers[key] for key in ("Authorization", "Content-Type") if key in self.headers}
                status, body = cloud._answer(self.command, self.path, content, headers)
                self.send_response_only(status)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                self.wfile.write(json.dumps(body).encode())

            do_GET = do_POST = do_PUT = answer

        return Handler

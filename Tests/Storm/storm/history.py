"""What happened in a storm, as plain data. Times are seconds since the storm began."""

from __future__ import annotations

import enum
import itertools
import json
import math
import pathlib
import time
from dataclasses import dataclass, field

#: The end of something that has not ended.
NEVER = math.inf
#: The cause of a death is this and the name of a prompt, if that prompt has ended the server.
FATAL_CAUSE = "by "


class Kind(str, enum.Enum):
    """The kinds of faults."""

    KILL = "kill"
    RESTART = "restart"
    PAUSE = "pause"
    CPU_QUOTA = "CPU quota"
    PARTITION = "partition"
    FULL_DISK = "full disk"
    SLOW_DISK = "slow disk"
    CLOCK_STEP = "clock step"
    DAYS_PASS = "days pass"
    SILENT_NAME_SERVER = "silent name server"
    RELOAD = "reload"
    UPGRADE = "upgrade"
    SERVER_DIES = "server dies"
    SERVER_HANGS = "server hangs"
    ENGINE_HANGS = "server hangs but passes its health check"
    SERVER_FAILS = "server fails every request"
    JOB_PAUSE = "job pauses"
    JOB_SUSPENSION = "job is suspended"
    EMPTY_LISTING = "scheduler lists nothing"
    SCHEDULER_DOWN = "scheduler is down"
    GLOBUS_FAILS = "Globus fails"
    FATAL_REQUEST = "fatal request"
    FATAL_LINE = "fatal line"


class Nature(str, enum.Enum):
    """What a prompt does to the server that runs it."""

    PLAIN = "plain"
    INVALID = "invalid"
    FATAL = "fatal"


class Outcome(str, enum.Enum):
    """How an execution ended."""

    RUNNING = "still running"
    ANSWERED = "answered"
    REJECTED = "rejected with 400"
    FAILED = "failed with 500"
    ABANDONED = "abandoned by the node"
    KILLED_SERVER = "ended the server"
    SERVER_DIED = "lost with the server"


class Place(str, enum.Enum):
    """Where at a site data was seen."""

    SERVER = "a request to a server"
    RESPONSE = "a response"
    WRITE = "a write to a file"
    FILE = "a file"


@dataclass
class Fault:
    kind: Kind
    began: float
    ended: float = NEVER
    #: Empty if the fault is at all sites.
    site: str = ""
    #: The other site of a partition.
    peer: str = ""
    #: Empty unless the fault is at only one model's servers.
    model: str = ""
    server: str = ""
    detail: str = ""


@dataclass
class Request:
    """What a client sent, and what it saw. A request that is sent again has the same `prompt`."""

    prompt: str
    user: str
    entry: str
    model: str
    tokens: int
    #: The sites at which its label, its user's residency and its `Mesh-Site` allow it to run.
    allowed_sites: list[str]
    began: float = 0
    ended: float = NEVER
    nature: Nature = Nature.PLAIN
    is_stream: bool = False
    deadline_seconds: float | None = None
    #: 0 if no response came.
    status: int = 0
    words: list[str] = field(default_factory=list)
    #: How often the response said that it is complete: `[DONE]`, `message_stop`, or a whole body.
    end_marks: int = 0
    error_code: str = ""
    error_message: str = ""
    #: How the connection failed, if it did.
    connection_error: str = ""
    #: Whether the client left on purpose.
    is_abandoned: bool = False

    @property
    def is_answered(self) -> bool:
        return self.status == 200 and self.end_marks > 0 and not self.error_code


@dataclass
class Execution:
    """A prompt at an inference server."""

    prompt: str
    site: str
    model: str
    server: str
    began: float
    ended: float = NEVER
    first_output: float = NEVER
    outcome: Outcome = Outcome.RUNNING
    #: Why the server died. It is the same for all deaths that one fatal prompt causes.
    cause: str = ""


@dataclass
class Batch:
    id: str
    entry: str
    model: str
    tokens: int
    #: The nature of each line, by its prompt.
    lines: dict[str, Nature]
    began: float
    ended: float = NEVER
    status: str = "in_progress"
    #: What the batch last said that it waits for.
    waiting: str = ""


@dataclass
class LineResult:
    batch: str
    prompt: str
    words: list[str] = field(default_factory=list)
    #: Empty for a result in the output file.
    error: str = ""


@dataclass
class Data:
    """What one call of the labelled work has sent. Its mark is in its text, and in the answers to that."""

    mark: str
    way: str
    entry: str
    #: Its own, and those of the data that it is derived from.
    labels: list[str]
    #: The sites whose nodes may store it and return it.
    node_sites: list[str]
    #: The sites whose servers may receive it.
    server_sites: list[str]
    began: float = 0
    #: Whether its entry node has said that it stores it.
    is_stored: bool = False

    def __str__(self) -> str:
        return f"{self.mark} ({self.way} at {self.entry}, {' and '.join(self.labels) or 'no label'})"


@dataclass
class Call:
    """A call of the labelled work that sends data, or asks for it."""

    mark: str
    site: str
    #: Its method and path.
    request: str
    began: float
    #: 0 if no response came.
    status: int = 0
    error_code: str = ""


@dataclass
class Sighting:
    mark: str
    place: Place
    site: str
    #: The server, the request or the file.
    detail: str
    at: float


@dataclass
class Stall:
    """The machine kept the storm or a node waiting for a processor for `seconds`, shortly before `at`."""

    at: float
    seconds: float


@dataclass
class Connections:
    """The connections that one node has or is opening to another's mesh port."""

    at: float
    site: str
    peer: str
    count: int


@dataclass
class Resources:
    """What a node uses, by the names in `rules.resources.GROWTH_MARGINS`."""

    at: float
    site: str
    pid: int
    amounts: dict[str, float]


@dataclass
class HealthSample:
    """The findings in one response of a node's /mesh/health."""

    site: str
    began: float
    ended: float
    #: The text of each finding.
    findings: list[str] = field(default_factory=list)
    #: The models that they are about, and the sites whose node they report as lost.
    models: list[str] = field(default_factory=list)
    lost_sites: list[str] = field(default_factory=list)


@dataclass
class Exit:
    """A node ended although the storm had not asked it to, or ended badly."""

    at: float
    site: str
    status: int
    last_words: str = ""


@dataclass
class Recovery:
    """A sign of full service that the storm awaited after its last fault."""

    what: str
    began: float
    ended: float = NEVER
    last_problem: str = ""


@dataclass
class Books:
    """A node's accounts and gauges after the storm."""

    site: str
    #: Requests, failures and tokens by the other site: of what entered here, and of what was served here.
    entered: dict[str, list[int]] = field(default_factory=dict)
    served: dict[str, list[int]] = field(default_factory=dict)
    #: The sites with which it lists a dispute.
    disputes: list[str] = field(default_factory=list)
    requests_by_user: dict[str, int] = field(default_factory=dict)
    output_tokens_by_user: dict[str, int] = field(default_factory=dict)
    #: The gauges of slots and queues that are not 0.
    busy_gauges: dict[str, float] = field(default_factory=dict)
    damaged_databases: list[str] = field(default_factory=list)


@dataclass
class Job:
    """A job after the storm, as its scheduler and its node see it."""

    id: str
    is_running: bool
    #: How long it has run by the scheduler's count.
    seconds: float
    #: Empty if the node has no record of it.
    state_at_node: str = ""
    detail: str = ""
    counted_seconds: float = 0


@dataclass
class Load:
    """The life of a server that a job has started during the storm."""

    job: str
    model: str
    began: float
    ended: float = NEVER


class KeyAction(str, enum.Enum):
    MAKE = "make"
    USE = "use"
    REVOKE = "revoke"


@dataclass
class KeyCall:
    """A call about an API key, to one of two replicas."""

    action: KeyAction
    key: str
    node: str
    began: float
    ended: float = NEVER
    #: 0 if there was no answer.
    status: int = 0
    replicas_away: list[str] = field(default_factory=list)

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def holds_for(self, later: KeyCall) -> bool:
        return self.is_success and later.node not in self.replicas_away


@dataclass
class Leak:
    """A prompt, an answer or a token in a file that must have none."""

    path: str
    excerpt: str


@dataclass
class History:
    #: The calendar's time at which the storm began, in seconds since 1970.
    epoch: float = 0
    faults: list[Fault] = field(default_factory=list)
    requests: list[Request] = field(default_factory=list)
    executions: list[Execution] = field(default_factory=list)
    batches: list[Batch] = field(default_factory=list)
    results: list[LineResult] = field(default_factory=list)
    data: list[Data] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    key_calls: list[KeyCall] = field(default_factory=list)
    sightings: list[Sighting] = field(default_factory=list)
    stalls: list[Stall] = field(default_factory=list)
    connections: list[Connections] = field(default_factory=list)
    resources: list[Resources] = field(default_factory=list)
    health: list[HealthSample] = field(default_factory=list)
    exits: list[Exit] = field(default_factory=list)
    recoveries: list[Recovery] = field(default_factory=list)
    books: list[Books] = field(default_factory=list)
    jobs: list[Job] = field(default_factory=list)
    loads: list[Load] = field(default_factory=list)
    leaks: list[Leak] = field(default_factory=list)

    @property
    def has_recovered(self) -> bool:
        return all(recovery.ended != NEVER for recovery in self.recoveries)

    def write(self, path: pathlib.Path) -> None:
        """Writes one JSON object a line, for grep and jq."""
        with path.open("w") as file:
            print(json.dumps({"record": "History", "epoch": self.epoch}), file=file)
            for record in itertools.chain(*(records for records in vars(self).values() if isinstance(records, list))):
                fields = {name: None if value == NEVER else value for name, value in vars(record).items()}
                print(json.dumps({"record": type(record).__name__, **fields}), file=file)


class Recorder:
    """A history that is being written, and its clock."""

    def __init__(self) -> None:
        self.history = History()
        self.begin()

    def begin(self) -> None:
        """Sets the clock to 0."""
        self.history.epoch = time.time()
        self.origin = time.monotonic()

    def now(self) -> float:
        return round(time.monotonic() - self.origin, 3)

    def record_sightings(self, marks: list[str], place: Place, site: str, detail: str) -> None:
        self.history.sightings += [Sighting(mark, place, site, detail, self.now()) for mark in marks]

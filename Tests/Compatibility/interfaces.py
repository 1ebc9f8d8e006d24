"""What users, scripts and dashboards rely on, read from a running program as sorted lines of text.

`write_snapshot.py` writes these lines for a release; `test_interfaces.py` looks for each in the current program.
"""

import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess
import tarfile
from collections.abc import Iterator

from cluster import job_model
from federations import Member, federation, know_each_other, start_together

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

STATE_ARCHIVE = pathlib.Path(__file__).parent / "ce80511/state.tar.gz"
COMMAND_SECONDS = 60
PARKED_SECONDS = 60


def ask(program: pathlib.Path, *arguments: object, **options: object) -> subprocess.CompletedProcess:
    return subprocess.run([program, *arguments], check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=COMMAND_SECONDS, **options)


# Commands and options

# No program has this option. A command that gets it does nothing, and complains of what stands before it first.
UNKNOWN = "--unknown-on-purpose"
# What may stand for a placeholder of the help texts. Any other takes any text, a number, or one of a few words.
EXAMPLES = {
    "A..B": "1..2", "ADDRESS": "127.0.0.1", "ADDRESS:PORT": "127.0.0.1:8101", "CIDR": "10.0.0.0/8", "COMMAND": "status",
    "GROUP": "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", "HEX": "ab" * 32, "HOST:PORT": "127.0.0.1:8101", "ID": "1",
    "KEY=VALUE": "name=value", "LEVEL": "debug", "N": "1", "P": "0.5", "PARTS": "user,model",
    "PATH": "/v1/chat/completions", "SECONDS": "1", "SHARE": "0.5", "T": "1", "TIME": "24h",
    "URI": "pkcs11:object=root", "URL": "http://127.0.0.1:8101",
    "UUID": "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", "YYYY-MM": "2026-12",
}


def complaint(program: pathlib.Path, line: str) -> str:
    """What the program has against the beginning of a command line; nothing where it is accepted."""
    done = ask(program, *line.split(), UNKNOWN)
    message = done.stderr.strip() or f"exit {done.returncode}"
    return "" if done.returncode == 2 and f'unknown option "{UNKNOWN}"' in message else message


def command_names(program: pathlib.Path) -> set[str]:
    listing = ask(program, "help", "--all").stdout
    return set(re.findall(r"^  ([a-z][a-z-]*(?: [a-z][a-z-]*)*)(?=$|  | [A-Z[-])", listing, re.MULTILINE))


def commands(program: pathlib.Path) -> list[str]:
    """Every command with each of its arguments and options, as it may be typed."""
    def with_value(line: str, placeholder: str) -> list[str]:
        """The line with a value behind it, or with each word of a choice."""
        value = EXAMPLES.get(placeholder, "example")
        if not (message := complaint(program, line + value)):
            return [line + value]
        if lowest := re.search(r"allowed: an? (?:integer|number) from ([\d.]+)", message):
            return [line + lowest[1]]
        words = message.rpartition("; allowed: ")[2].split(", ")
        assert all(re.fullmatch("[a-z][A-Za-z-]*", word) for word in words), f"EXAMPLES lacks {placeholder}: {message}"
        return [line + word for word in words]

    lines = []
    for name in command_names(program):
        head, _, options = ask(program, *name.split(), "--help").stdout.partition("\nOptions:\n")
        lines.append(name)
        line = name
        for placeholder in re.findall("^  ([A-Z]+)", head.partition("\nArguments:\n")[2], re.MULTILINE):
            found = with_value(f"{line} ", placeholder)
            lines += found
            line = found[0]
        for short, long, placeholder in re.findall(r"^  (?:(-\w), )?(--[\w-]+)(?: (\S+))?", options, re.MULTILINE):
            for option in {short, long} - {"", "--help"}:
                lines += with_value(f"{name} {option}=", placeholder) if placeholder else [f"{name} {option}"]
    return sorted(lines)


def refused_commands(program: pathlib.Path, lines: list[str]) -> list[str]:
    """The command lines that the program does not accept, each with its complaint."""
    # Different options of a command are tried at once, and by themselves where one of them is refused.
    combined: dict[str, list[dict[str, str]]] = {}
    for line in lines:
        command, dash, option = line.partition(" -")
        groups = combined.setdefault(command, [{}])
        if dash:
            name = option.partition("=")[0]
            if all(name in group for group in groups):
                groups.append({})
            next(group for group in groups if name not in group)[name] = dash + option
    found = []
    for command, groups in combined.items():
        for group in groups:
            if complaint(program, command + "".join(group.values())):
                alone = [command, *(command + option for option in group.values())]
                found += [f"{line}: {message}" for line in alone if (message := complaint(program, line))]
    return found


# Exit codes

TOPOLOGY = '{ federation: "tests", sites: [{ site: "alpha", models: [{ id: "m", backend: { kind: "simulated" } }] }] }'
# NOBODY stands for an address at which nobody listens.
COMMAND_LINES = [
    "", "--help", "--version", "help status", "status --help", "nonsense", "federation nonsense", "status --nonsense",
    "up", "serve", "check good.json5", "check bad.json5", "check missing.json5", "up bad.json5",
    "serve --config bad.json5", "simulate missing.json5", "models --node NOBODY", "status --node NOBODY",
    "batch list --node NOBODY", "route m --node NOBODY", "status --node nonsense", "verify record.json --ca ca.pem",
    "verify forged.json --ca ca.pem", "verify missing.json --ca ca.pem", "audit verify --config missing.json5",
    "completions bash", "manual status",
]


def extract_record(folder: pathlib.Path) -> None:
    """Writes a signed record of a request, and the root by which it is verified."""
    with tarfile.open(STATE_ARCHIVE) as archive:
        for name in ("record.json", "ca.pem"):
            (folder / name).write_bytes(archive.extractfile(f"state-ce80511/node/{name}").read())


def exit_codes(program: pathlib.Path, folder: pathlib.Path) -> list[str]:
    """How commands end that did what they were asked, that failed, and that were asked in the wrong way."""
    extract_record(folder)
    (folder / "forged.json").write_text((folder / "record.json").read_text().replace("chat", "char"))
    (folder / "good.json5").write_text(TOPOLOGY)
    (folder / "bad.json5").write_text(TOPOLOGY.replace("simulated", "magic"))
    environment = {**os.environ, "MESHNODE_TOKEN": "token-0123456789", "NO_PROXY": "*"}
    lines = []
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # Bound and not listening: every connection is refused.
        for line in COMMAND_LINES:
            arguments = line.replace("NOBODY", f"http://127.0.0.1:{closed.getsockname()[1]}").split()
            lines.append(f"{ask(program, *arguments, cwd=folder, env=environment).returncode} {line}".strip())
    return sorted(lines)


# Fields of a node's configuration

def configuration(program: pathlib.Path) -> list[str]:
    """Every field of node.json5, for each kind of backend that has it, and each word of a choice."""
    lines = []
    for entry in json.loads(ask(program, "check", "--fields", "--json").stdout):
        kinds = [f" with kind: {kind}" for condition in entry["with"]
                 for kind in condition.removeprefix("kind: ").split(", ")]
        lines += [entry["field"] + kind + " required" * entry["required"] for kind in kinds or [""]]
        if re.fullmatch(r'"\w+"(, "\w+")*', entry["allowed"]):
            lines += [f"{entry['field']} = {word}" for word in entry["allowed"].split(", ")]
    return sorted(lines)


# Routes, fields and parameters of /openapi.json

def api(document: dict) -> list[str]:
    """Every route, with its parameters, the fields of its body, and those of its answers."""
    lines = []
    for path, item in document["paths"].items():
        for method, entry in item.items():
            route = f"{method.upper()} {path}"
            lines.append(route)
            for parameter in entry.get("parameters", []):
                place = f"{route} {parameter['in']} {parameter['name']}"
                is_required = parameter.get("required", False) and parameter["in"] != "path"
                lines += [place + " required" * is_required, *choices(place, parameter["schema"])]
            for kind, content in entry.get("requestBody", {}).get("content", {}).items():
                lines += [f"{route} body {kind}", *fields(f"{route} body", content.get("schema", {}), document, True)]
            for status, answer in entry["responses"].items():
                # Errors of a route have one shape, that of `default`.
                if status.startswith("2") or status == "default":
                    place = f"{route} {status}"
                    lines += [f"{place} header {name}" for name in answer.get("headers", {})]
                    for kind, content in answer.get("content", {}).items():
                        lines += [f"{place} {kind}", *fields(place, content.get("schema", {}), document, False)]
    return sorted(set(lines))


def fields(place: str, schema: dict, document: dict, is_request: bool, path: str = "") -> list[str]:
    """The fields of a schema, however deep: `data[].id`."""
    if "$ref" in schema:
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    lines = [line for word in ("anyOf", "allOf", "oneOf") for part in schema.get(word, [])
             for line in fields(place, part, document, is_request, path)]
    if "items" in schema:
        lines += fields(place, schema["items"], document, is_request, f"{path}[]")
    for name, field in schema.get("properties", {}).items():
        inner = f"{path}.{name}".removeprefix(".")
        is_required = is_request and name in schema.get("required", [])
        lines += [f"{place} {inner}" + " required" * is_required, *fields(place, field, document, is_request, inner)]
        if is_request:
            lines += choices(f"{place} {inner}", field)
    return lines


def choices(place: str, schema: dict) -> list[str]:
    """The words that a request may have there."""
    inner = [line for part in schema.get("anyOf", []) for line in choices(place, part)]
    return inner + [f"{place} = {json.dumps(word)}" for word in schema.get("enum", [])]


# Metrics

def metrics(pages: list[str]) -> list[str]:
    """Every family of metrics: kind, name, and the labels of its series."""
    labels: dict[str, set[str]] = {}
    kinds: dict[str, str] = {}
    for page in pages:
        kinds |= dict(re.findall(r"^# TYPE (\S+) (\S+)$", page, re.MULTILINE))
        for name, inside in re.findall(r"^([a-z0-9_:]+)(?:\{(.*)\})? \S+$", page, re.MULTILINE):
            family = name if name in kinds else re.sub("_(bucket|sum|count)$", "", name)
            labels.setdefault(family, set()).update(re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', inside))
    listed = {name: ",".join(sorted(labels.get(name, set()) - {"le"})) for name in kinds}
    return sorted(f"{kind} {name}{{{listed[name]}}}" for name, kind in kinds.items())


@contextlib.contextmanager
def busy(program: pathlib.Path, folder: pathlib.Path) -> Iterator[list[Member]]:
    """Two nodes with every capability that has metrics of its own, after requests of each kind."""
    stub = Stub()
    server = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
    tasks = {"kind": "globusCompute", "endpoint": ENDPOINT, "upstreamModel": CHAT_MODEL,
             "server": {"url": server["url"]}}
    (folder / "secret").write_text(SECRET)
    (folder / "secret").chmod(0o600)
    with contextlib.closing(stub), socket.socket() as collector, emulation(folder) as globus:
        collector.bind(("127.0.0.1", 0))  # Bound and not listening: traces cannot be sent.
        sites = {
            "alpha": {
                "models": [
                    {"id": "near", "backend": server}, {"id": "tasks", "backend": tasks},
                    {"id": "cold", "backend": server, "start": {"command": ["/bin/true"], "expectedSeconds": 5}},
                    job_model("attached", scheduler="none")],
                "globusCompute": {"clientId": CLIENT, "secretFile": str(folder / "secret"),
                                  "services": {"auth": globus.url, "compute": globus.url}},
                "tracing": {"endpoint": f"http://127.0.0.1:{collector.getsockname()[1]}"},
                "quotas": [{"name": "all", "each": "user", "requestsPerMinute": 1000}],
            },
            "beta": {"models": [{"id": "far", "backend": server}], "carrier": {"enabled": True}},
        }
        with federation(folder, sites, carriers={"alpha": "beta"}) as members:
            alpha, beta = members
            start_together(dict.fromkeys(members, program))
            know_each_other(members, {"alpha": "near", "beta": "far"})
            for model in ("near", "far", "tasks"):
                for stream in (False, True):
                    answer = alpha.chat(model, stream=stream)
                    assert answer.status_code == 200, answer.text
            wait_for("connections are parked at the carrier",
                     lambda: "meshnode_carrier_parked{" in beta.get("/metrics").text, PARKED_SECONDS)
            yield members


# Environment variables

def sources_text(sources: pathlib.Path) -> str:
    files = [path for path in sorted(sources.rglob("*")) if path.suffix in (".swift", ".py")]
    return "\n".join(path.read_text() for path in files)


def environment(sources: pathlib.Path) -> list[str]:
    """Variables that the program and its functions at Globus Compute read."""
    text = sources_text(sources)
    read = re.findall(r'(?:\b(?:getenv|value|variables?|environ\.get|environment)\(|\benviron\[)"([A-Z_]+)"', text)
    # Some are read by way of a list. The journal's fields and what a process hands to its child have such names, too.
    read += re.findall(r'"(MESHNODE_(?!AUDIT|NODE|PARENT)[A-Z_]+|GLOBUS_[A-Z_]*CLIENT_[A-Z]+|LANG|LC_[A-Z]+)"', text)
    read += re.findall(r'"((?i:https?|all|no)_(?i:proxy))"', text)
    # Only the emulation of Globus sets this one.
    return sorted(set(read) - {"EMULATION_PID"})

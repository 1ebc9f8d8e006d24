"""Follows a tutorial in terminals, on machines that have the page's host names and ports.

A block belongs to the machine whose name last stood in bold. A `console` block has commands after `$ `, each with all
that it prints: `…` stands for a part of a line, or by itself for any lines. A `python` block is saved as a file, under
the name that last stood in backticks. An `sh` block runs the project's own scripts, which Tests/Scripts covers.
"""

import contextlib
import dataclasses
import fcntl
import os
import pathlib
import re
import select
import shlex
import signal
import struct
import subprocess
import sys
import termios
import threading
from collections.abc import Callable, Iterator, Mapping

from testkit.manual.pages import BLOCK, CODE, PAGES, Page
from testkit.processes import POLL_SECONDS, TimedOut, wait_for
from testkit.rigs import namespace
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import SECONDS, Machine

COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
ESCAPE_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r")
LOG_LINE = re.compile(r"^\d{4}-\S+Z .*\n", re.MULTILINE)
#: These run until the test ends.
STARTS_NODE = ("meshnode share", "meshnode serve")
#: A node prints one of these once its ports are open. The next step would fail before that.
READY_TEXTS = ("the page is at", "listening:")
#: These only report a state, and are repeated until they print what the page shows. All others get one attempt.
REPEATED = ("meshnode models", "meshnode jobs")
#: Wide enough that the length of a temporary folder's name never wraps a line.
TERMINAL_SIZE = (50, 1000)
CTRL_D = "\x04"

#: What to type, by prompt. A function makes its reply from what the command has printed so far.
Replies = Mapping[str, str | Callable[[str], str]]


@dataclasses.dataclass(frozen=True)
class Step:
    place: str
    machine: str
    command: str
    shown: str = ""


def read_steps(page: Page, machines: list[str]) -> Iterator[Step]:
    blocks = list(BLOCK.finditer(page.text))
    assert page.text.count("```") == 2 * len(blocks), f"{page.name} has a block that cannot be read"
    for block in blocks:
        place, before = page.place(block.start()), page.prose[:block.start()]
        machine = [machines[0], *re.findall(rf"\*\*({'|'.join(machines)})\*\*", before)][-1]
        if block[1] == "console":
            assert block[2].startswith("$ "), f"{place}: the block must begin with a command"
            for found in COMMAND.finditer(block[2]):
                yield Step(page.place(block.start(2) + found.start()), machine, found[1], found[2])
        elif block[1] != "sh":
            name = CODE.findall(before)[-1]
            assert block[1] == "python" and name.endswith(".py"), f"{place}: neither a console block nor a named script"
            yield Step(place, machine, f"printf %s {shlex.quote(block[2])} >{name}")


def matches(shown: str, printed: str) -> bool:
    """Blank lines and the width of spaces do not count."""
    def lines(text: str) -> list[str]:
        return [" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip()]

    pattern = "".join(r"(?:.*\n)*" if line == "…\n" else re.escape(line).replace("…", ".*") for line in lines(shown))
    return re.fullmatch(pattern, "".join(lines(printed))) is not None


def write_program(path: pathlib.Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


class Terminal:
    """One command on a pseudo-terminal, since the program asks questions only there. Exported variables outlast it."""

    def __init__(self, machine: Machine, command: str, replies: Replies):
        self.received, self.replies = b"", dict(replies)
        self.screen, device = os.openpty()
        fcntl.ioctl(device, termios.TIOCSWINSZ, struct.pack("2H4x", *TERMINAL_SIZE))
        script = f". ~/.exported\n{command}\nexport -p >~/.exported"
        self.process = subprocess.Popen(
            ["setsid", "--ctty", *machine.prefix(), "bash", "-eo", "pipefail", "-c", script],
            stdin=device, stdout=device, stderr=device, cwd=machine.home, env=machine.environment)
        os.close(device)
        self.reader = threading.Thread(target=self.read_and_reply)
        self.reader.start()

    @property
    def text(self) -> str:
        return ESCAPE_SEQUENCE.sub("", self.received.decode(errors="replace"))

    def read_and_reply(self) -> None:
        # Reading fails when the last process has closed the terminal.
        with contextlib.suppress(OSError):
            while True:
                for prompt in [prompt for prompt in self.replies if prompt in self.text]:
                    reply = self.replies.pop(prompt)
                    typed = reply(self.text) if callable(reply) else reply
                    os.write(self.screen, typed.encode())
                has_ended = self.process.poll() is not None
                if select.select([self.screen], [], [], POLL_SECONDS)[0]:
                    self.received += os.read(self.screen, 65536)
                elif has_ended:
                    return

    def close(self) -> None:
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.reader.join()
        os.close(self.screen)


class Tutorial(contextlib.ExitStack):
    """Fails at its end if a step of the page has not run."""

    def __init__(self, page: str, folder: pathlib.Path, *host_names: str):
        super().__init__()
        names = [host_name.partition(".")[0] for host_name in host_names]
        self.steps = list(read_steps(PAGES[page], names))
        #: What is typed in place of the page's words, such as a secret.
        self.typed_instead: dict[str, str] = {}
        #: What the page shows in place of printed words, such as the home directory.
        self.shown_instead: dict[str, str] = {}
        self.machines: dict[str, Machine] = {}
        _, hosts = self.enter_context(namespace.hosts(len(names)))
        entries = ["127.0.0.1 localhost"]
        for host, short_name, host_name in zip(hosts, names, host_names, strict=True):
            entries.append(f"{host.address} {host_name} {short_name}")
            machine = self.machines[short_name] = Machine(host, short_name, folder, folder / "hosts")
            machine.environment["PATH"] = f"{machine.home}/bin:{os.environ['PATH']}"
            write_program(machine.home / "bin/python3", f'exec {shlex.quote(sys.executable)} "$@"')
            (machine.home / "bin/meshnode").symlink_to(PROGRAM.resolve())
            (machine.home / ".exported").touch()
            self.shown_instead[str(machine.home)] = "/home/you"
            self.callback(machine.kill)
        (folder / "hosts").write_text("\n".join(entries) + "\n")

    def __exit__(self, *error: object) -> None:
        super().__exit__(*error)
        assert error[0] or not self.steps, f"not run: {[step.place for step in self.steps]}"

    def continue_with(self, page: str) -> None:
        self.steps += read_steps(PAGES[page], list(self.machines))

    def follow(self, through: str | None = None, replies: Replies | None = None) -> str:
        """Runs the next steps, through the command with these words or to the end. Returns the last one's output.

        `replies` has what to type into that last command, by prompt. The reply to "" is typed at once.
        """
        while True:
            step = self.steps.pop(0)
            is_last = (through in step.command) if through else not self.steps
            if is_last:
                return self.take(step, replies or {})
            self.take(step, {})

    def take(self, step: Step, replies: Replies) -> str:
        if step.command.startswith(STARTS_NODE):
            return self.start_node(step)
        if step.command.startswith(REPEATED):
            return wait_for(step.command, lambda: self.run(step, replies), SECONDS)
        return self.run(step, replies)

    def run(self, step: Step, replies: Replies) -> str:
        command = replaced(step.command, self.typed_instead)
        terminal = Terminal(self.machines[step.machine], command, replies)
        with contextlib.closing(terminal), contextlib.suppress(subprocess.TimeoutExpired):
            terminal.process.wait(SECONDS)
        code = terminal.process.returncode
        assert code == 0 and self.shows(step.shown, terminal), f"{self.describe(step, terminal)}\nexit code: {code}"
        return terminal.text

    def start_node(self, step: Step) -> str:
        assert any(text in step.shown for text in READY_TEXTS), f"{step.place}: show the line that says it is ready"
        terminal = Terminal(self.machines[step.machine], f"exec {step.command}", {})
        self.callback(terminal.close)
        # The node's log goes on after the lines on the page.
        shown = f"{step.shown}…\n"
        with contextlib.suppress(TimedOut):
            wait_for("the node", lambda: terminal.process.poll() is not None or self.shows(shown, terminal), SECONDS)
        assert terminal.process.poll() is None and self.shows(shown, terminal), self.describe(step, terminal)
        return terminal.text

    def shows(self, shown: str, terminal: Terminal) -> bool:
        """A page may leave out a node's log, whose lines come between the others in no fixed order."""
        printed = replaced(terminal.text, self.shown_instead)
        return matches(shown, printed) or matches(shown, LOG_LINE.sub("", printed))

    def describe(self, step: Step, terminal: Terminal) -> str:
        printed = replaced(terminal.text, self.shown_instead)
        return f"{step.place}: $ {step.command}\n--- the page shows\n{step.shown}--- {step.machine} printed\n{printed}"


def replaced(text: str, replacements: dict[str, str]) -> str:
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text

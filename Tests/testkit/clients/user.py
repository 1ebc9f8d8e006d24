"""A user who runs `meshnode` commands."""

import json
import os
import pathlib
import re
import subprocess

from testkit.rigs.harness import PROGRAM
from testkit.stand_ins.login_stub import LoginStub

RUN_SECONDS = 30


class User:
    """Somebody with a home directory of their own."""

    def __init__(self, home: pathlib.Path):
        self.home = home
        self.file = home / ".config/meshnode/tokens.json"
        self.environment = {**os.environ, "HOME": str(home)}

    def start(self, *arguments: object, **variables: str) -> subprocess.Popen:
        return subprocess.Popen(
            [str(PROGRAM), *map(str, arguments)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True, env={**self.environment, **variables})

    def run(self, *arguments: object, typed: str = "", **variables: str) -> subprocess.CompletedProcess:
        process = self.start(*arguments, **variables)
        out, err = process.communicate(typed, timeout=RUN_SECONDS)
        return subprocess.CompletedProcess(process.args, process.returncode, out, err)

    def succeed(self, *arguments: object, **options: str) -> subprocess.CompletedProcess:
        result = self.run(*arguments, **options)
        assert result.returncode == 0, result
        return result

    def fail(self, *arguments: object, code: int = 1, **options: str) -> str:
        """The one line on standard error."""
        result = self.run(*arguments, **options)
        assert result.returncode == code and not result.stdout, result
        lines = result.stderr.splitlines()
        assert len(lines) == 1, result
        return lines[0]

    def login(self, stub: LoginStub, *options: str, refuse: bool = False,
              paste=lambda address: address) -> tuple[int, str, str]:
        process = self.start("login", "--node", stub.urls["alpha"], *options)
        page = page_of(process)
        code = paste(stub.authorize(page, refuse))
        out, err = process.communicate(f"{code}\n", timeout=RUN_SECONDS)
        return process.returncode, out, err

    def stored(self) -> dict:
        return json.loads(self.file.read_text())

    def age(self, seconds: int) -> None:
        """Makes the stored tokens older."""
        stored = self.stored()
        for login in stored["federations"].values():
            for token in login["tokens"].values():
                token["expires"] -= seconds
        self.file.write_text(json.dumps(stored))


def page_of(process: subprocess.Popen) -> str:
    """The address that a login says to open."""
    for line in process.stdout:
        if found := re.fullmatch(r"(https?://\S+)\n", line):
            return found[1]
    raise AssertionError(process.stderr.read())

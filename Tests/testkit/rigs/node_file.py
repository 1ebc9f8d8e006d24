"""A node's file, which commands change while no node runs."""

import json
import re

from testkit.certificates import Authority
from testkit.rigs.harness import run
from testkit.rigs.nodes import write_configuration


class NodeFile:
    def __init__(self, folder, hub, **settings):
        identity = Authority("tests", folder / "ca").issue("other", "o1")
        self.path = write_configuration(
            folder, identity, "tests", listen={"api": "127.0.0.1:8101", "mesh": "10.0.0.1:8201"}, **settings
        )
        self.environment = {"HF_ENDPOINT": hub.url, "HOME": str(folder)}

    def attempt(self, *arguments, **variables):
        return run(*arguments, "--config", self.path, environment=self.environment | variables)

    def run(self, *arguments, **variables):
        result = self.attempt(*arguments, **variables)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def refusal(self, *arguments, **variables):
        before = self.path.read_bytes()
        result = self.attempt(*arguments, **variables)
        assert result.returncode in (1, 2), result.stdout
        assert self.path.read_bytes() == before
        return result.stderr

    def __getitem__(self, key):
        def as_json(match):
            return match[1] or (f'"{match[2]}"' if match[2] else "")

        text = self.path.read_text("utf-8-sig")
        for pattern in (r"(\w+)(?=:)|//.*|/\*.*?\*/", r"(),(?=\s*[]}])"):
            text = re.sub(r'("(?:\\.|[^"\\])*")|' + pattern, as_json, text)
        return json.loads(text)[key]

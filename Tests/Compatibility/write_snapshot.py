"""Writes down what a release's interfaces are, one name a line.

    MESHNODE=PROGRAM python write_snapshot.py SOURCES FOLDER

scripts/add-release runs this. Environment variables are read from the release's folder `Sources`, all else from the
running program.
"""

import pathlib
import sys
import tempfile

import interfaces

from testkit.rigs.harness import PROGRAM


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sources, target = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        with interfaces.busy(PROGRAM, folder) as members:
            api = interfaces.api(members[0].get("/openapi.json").json())
            metrics = interfaces.metrics([member.get("/metrics").text for member in members])
        snapshot = {
            "api": api, "commands": interfaces.commands(PROGRAM), "configuration": interfaces.configuration(PROGRAM),
            "environment": interfaces.environment(sources), "exit-codes": interfaces.exit_codes(PROGRAM, folder),
            "metrics": metrics,
        }
    for name, lines in snapshot.items():
        (target / f"{name}.txt").write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main()

"""Writes down what a release's interfaces are, one name a line.

    PYTHONPATH=Tests .build-venv/bin/python Tests/Compatibility/write_snapshot.py PROGRAM FOLDER

Run it once for a release, in a checkout of its commit, with the released program. Environment variables are read from
the sources, all else from the running program.
"""

import pathlib
import sys
import tempfile

import interfaces


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    program, target = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        with interfaces.busy(program, folder) as members:
            api = interfaces.api(members[0].get("/openapi.json").json())
            metrics = interfaces.metrics([member.get("/metrics").text for member in members])
        snapshot = {
            "api": api, "commands": interfaces.commands(program), "configuration": interfaces.configuration(program),
            "environment": interfaces.environment(), "exit-codes": interfaces.exit_codes(program, folder),
            "metrics": metrics,
        }
    target.mkdir(exist_ok=True)
    for name, lines in snapshot.items():
        (target / f"{name}.txt").write_text("".join(f"{line}\n" for line in lines))


if __name__ == "__main__":
    main()

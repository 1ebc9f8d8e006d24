"""A small copy of the checkout to run the project's scripts in. It has no git history, and a space in its path."""

import os
import pathlib
import shutil
import signal
import subprocess

from testkit.processes import descendants, wait_for, wait_until_gone

ROOT = pathlib.Path(__file__).resolve().parents[2]
SECONDS = 300
# A stand-in for the compiler. Its "program" prints how it was called. It waits while the file `hold` exists.
SWIFT = """#!/bin/sh
case $1 in
--version) exec echo "Swift version 99.0" ;;
format) exit 0 ;;
esac
echo "$*" >>"$STAND_INS/builds"
while [ -e "$STAND_INS/hold" ]; do sleep 0.05; done
[ ! -e "$STAND_INS/fail" ] || exit 1
for place in .build/release .build-demo/release .build-test/release; do
    mkdir -p $place
    printf '#!/bin/sh\\necho "ran $0 $*"\\n' >$place/meshnode
    chmod +x $place/meshnode
done
"""
# Replaces the look at the machine. Everything is there but the needs that the file `missing` lists.
HAVE_NEED = 'have_need() { ! grep -qxF -- "$1" "$STAND_INS/missing"; }\n'


class Checkout:
    def __init__(self, folder: pathlib.Path):
        self.root = folder / "my checkout"
        self.stand_ins = folder / "stand-ins"
        self.stand_ins.mkdir()
        (self.stand_ins / "builds").touch()
        shutil.copytree(ROOT / "scripts", self.root / "scripts")
        with (self.root / "scripts/lib.sh").open("a") as library:
            library.write(HAVE_NEED)
        self.set_missing_needs()
        shutil.copy(ROOT / "Makefile", self.root)
        self.write_program(self.stand_ins / "swift", SWIFT)
        self.write_program("scripts/check-hops", "#!/bin/sh\n")
        self.environment = {**os.environ, "PATH": f"{self.stand_ins}:{os.environ['PATH']}",
                            "STAND_INS": str(self.stand_ins)}

    def write(self, path: str | pathlib.Path, text: str) -> pathlib.Path:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def write_program(self, path: str | pathlib.Path, text: str) -> None:
        self.write(path, text).chmod(0o755)

    def set_missing_needs(self, *needs: str) -> None:
        (self.stand_ins / "missing").write_text("".join(f"{need}\n" for need in needs))

    def start(self, *command: str, **environment: str) -> subprocess.Popen:
        """In a process group of its own, as a terminal starts it."""
        return subprocess.Popen(
            command, cwd=self.root, env=self.environment | environment, stdin=subprocess.DEVNULL, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))

    def run(self, *command: str, status: int = 0, **environment: str) -> str:
        process = self.start(*command, **environment)
        output = process.communicate(timeout=SECONDS)[0]
        assert process.returncode == status, output
        return output

    def builds(self) -> list[str]:
        return (self.stand_ins / "builds").read_text().splitlines()

    def interrupt_during_build(self, *command: str) -> str:
        """Presses Ctrl-C, and checks that no process is left."""
        (self.stand_ins / "hold").touch()
        process = self.start(*command)
        wait_for("the build begins", self.builds, SECONDS)
        children = descendants(process.pid)
        os.killpg(process.pid, signal.SIGINT)
        output = process.communicate(timeout=SECONDS)[0]
        wait_until_gone(children, SECONDS)
        (self.stand_ins / "hold").unlink()
        assert process.returncode == 130, output
        return output

"""Makes a commit a release whose promises are tested, and begins the next version.

The release's program writes its snapshot and archives of its stored data into Tests/Compatibility/COMMIT, where the
tests find them. The previous release loses its snapshot, and keeps its archives. That takes a few minutes, and needs
root. scripts/released-program provides the program. If a step fails, nothing changes.
"""

from __future__ import annotations

import argparse
import contextlib
import datetime
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile

from releases import HERE, LAST_RELEASE, RELEASES, ROOT, commit_time
from version import ReleaseError, Version, raise_version, read_version

NAME_DIGITS = 8
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
WRITERS = {"the folders of labs": "write_labs.py", "the keys of functions": "write_functions.py",
           "the state directory": "write_state.py"}


def git(*arguments: str, problem: str = "git failed") -> str:
    done = subprocess.run(["git", "-C", ROOT, *arguments], stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        raise ReleaseError(problem)
    return done.stdout.strip()


def find_new_commit(given: str) -> tuple[str, int]:
    """Returns the release's name and the time of its commit."""
    # Without this, git would find the repository of a folder further up.
    if not (ROOT / ".git").exists():
        raise ReleaseError(f"{ROOT} has no git history: run this in a `git clone`")
    commit = git("rev-parse", "--quiet", "--verify", "--end-of-options", f"{given}^{{commit}}",
                 problem=f'this clone has no commit "{given}": check the name, and run `git fetch`')
    name = commit[:NAME_DIGITS]
    if any(commit.startswith(release) for release in RELEASES):
        raise ReleaseError(f"{name} is a release already")
    if (HERE / name).exists():
        raise ReleaseError(f"{HERE / name} exists, but is no complete release: remove it")
    git("merge-base", "--is-ancestor", commit, "HEAD", problem=f"{name} is not part of this branch: merge it first")
    committed_at = int(git("show", "--no-patch", "--format=%ct", commit))
    if committed_at <= commit_time(LAST_RELEASE):
        raise ReleaseError(f"{name} is not newer than the last release, {LAST_RELEASE}: name a later commit")
    return name, committed_at


def run_step(what: str, *command: object, environment: dict[str, str] | None = None) -> str:
    """Returns the output. An interrupted step gets the time to stop its own processes."""
    print(f"{what.capitalize()}.", file=sys.stderr)
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
                          env={**os.environ, **(environment or {})}, start_new_session=True) as process:
        try:
            output, _ = process.communicate()
        except KeyboardInterrupt:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGINT)
            process.wait()
            raise
    if process.returncode != 0:
        raise ReleaseError(f"{what} failed: see the messages above")
    return output.strip()


def obtain_program(name: str, version: Version) -> str:
    program = run_step("obtaining the program", ROOT / "scripts/released-program", name)
    reported = subprocess.run([program, "--version"], stdout=subprocess.PIPE, text=True).stdout.strip()
    if reported.split()[:2] != ["meshnode", str(version)]:
        raise ReleaseError(f'the program of {name} reports "{reported}", but this checkout has version {version}: '
                           "name a commit of that version")
    return program


def write_folder(name: str, program: str, scratch: pathlib.Path) -> pathlib.Path:
    folder = scratch / name
    folder.mkdir()
    # The environment variables are read from the release's own sources, which may differ from today's.
    git("archive", "--output", str(scratch / "sources.tar"), name, "Sources")
    subprocess.run(["tar", "-xf", scratch / "sources.tar", "-C", scratch], check=True)
    # The program must find no login or setting of the person who runs this.
    environment = {"MESHNODE": program, "HOME": str(scratch), "XDG_CONFIG_HOME": str(scratch), "NO_PROXY": "*"}
    run_step("writing the snapshot", sys.executable, HERE / "write_snapshot.py", scratch / "Sources", folder,
             environment=environment)
    for what, writer in WRITERS.items():
        run_step(f"writing {what}", sys.executable, HERE / writer, folder, environment=environment)
    return folder


def install(folder: pathlib.Path, texts: dict[pathlib.Path, str]) -> None:
    """Changes the checkout completely or not at all."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)

    def replace(path: pathlib.Path, text: str) -> None:
        # A rename cannot leave half of a file, even on a full disk.
        draft = folder.parent / "draft"
        draft.write_text(text)
        shutil.copymode(path, draft)
        draft.replace(path)

    with contextlib.ExitStack() as undo:
        for path, text in texts.items():
            original = path.read_text()
            replace(path, text)
            undo.callback(replace, path, original)
        for path in sorted(HERE.glob("*/*.txt")):
            set_aside = path.rename(folder.parent / f"{path.parent.name}-{path.name}")
            undo.callback(set_aside.rename, path)
        folder.rename(HERE / folder.name)
        undo.pop_all()


def changelog_section(text: str, version: Version) -> str:
    return re.split("^## ", text.partition(f"## {version}\n")[2], flags=re.MULTILINE)[0].strip()


def add_release(commit: str, next_version: str | None) -> None:
    old = read_version(ROOT)
    new = Version(old.major, old.minor + 1, 0) if next_version is None else Version.parse(next_version)
    if new <= old:
        raise ReleaseError(f"the next version must be higher than {old}, but is {new}")
    name, committed_at = find_new_commit(commit)
    now = datetime.datetime.now(datetime.timezone.utc)
    # A dry run, so that a mistake in these files shows before the slow steps.
    raise_version(ROOT, old, new, now)
    program = obtain_program(name, old)
    released_changes = changelog_section(git("show", f"{name}:CHANGELOG.md"), old)
    has_later_changes = changelog_section((ROOT / "CHANGELOG.md").read_text(), old) != released_changes

    with tempfile.TemporaryDirectory(prefix=".build-add-release-", dir=ROOT) as scratch:
        folder = write_folder(name, program, pathlib.Path(scratch))
        (folder / "release.json").write_text(json.dumps({"version": str(old), "committedAt": committed_at}) + "\n")
        texts = raise_version(ROOT, old, new, now)
        install(folder, texts)

    print(f"{name} is release {old}, and the program is now {new}. Changed:")
    for path in [HERE / name, *texts]:
        print(f"  {path.relative_to(ROOT)}")
    print("The snapshot of the previous release is removed.")
    if has_later_changes:
        print(f"The section {old} of CHANGELOG.md has changed since {name}: move later entries to {new}.")
    print("Next, build the program, run the tests of Tests/Compatibility, and commit.")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/add-release", description=__doc__)
    parser.add_argument("commit", metavar="COMMIT", help="a commit of this branch that has today's version")
    parser.add_argument("next_version", metavar="NEXT_VERSION", nargs="?", help="default: the next minor version")
    options = parser.parse_args()
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    try:
        add_release(options.commit, options.next_version)
    except (ReleaseError, OSError) as error:
        sys.exit(f"add-release: {error}. Nothing has changed.")
    except KeyboardInterrupt:
        sys.exit("add-release: interrupted. Nothing has changed.")


if __name__ == "__main__":
    main()

"""The command `meshnode` of the wheel. It checks the system's libraries, and then becomes the program."""

import os
import re
import shutil
import signal
import subprocess
import sys
from typing import NamedTuple, NoReturn

#: The exit code of the system's loader, and of a shell, for a program that cannot run.
CANNOT_RUN = 127
USAGE_ERROR = 2


class Library(NamedTuple):
    name: str
    oldest: str
    apt: str
    dnf: str
    zypper: str


OPENSSL = Library("OpenSSL", "3.0", "libssl3", "openssl-libs", "libopenssl3")
CURL = Library("libcurl", "7.76", "libcurl4", "libcurl", "libcurl4")
SQLITE = Library("SQLite", "3.34", "libsqlite3-0", "sqlite-libs", "libsqlite3-0")
GLIBC = Library("glibc", "2.34", "libc6", "glibc", "glibc")
LIBRARIES = {
    "libssl.so.3": OPENSSL,
    "libcrypto.so.3": OPENSSL,
    "libcurl.so.4": CURL,
    "libsqlite3.so.0": SQLITE,
    "libc.so.6": GLIBC,
    "libm.so.6": GLIBC,
    "libstdc++.so.6": Library("libstdc++", "11", "libstdc++6", "libstdc++", "libstdc++6"),
    "libgcc_s.so.1": Library("libgcc", "11", "libgcc-s1", "libgcc", "libgcc_s1"),
}
#: The loader cannot tell the age of these, because their symbols have no versions.
VERSION_FUNCTIONS = {CURL: "curl_version", SQLITE: "sqlite3_libversion"}


def fail(code: int, *lines: str) -> NoReturn:
    sys.stderr.writelines(f"meshnode: {line}\n" for line in lines)
    sys.exit(code)


def installation_prefix() -> str:
    """This file is in PREFIX/lib/python3.N/site-packages, or in PREFIX itself after `pip install --target`."""
    folder = os.path.dirname(os.path.abspath(__file__))
    return os.path.normpath(f"{folder}/../../..") if folder.endswith(("/site-packages", "/dist-packages")) else folder


def is_in_cache(prefix: str) -> bool:
    """Whether `uvx` or `pipx run` has made the environment. Both mark their caches (bford.info/cachedir)."""
    return any(os.path.exists(f"{prefix}/{parent}/CACHEDIR.TAG") for parent in ("..", "../.."))


def command_name(prefix: str) -> str:
    """What the user types to run this again. A cached environment is on the PATH of this process only."""
    found = shutil.which("meshnode")
    is_on_path = found is not None and os.path.realpath(found) == os.path.realpath(sys.argv[0])
    return "meshnode" if is_on_path and not is_in_cache(prefix) else os.path.abspath(sys.argv[0])


def original_environment() -> dict[bytes, bytes]:
    """Python may have set LC_CTYPE (PEP 538), which the node's jobs would inherit."""
    try:
        with open("/proc/self/environ", "rb") as file:
            entries = [entry.partition(b"=") for entry in file.read().split(b"\0")]
    except OSError:
        return dict(os.environb)
    return {name: value for name, _, value in entries if name}


def version_numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)[:2]]


def reports_old_version(library: Library, path: str) -> bool:
    if library not in VERSION_FUNCTIONS:
        return False
    try:
        import ctypes

        function = ctypes.CDLL(path)[VERSION_FUNCTIONS[library]]
    except (ImportError, OSError, AttributeError):
        # Some Pythons lack ctypes, or bring libraries that do not fit the system's. The program may run all the same.
        return False
    function.restype = ctypes.c_char_p
    return version_numbers(function().decode()) < version_numbers(library.oldest)


def library_problems(program: str) -> list[str]:
    """Asks the loader, as ldd(1) does. Python itself may find other libraries than the program, as under conda."""
    report = os.fsdecode(subprocess.run(
        [program, "--version"], env={**os.environ, "LD_TRACE_LOADED_OBJECTS": "1"}, stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout)
    problems: dict[Library, str] = {}
    for file, path in re.findall(r"^\t(\S+) => (.+?)(?: \(0x\w+\))?$", report, re.MULTILINE):
        library = LIBRARIES.get(file)
        if library is None:
            continue
        if path == "not found":
            problems[library] = f"{file} is missing"
        elif f"{path}: version `" in report or reports_old_version(library, path):
            problems[library] = f"{path} is too old"
    return [
        f"{problem}: {library.name} {library.oldest} or later is needed, from the package "
        f"{library.apt} (apt), {library.dnf} (dnf) or {library.zypper} (zypper)"
        for library, problem in problems.items()]


def restore_signals() -> None:
    """Python ignores two signals, which the program would inherit, and answers Ctrl-C with a traceback."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)


def main() -> NoReturn:
    restore_signals()
    prefix = installation_prefix()
    program = f"{prefix}/libexec/meshnode/meshnode"
    if not os.path.exists(program):
        fail(CANNOT_RUN, f"{program} is missing: install the wheel again")
    if "--systemd" in sys.argv and is_in_cache(prefix):
        fail(USAGE_ERROR, f"a unit needs a program that stays, and {prefix} is in a cache: "
             "install the wheel with uv tool install or pipx install")
    try:
        problems = library_problems(program)
        if problems:
            fail(CANNOT_RUN, *problems, "without root, name a folder that has the library in LD_LIBRARY_PATH; "
                 "only an old glibc needs a newer system or a container")
        os.execve(program, [command_name(prefix), *sys.argv[1:]], original_environment())
    except FileNotFoundError:
        fail(CANNOT_RUN, f"this system lacks the loader of glibc: glibc {GLIBC.oldest} or later is needed")
    except OSError as error:
        fail(CANNOT_RUN, f"cannot run {program}: {error.strerror}")

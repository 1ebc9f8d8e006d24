"""Reads the profiles that valgrind's callgrind writes (valgrind's manual, "Callgrind Format Specification")."""

import collections
import dataclasses
import pathlib
import re

ALLOCATORS = {"malloc", "calloc", "realloc", "posix_memalign", "aligned_alloc", "memalign"}
UNNAMED = "functions without a name in"
# Listed like a function of its own, apart from the copies that the program asks for.
REALLOC_COPIES = "memcpy within realloc"


@dataclasses.dataclass
class Profile:
    """The work of one thread."""

    instructions: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    """Instructions of each function itself, without those of the functions that it calls."""
    system_calls: collections.Counter[str] = dataclasses.field(default_factory=collections.Counter)
    calls: collections.Counter[tuple[str, str]] = dataclasses.field(default_factory=collections.Counter)
    """Calls by caller and called function."""


class Names:
    """Names are written in full once and by number afterwards: `(12) malloc`, then `(12)`."""

    def __init__(self) -> None:
        self.by_number: dict[str, str] = {}

    def read(self, text: str) -> str:
        number, _, name = text.partition(" ")
        if name:
            self.by_number[number] = name
        return self.by_number[number]


def function_name(name: str, library: str) -> str:
    """A name without the mark of a recursive call (`'2`) and the version of a library's symbol (`@@GLIBC_2.34`).

    Functions of a program without symbols have only addresses, which differ from build to build: they are counted
    together."""
    if name.startswith("0x"):
        return f"{UNNAMED} {pathlib.Path(library).name}"
    return re.sub(r"'\d+$|@@.*$", "", name)


def is_realloc_copy(caller: str, called: str) -> bool:
    return caller in ("realloc", "_int_realloc") and called.lstrip("_").startswith(("memcpy", "memmove"))


def read_profile(path: pathlib.Path, ignored_library: str) -> Profile:
    """Reads the profile of one thread (`--separate-threads=yes`), without what one library does itself."""
    profile = Profile()
    libraries, functions = Names(), Names()
    events: list[str] = []
    library = called_library = function = called = ""
    is_cost_of_call = False
    for line in path.read_text().splitlines():
        if line and line[0] in "0123456789+-*":
            costs = dict(zip(events, map(int, line.split()[1:])))
            if is_cost_of_call:
                is_cost_of_call = False
                if is_realloc_copy(function, called):
                    profile.instructions[called] -= costs.get("Ir", 0)
                    profile.instructions[REALLOC_COPIES] += costs.get("Ir", 0)
                continue
            if pathlib.Path(library).name == ignored_library:
                continue
            profile.instructions[function] += costs.get("Ir", 0)
            profile.system_calls[function] += costs.get("sysCount", 0)
            continue
        key, _, value = line.partition("=")
        match key:
            case "ob":
                library = called_library = libraries.read(value)
            case "fn":
                function, called_library = function_name(functions.read(value), library), library
            case "cob":
                called_library = libraries.read(value)
            case "cfn":
                called = function_name(functions.read(value), called_library)
            case "calls":
                profile.calls[function, called] += int(value.split()[0])
                is_cost_of_call, called_library = True, library
            case _ if line.startswith("events:"):
                events = line.split()[1:]
    return profile

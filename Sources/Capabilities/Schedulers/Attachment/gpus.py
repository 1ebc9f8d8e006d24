"""Reads a job's GPUs from its variables, and sets those of a server. Needs Python 3.9 and its standard library.

Unless gres.conf names a vendor, Slurm sets the variables of all vendors to the same list, and `setup` may then narrow
any of them. So a GPU is the job's only if no list leaves it out.
"""

from __future__ import annotations

import functools
import glob
import os
from collections.abc import Mapping
from dataclasses import dataclass

ROCR = "ROCR_VISIBLE_DEVICES"
CUDA = "CUDA_VISIBLE_DEVICES"
HIP = "HIP_VISIBLE_DEVICES"
LEVEL_ZERO = "ZE_AFFINITY_MASK"
SERVER_VARIABLES = (CUDA, HIP, LEVEL_ZERO)
#: These would filter a server's GPUs a second time.
REMOVED_VARIABLES = (ROCR, "GPU_DEVICE_ORDINAL")
NO_GPU = ("", "-1", "NoDevFiles")


@dataclass
class GPUSettings:
    #: Scales `{gpuShare}`, because a server takes more memory than its option says.
    memory_fraction: float = 0.9
    #: Shell commands that fail for a faulty GPU.
    check: str = ""
    #: How many GPUs the job is declared to have. An endpoint's recipe does not say.
    count: int | None = None


def find_gpus() -> list[str] | None:
    """The job's GPUs, as their runtime names them. None if nothing says which there are."""
    return read_gpus(os.environ, nvidia_devices=len(glob.glob("/dev/nvidia[0-9]*")))


def read_gpus(environment: Mapping[str, str], nvidia_devices: int) -> list[str] | None:
    if not any(variable in environment for variable in (ROCR, *SERVER_VARIABLES)):
        return [str(index) for index in range(nvidia_devices)] or None
    outer = parse(environment.get(ROCR, ""))
    lists = []
    # AMD's runtime prefers its own variable to CUDA's.
    for variable in SERVER_VARIABLES if nvidia_devices else (HIP, CUDA, LEVEL_ZERO):
        # An empty list beside a full one hides the GPUs of another vendor.
        if names := parse(environment.get(variable, "")):
            prefers_positions = not nvidia_devices and variable != LEVEL_ZERO
            lists.append(apply_within(outer, names, prefers_positions) if outer else names)
    return functools.reduce(intersect, lists) if lists else outer


def parse(value: str) -> list[str]:
    names = dict.fromkeys(name.strip() for name in value.split(","))
    return [name for name in names if name not in NO_GPU]


def are_numbers(names: list[str]) -> bool:
    return all(name.isdecimal() for name in names)


def apply_within(outer: list[str], names: list[str], prefers_positions: bool) -> list[str]:
    """AMD's runtime counts positions within ROCR's list, and others ignore that list. In 2,3, both 1 and 3 mean 3."""
    if set(outer) <= set(names) or not are_numbers(names):
        return intersect(outer, names)
    by_position = [outer[int(name)] for name in names if int(name) < len(outer)]
    if prefers_positions and len(by_position) == len(names):
        return by_position
    return [name for name in names if name in outer] or by_position


def intersect(first: list[str], second: list[str]) -> list[str]:
    """The GPUs of both lists, where the tile 0.1 is a part of GPU 0.

    If they have none in common, UUIDs and tiles win over numbers, and otherwise the first list wins.
    """
    if are_numbers(first) and not are_numbers(second):
        return intersect(second, first)
    return [name for name in first if name in second or name.partition(".")[0] in second] or first


def name_gpus(gpus: list[str] | None, positions: list[int]) -> str:
    return ",".join(str(position) if gpus is None else gpus[position] for position in positions)


def restrict_to(names: str) -> None:
    """Shows only these GPUs to the programs that this process starts."""
    for variable in REMOVED_VARIABLES:
        os.environ.pop(variable, None)
    os.environ.update(dict.fromkeys(SERVER_VARIABLES, names))

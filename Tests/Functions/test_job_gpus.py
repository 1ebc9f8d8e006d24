"""Which GPUs a shared job takes for its own."""

import pytest
from gpus import CUDA, HIP, LEVEL_ZERO, ROCR, read_gpus

SLURM = dict.fromkeys((ROCR, CUDA, HIP, LEVEL_ZERO), "2,3")


@pytest.mark.parametrize("nvidia_devices", [0, 4])
@pytest.mark.parametrize("environment, expected", [
    (SLURM, "2 3"),
    *[({**SLURM, variable: "3"}, "3") for variable in SLURM],
    ({**SLURM, HIP: "1"}, "3"),
    ({**SLURM, CUDA: "0,1,2,3"}, "2 3"),
    ({**SLURM, CUDA: "MIG-a,MIG-b,MIG-c"}, "MIG-a MIG-b MIG-c"),
    ({**SLURM, LEVEL_ZERO: "1.1,2.0,2.1,3.0"}, "2.0 2.1 3.0"),
    ({ROCR: "0,1,2,3", CUDA: "2,3"}, "2 3"),
    ({ROCR: "1,2,3", CUDA: "0,1,2,3"}, "1 2 3"),
    ({ROCR: "4,6", HIP: "0,1"}, "4 6"),
    ({ROCR: "4,6", HIP: "5"}, ""),
    ({ROCR: "GPU-a,GPU-b", HIP: "1"}, "GPU-b"),
    ({ROCR: "GPU-a,GPU-b", CUDA: "GPU-b"}, "GPU-b"),
    ({CUDA: "0,1,2", HIP: "1,2,3"}, "1 2"),
    ({CUDA: "", LEVEL_ZERO: "0.0,0.1"}, "0.0 0.1"),
    ({ROCR: "", CUDA: " 1, 0,1,"}, "1 0"),
    ({ROCR: "NoDevFiles", CUDA: "-1", HIP: ""}, "")])
def test_every_list_narrows_the_gpus(environment, expected, nvidia_devices):
    assert read_gpus(environment, nvidia_devices) == expected.split()


@pytest.mark.parametrize("environment, with_nvidia, without", [
    ({ROCR: "1,2,3", CUDA: "1,2"}, ["1", "2"], ["2", "3"]),
    ({CUDA: "0", HIP: "1"}, ["0"], ["1"]),
    ({}, ["0", "1", "2", "3"], None)])
def test_the_hosts_vendor_decides_what_is_ambiguous(environment, with_nvidia, without):
    assert read_gpus(environment, nvidia_devices=4) == with_nvidia
    assert read_gpus(environment, nvidia_devices=0) == without

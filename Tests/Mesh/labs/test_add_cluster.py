"""What `meshnode add` asks of a cluster, and which server it starts there. The scheduler's answers are stand-ins."""

import os
import subprocess

import pytest

from testkit.rigs.node_file import NodeFile
from testkit.stand_ins.model_hub import COMMIT, GB, SMALL, model_files, serving_hub, write_model

SLURM = ["--scheduler", "slurm"]
PBS = ["--scheduler", "pbs"]
FP8 = {"quant_method": "fp8", "weight_block_size": [128, 128]}
REPOSITORIES = {
    "org/small": model_files(),
    "org/medium": model_files(65 * GB, num_hidden_layers=64, num_attention_heads=64),
    "org/giant": model_files(810 * GB, num_hidden_layers=126, num_attention_heads=128),
    "org/ten-heads": model_files(29 * GB, num_attention_heads=40, num_key_value_heads=10),
    "org/experts": model_files(
        239 * GB,
        num_attention_heads=64,
        num_key_value_heads=4,
        num_experts=128,
        moe_intermediate_size=1536,
        quantization_config=FP8,
    ),
    "org/blocks": model_files(34 * GB, intermediate_size=25600 + 128, quantization_config=FP8),
    "org/native": {
        "params.json": {"dim": 5120, "n_layers": 40, "n_heads": 32, "n_kv_heads": 8, "max_seq_len": 8192},
        "consolidated.safetensors": 25 * GB,
    },
    "org/borrowed": model_files(auto_map={"AutoModel": "org/small--modeling.Model"}),
    "org/mixed": model_files(auto_map={"AutoModel": "org/small--modeling.Model", "AutoConfig": "own.Config"}),
    "org/Big-GGUF": {
        "big-Q4_K_M-00001-of-00002.gguf": 30 * GB,
        "big-Q4_K_M-00002-of-00002.gguf": 30 * GB,
        "big-Q8_0.gguf": GB,
        "mmproj-Q8_0.gguf": GB,
        "config.json": SMALL,
    },
}
SINFO = """case "$*" in
*=h100s*) echo 'h100s|gpu:h100:4(S:0-1)|512000|64|ib,512gb' ;;
*=mixed*) echo 'mixed|gpu:l40s:2,shard:8|64000|6|(null)'; echo 'mixed|gpu:h200:8|2000000|96|(null)' ;;
*=features*) echo 'features|gpu:4|256000|32|a100,a100-80gb' ;;
*--partition*) ;;
*) echo 'cpu|(null)|128000|32|(null)'; echo 'usual*|gpu:1g.10gb:7|70000|28|(null)' ;;
esac"""
PBSNODES = """cat <<END
x1
     resources_available.gputype = H100
     resources_available.mem = 536870912kb
     resources_available.ncpus = 64
     resources_available.ngpus = 4

login
     resources_available.ncpus = 8
END"""
PROGRAMS = {
    "sinfo": SINFO,
    "pbsnodes": PBSNODES,
    "scontrol": '[ "$4" = features ] && echo PartitionName=features AllowQos=short,long Default=NO',
    "sacctmgr": '[ "$5" = name=short ] && echo 02:00:00',
}


@pytest.fixture(scope="module")
def hub():
    with serving_hub(REPOSITORIES) as hub:
        yield hub


@pytest.fixture
def node(tmp_path, hub):
    node = NodeFile(tmp_path, hub)
    (tmp_path / "bin").mkdir()
    for name, text in PROGRAMS.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    node.environment["PATH"] = f"{tmp_path}/bin:{os.environ['PATH']}"
    return node


def backend(node, *arguments, **variables):
    node.output = node.run("add", *arguments, "--replace", **variables)
    entry = node["models"][-1]["backend"]
    return {**entry, "options": " ".join(entry["options"]), "command": " ".join(entry["command"])}


@pytest.mark.parametrize(
    ("arguments", "options", "in_command"),
    [
        (
            ["org/medium", *SLURM, "--partition", "h100s"],
            "--partition=h100s --nodes=1 --gpus-per-node=1 --cpus-per-task=4 --mem=48G",
            "{socket} --max-model-len",
        ),
        (
            ["org/medium", *SLURM, "--queue", "mixed"],
            "--partition=mixed --nodes=1 --gpus-per-node=2 --cpus-per-task=6 --mem=64000M",
            "--tensor-parallel-size 2",
        ),
        (
            ["org/medium", *SLURM, "--queue", "mixed", "--gpu-type", "H200", "--mem", "100G"],
            "--partition=mixed --nodes=1 --gpus-per-node=h200:1 --cpus-per-task=4 --mem=100G",
            "--max-model-len 40960",
        ),
        (
            ["org/medium", *SLURM, "--queue", "features", "--gpu-type", "a100", "--qos", "long", "--mem", "none"],
            "--partition=features --qos=long --nodes=1 --gpus-per-node=1 --constraint=a100 --cpus-per-task=4",
            "{socket} --max",
        ),
        (
            ["org/medium", *SLURM, "--job-options", "-p x --gres=gpu:h200:1 --mem-per-gpu 9G"],
            "--nodes=1 --cpus-per-task=4 -p x --gres=gpu:h200:1 --mem-per-gpu 9G",
            "{socket} --max",
        ),
        (
            ["org/small", *SLURM, "--job-options", "-px --gpus-per-node=a100:4 --exclusive"],
            "--nodes=1 --cpus-per-task=16 -px --gpus-per-node=a100:4 --exclusive",
            "--tensor-parallel-size 4",
        ),
        (
            ["org/small", *SLURM],
            "--nodes=1 --gpus-per-node=4 --cpus-per-task=16 --mem=40000M",
            "--tensor-parallel-size 4",
        ),
        (
            ["org/giant", *SLURM, "--queue", "h100s", "--nodes", "3"],
            "--partition=h100s --nodes=3 --ntasks-per-node=1 --gpus-per-node=4 --cpus-per-task=16 --mem=192G",
            "parallel-size 3 --nnodes 3 --node-rank {rank} --master-addr {head} --master-port {headPort} {headless}",
        ),
        (
            ["org/medium", *SLURM, "--gpus", "8", "--job-options", "-p x -N2 --gpus-per-node=4 --mem=0"],
            "--ntasks-per-node=1 --cpus-per-task=16 -p x -N2 --gpus-per-node=4 --mem=0",
            "--tensor-parallel-size 4",
        ),
        (
            ["org/giant", *PBS, "--gpu-type", "h100", "--nodes", "4"],
            "-l select=4:ncpus=16:ngpus=4:mem=192gb:gputype=H100 -l place=scatter",
            "--nnodes 4",
        ),
        (
            ["org/small", *PBS, "--job-options", "-l select=1:ngpus=2"],
            "-l select=1:ngpus=2",
            "--tensor-parallel-size 2",
        ),
    ],
)
def test_the_job_and_its_server_get_the_same_gpus(node, arguments, options, in_command):
    written = backend(node, *arguments)
    assert written["options"] == options
    assert in_command in written["command"]


@pytest.mark.parametrize(
    ("option", "text", "seconds"),
    [
        ("--walltime", "12:00:00", 43200),
        ("--time", "90", 5400),
        ("--time", "90:30", 5430),
        ("--time", "1-2", 93600),
        ("--walltime", "1-00:30", 88200),
        ("--time", "2h", 7200),
    ],
)
def test_times_are_read_as_the_scheduler_would(node, option, text, seconds):
    assert backend(node, "org/small", *SLURM, option, text)["walltimeSeconds"] == seconds


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["org/small", *SLURM, "--gpus", "2", "--job-options", "--gres=gpu:h100:1"], "contradicts the 1 GPU"),
        (["org/small", *SLURM, "--gpu-type", "a100", "--job-options", "--gres=gpu:h100:1"], "contradicts"),
        (["org/small", *SLURM, "--queue", "a", "--partition", "b"], "contradicts"),
        (["org/small", *SLURM, "--qos", "a", "--job-options", "-q b"], "contradicts"),
        (["org/small", *SLURM, "--nodes", "2", "--job-options", "--nodes=3"], "contradicts"),
        (["org/small", *SLURM, "--nodes", "2", "--server-options", "-pp 2"], "contradicts"),
        (["org/small", *SLURM, "--mem", "9G", "--job-options", "--mem=8G"], "contradicts"),
        (["org/small", *SLURM, "--time", "1h", "--walltime", "2h"], "contradicts"),
        (["org/small", *SLURM, "--image", "docker://a", "--environment", "/sw"], "contradicts"),
        (["org/small", *SLURM, "--mem", "64"], "such as 64G"),
        (["org/small", *SLURM, "--walltime", "12:00"], "12:00:00"),
        (["org/small", *SLURM, "--context", "0"], "or auto"),
        (["org/small", *SLURM, "--image", "missing.sif"], '"missing.sif"'),
        (["org/small", *SLURM, "--nodes", "2", "--gpus", "3"], "cannot divide"),
        (["org/small", *SLURM, "--nodes", "2", "--shared-job", "s"], "one host"),
        (["org/small", *PBS, "--qos", "a"], "Slurm's"),
        (["org/small", *SLURM, "--queue", "mixed", "--gpu-type", "h100"], "it has h200, l40s"),
        (["org/small", *SLURM, "--queue", "h100s", "--gpus", "8"], "--nodes 2"),
        (["org/giant", *SLURM, "--queue", "h100s"], "Give --nodes 3"),
        (["org/giant", *SLURM, "--job-options", "--gres=gpu:h100:1"], "too large"),
        (["org/small", *SLURM, "--queue", "features", "--qos", "other"], "only the QOS short, long"),
        (["org/small", *SLURM, "--queue", "features", "--qos", "short"], "allows jobs of 02:00:00"),
        (["org/ten-heads", *SLURM, "--gpus", "4"], "10 heads of keys and values"),
        (["org/blocks", *SLURM, "--gpus", "2"], "quantized layers"),
        (["org/Big-GGUF", *SLURM, "--queue", "h100s", "--nodes", "2"], "one host"),
    ],
)
def test_what_could_not_start_is_refused(node, arguments, words):
    assert words in node.refusal("add", *arguments)


@pytest.mark.parametrize(
    ("arguments", "in_command", "in_output"),
    [
        (["org/experts"], "--enable-expert-parallel", "8 GPUs"),
        (["org/native"], "8192 --tokenizer-mode mistral --config-format mistral --load-format mistral", "1 GPU"),
        (["org/small", "--context", "auto"], "--max-model-len auto", ""),
        (["org/giant", "--gpus", "1"], "--max-model-len 32768", "memory is unknown"),
        (["org/borrowed", "--trust-remote-code"], f"--code-revision {COMMIT}", "pinned at"),
        (["org/mixed", "--trust-remote-code"], "--trust-remote-code --enable", '"org/small", which is not pinned'),
        (
            ["org/Big-GGUF"],
            "llama-server --hf-repo org/Big-GGUF --hf-file big-Q4_K_M-00001-of-00002.gguf --alias big ",
            "2 GPUs",
        ),
        (
            ["org/Big-GGUF:q8_0", "--context", "4096"],
            "big-Q8_0.gguf --alias big --host {socket} --jinja --metrics --ctx-size 4096",
            "1 GPU",
        ),
    ],
)
def test_the_command_is_one_that_its_server_accepts(node, arguments, in_command, in_output):
    assert in_command in backend(node, *arguments, *SLURM, "--queue", "unknown")["command"]
    assert in_output in node.output


@pytest.mark.parametrize(("version", "context"), [("0.13.9", "40960"), ("0.14.0", "auto"), ("1.0.0+cu130", "auto")])
def test_the_context_is_left_to_a_vllm_that_can_fit_it(node, tmp_path, version, context):
    (tmp_path / f"env/lib/python3.12/site-packages/vllm-{version}.dist-info").mkdir(parents=True)
    assert (
        f"--max-model-len {context}" in backend(node, "org/small", *SLURM, "--environment", tmp_path / "env")["command"]
    )
    assert ("contextTokens" in node["models"][0]) == (context != "auto")


@pytest.mark.parametrize("exists_at_add", [True, False])
def test_a_conda_environment_runs_its_scripts(node, tmp_path, exists_at_add):
    def create():
        (conda / "conda-meta").mkdir(parents=True)
        (conda / "etc/conda/activate.d").mkdir(parents=True)
        (conda / "etc/conda/activate.d/cuda.sh").write_text("export CUDA_HOME=$CONDA_PREFIX/cuda")

    conda = tmp_path / "my conda"
    if exists_at_add:
        create()
    setup = backend(node, "org/small", *SLURM, "--environment", conda)["setup"]
    if not exists_at_add:
        create()
    shown = subprocess.check_output(["bash", "-ec", f'{setup}\necho "$CUDA_HOME ${{PATH%%:*}}"'], text=True)
    assert shown == f"{conda}/cuda {conda}/bin\n"


def test_an_image_gets_the_weights_and_the_cache_that_add_names(node, tmp_path):
    image, cache = tmp_path / "vllm.sif", tmp_path / "scratch"
    image.touch()
    cache.mkdir()
    command = backend(node, "org/small", *SLURM, "--image", image, HF_HOME=str(cache))["command"]
    assert command.startswith(
        f"env HF_HOME={cache} HF_HUB_CACHE={cache}/hub apptainer exec --nv --bind {cache} {image} vllm"
    )
    assert f"must be in {cache}/hub" in node.output
    folder = write_model(tmp_path / "weights", {"Tiny-Q8_0.gguf": GB})
    command = backend(node, folder / "Tiny-Q8_0.gguf", *SLURM, "--image", image, "--gpus", "0")["command"]
    assert command.startswith(f"apptainer exec --bind {folder} --env APPEND_PATH=/app {image} llama-server --model")
    assert node["models"][-1]["id"] == "tiny-q8_0"


def test_an_expired_token_is_named(node):
    assert "may have expired" in node.refusal("add", "org/small", *SLURM, HF_TOKEN="hf_expired")

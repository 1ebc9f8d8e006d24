"""What `meshnode add` and `remove` write for a model's name or folder. test_add_jobs.py runs such models."""

import concurrent.futures
import json
import os
import re
import stat

import pytest

from testkit.processes import free_port
from testkit.rigs.node_file import NodeFile
from testkit.stand_ins.model_hub import COMMIT, GB, TOKEN, model_files, serving_hub, write_model

QWEN = "Qwen/Qwen3-8B"
CACHE_REPORT = "--enable-prompt-tokens-details"
SLURM = ["--scheduler", "slurm"]
ENDPOINT = "33333333-3333-4333-8333-333333333333"
#: The dimensions of Llama 3.3 70B.
LARGE = model_files(141 * GB, max_position_embeddings=131072, num_hidden_layers=80, num_attention_heads=64)
REPOSITORIES = {
    QWEN: model_files(),
    "gated/Large": LARGE,
    "org/huge": model_files(1400 * GB),
    "org/custom": model_files(auto_map={"AutoModel": "modeling.Model"}),
    "org/gguf": {"q4.gguf": GB},
    "org/adapter": {"adapter_config.json": {}, "adapter_model.safetensors": GB},
    "org/pointers": model_files(268),
}


@pytest.fixture(scope="module")
def hub():
    with serving_hub(REPOSITORIES) as hub:
        yield hub


@pytest.fixture
def node(tmp_path, hub):
    return NodeFile(tmp_path, hub)


def test_a_name_becomes_an_ordinary_entry_once(node):
    command = ["add", QWEN, *SLURM, "--account", "ai4s", "--queue", "gpu", "--environment", "/sw/vllm"]
    files = {path: path.read_bytes() for path in node.path.parent.glob("*.json5*")}
    assert 'id: "qwen3-8b"' in node.run(*command, "--dry-run")
    assert {path: path.read_bytes() for path in node.path.parent.glob("*.json5*")} == files

    output = node.run(*command)
    setup = node["models"][0]["backend"]["setup"]
    assert "source /sw/vllm/bin/activate" in setup
    assert node["models"] == [{
        "id": "qwen3-8b", "repository": QWEN, "contextTokens": 40960,
        "backend": {
            "kind": "job", "scheduler": "slurm", "setup": setup,
            "options": ["--account=ai4s", "--partition=gpu", "--nodes=1", "--gpus-per-node=1", "--cpus-per-task=4",
                        "--mem=31G"],
            "command": ["vllm", "serve", QWEN, "--served-model-name", "qwen3-8b", "--uds", "{socket}",
                        "--max-model-len", "40960", CACHE_REPORT]}}]
    for words in ("40 GB (assumed)", "an estimate", "--tool-call-parser", f"hf download {QWEN}", "doctor --submit"):
        assert words in output

    written = node.path.read_bytes()
    assert "nothing has changed" in node.run(*command)
    assert node.path.read_bytes() == written
    tools = ["--server-options", "--enable-auto-tool-choice --tool-call-parser=hermes"]
    assert '"qwen3-8b" is taken' in node.refusal(*command, *tools)
    assert "lacks" not in node.run(*command, *tools, "--replace")
    assert [entry["backend"]["command"][-2] for entry in node["models"]] == ["--tool-call-parser=hermes"]


@pytest.mark.parametrize(("files", "options", "gpus", "context"), [
    (model_files(), ["--gpu-memory", "16GB"], 2, 40960),
    (model_files(), ["--gpu-memory", "24", "--gpus", "1"], 1, 23552),
    (model_files(), ["--gpu-memory", "24", "--context", "40960"], 2, 40960),
    (model_files() | {"consolidated.safetensors": 16 * GB, "pytorch_model.bin": 16 * GB}, [], 1, 40960),
    (model_files(32 * GB, torch_dtype="float32", time_step_limit=[0, float("inf")]), [], 1, 40960),
    (model_files(text_config={"max_position_embeddings": 8192}), [], 1, 8192),
    (model_files(model_max_length=65536), [], 1, 65536),
    (model_files(layer_types=["sliding_attention", "full_attention"] * 18), ["--gpu-memory", "24"], 1, 40960),
    (model_files(num_attention_heads=0, head_dim=1e300, num_hidden_layers="\x1b[2J"), [], 1, 40960),
    (LARGE, ["--gpu-memory", "80"], 4, 131072),
    (LARGE, ["--gpu-memory", "80", "--gpus", "2"], 2, 27648),
    (LARGE, ["--gpus", "1"], 1, 93184),
    (LARGE, ["--gpu-memory", "48"], 4, 73728),
    (model_files(layer_types=["unheard_of"] * 36), ["--gpu-memory", "24", "--gpus", "1"], 1, 23552),
    (model_files(hybrid_override_pattern="M-M*" * 9), ["--gpu-memory", "24"], 1, 40960),
])
def test_gpus_and_context_come_from_the_files(node, tmp_path, files, options, gpus, context):
    node.run("add", write_model(tmp_path / "model", files), "--scheduler", "pbs", "--force", "--mem", "none", *options)
    [entry] = node["models"]
    assert entry["backend"]["options"] == ["-l", f"select=1:ncpus={4 * gpus}:ngpus={gpus}"]
    parallel = ["--tensor-parallel-size", str(gpus)] if gpus > 1 else []
    assert entry["backend"]["command"][7:] == [*parallel, "--max-model-len", str(context), CACHE_REPORT]
    assert entry["contextTokens"] == context


def test_an_embedding_model_has_the_context_that_it_was_trained_for(node, tmp_path):
    files = model_files(GB) | {"modules.json": [], "sentence_bert_config.json": {"max_seq_length": 256}}
    assert "/v1/embeddings" in node.run("add", write_model(tmp_path / "embed", files), *SLURM)
    assert [(entry["capabilities"], entry["contextTokens"]) for entry in node["models"]] == [(["embeddings"], 256)]


@pytest.mark.parametrize(("arguments", "words"), [
    (["org/missing", *SLURM], "has no model org/missing"),
    (["gated/Large", *SLURM], "gated/Large is gated"),
    (["org/huge", *SLURM, "--gpu-memory", "80"], "too large"),
    (["org/gguf:Q2_K", *SLURM], "q4.gguf"),
    (["org/adapter", *SLURM], "LoRA adapter"),
    (["org/pointers", *SLURM], "git lfs pull"),
    (["/no/such/folder", *SLURM], "cannot read /no/such/folder"),
    (["qwen3", *SLURM], '"qwen3" is neither a folder nor a name'),
    ([QWEN], "say where the model runs"),
    ([QWEN, *SLURM, "--revision", "v9"], 'no revision "v9"'),
    ([QWEN, *SLURM, "--gpus", "3"], "32 attention heads"),
    ([QWEN, *SLURM, "--gpus", "0.5"], "a share with --shared-job"),
    ([QWEN, *SLURM, "--gpu-memory", "81920MiB"], '"81920MiB"'),
    ([QWEN, *SLURM, "--name", "a{port}"], "no name for a model"),
    ([QWEN, *SLURM, "--server-options", "--max_model_len=9"], "give --context"),
    ([QWEN, *SLURM, "--job-options", "--array=1-4"], "--array=1-4"),
    ([QWEN, *SLURM, "--endpoint", ENDPOINT], "globus setup"),
    ([QWEN, "--scheduler", "local", "--queue", "gpu"], "--queue needs --scheduler slurm or pbs"),
])
def test_bad_input_is_named_and_changes_nothing(node, arguments, words):
    assert words in node.refusal("add", *arguments)


def test_a_token_goes_only_to_the_hub_and_the_job(node, hub):
    output = node.run("add", "gated/Large", *SLURM, HF_TOKEN=TOKEN)
    assert node["models"][0]["start"] == {"commandEnvironment": ["HF_TOKEN"]}
    assert TOKEN not in output + node.path.read_text()
    assert set(hub.tokens_at_other_origin) == {None}


def test_remote_code_runs_only_when_asked_and_only_as_it_is_now(node):
    assert "--trust-remote-code" in node.run("add", "org/custom", *SLURM)
    assert "trust-remote" not in node.path.read_text()
    node.run("add", "org/custom", *SLURM, "--trust-remote-code", "--revision", "v2", "--replace")
    assert node["models"][0]["backend"]["command"][-4:-1] == ["--revision", COMMIT, "--trust-remote-code"]


def test_without_a_network_the_cache_or_the_user_gives_the_size(node, tmp_path):
    node.environment["HF_ENDPOINT"] = f"http://127.0.0.1:{free_port()}"
    assert "cannot reach" in node.refusal("add", QWEN, *SLURM)
    node.run("add", QWEN, *SLURM, "--gpus", 1, "--context", 4096, "--name", "given")
    cached = tmp_path / ".cache/huggingface/hub/models--Qwen--Qwen3-8B"
    write_model(cached / "snapshots" / COMMIT, model_files())
    (cached / "refs").mkdir()
    (cached / "refs/main").write_text(COMMIT)
    node.run("add", QWEN, *SLURM)
    assert [entry["contextTokens"] for entry in node["models"]] == [4096, 40960]


def test_models_join_a_shared_job_and_leave_it(node):
    job = ["--shared-job", "a100", "--gpu-memory", 80]
    assert "a100 is new" in node.refusal("add", QWEN, *job)
    node.run("add", QWEN, *job, *SLURM, "--job-gpus", 4, "--job-options", "--gres=gpu:a100:4", "--walltime", "12h")
    node.run("add", "gated/Large", *job, "--start-for", "*", "--idle", "10m", HF_TOKEN=TOKEN)
    assert node["sharedJobs"] == [{"name": "a100", "gpus": 4, "scheduler": "slurm", "walltimeSeconds": 43200,
                                   "options": ["--nodes=1", "--cpus-per-task=16", "--mem=192G", "--gres=gpu:a100:4"]}]
    assert [entry["backend"]["gpus"] for entry in node["models"]] == [0.5, 4]
    assert node["models"][1]["start"] == {"sites": ["*"], "idleSeconds": 600}
    assert "differs in options" in node.refusal("add", "org/custom", *job, *SLURM, "--queue", "other")
    assert "has models" in node.refusal("remove", "a100")
    for name in ("large", "qwen3-8b", "a100"):
        node.run("remove", name)
    assert node["models"] == node["sharedJobs"] == []


def test_an_endpoint_gets_one_recipe_for_a_shared_job(tmp_path, hub):
    node = NodeFile(tmp_path, hub, globusCompute={"clientId": ENDPOINT, "secretEnvironment": "SECRET"})
    node.run("add", QWEN, *SLURM, "--endpoint", ENDPOINT, "--shared-job", "a100", "--job-gpus", 4)
    second = ["add", "/cluster/second", "--shared-job", "a100", "--gpus", 1, "--context", 4096]
    assert "~/.meshnode/models/a100.json" in node.run(*second)
    assert "nothing has changed" in node.run(*second)
    assert "--replace" in node.refusal(*second, "--server-options", "--enforce-eager")
    recipe = json.loads((tmp_path / "globus/a100.json").read_text())
    assert {name: command[2] for name, command in recipe["commands"].items()} == {
        "qwen3-8b": QWEN, "second": "/cluster/second"}
    assert "--gpus-per-node=4" in recipe["options"]
    assert node["sharedJobs"] == [{"name": "a100", "gpus": 4, "scheduler": "globusCompute", "endpoint": ENDPOINT}]


SERVER = '{ id: "old", backend: { kind: "openai", url: "http://127.0.0.1:9/v1" } }'


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("models", [
    f"[\n    // first, ]\n    {SERVER}, // second é\n  ]",
    f"[/* first, ] */ {SERVER} /* second é */]",
    f"[ // first, ]\n\t{SERVER} // second é\n\t,]",
])
def test_the_file_keeps_its_comments_line_ends_and_permissions(node, tmp_path, models, newline):
    target = tmp_path / "linked.json5"
    text = node.path.read_text().replace("{", f"{{\n  models: {models},", 1)
    target.write_bytes(text.replace("\n", newline).encode("utf-8-sig"))
    target.chmod(0o640)
    owner = os.getuid() or 4711
    os.chown(target, owner, -1)
    node.path.unlink()
    node.path.symlink_to(target)
    node.run("add", QWEN, *SLURM)
    node.run("remove", "old")
    assert [entry["id"] for entry in node["models"]] == ["qwen3-8b"]
    text = target.read_bytes().decode()
    assert "first, ]" in text and "second é" in text and "qwen3-8b" in text
    assert set(re.findall("\r?\n", text)) == {newline}
    assert (stat.S_IMODE(target.stat().st_mode), target.stat().st_uid) == (0o640, owner)


def test_a_read_only_file_stays(node):
    node.path.chmod(0o444)
    assert "read-only" in node.refusal("add", QWEN, *SLURM)
    assert "qwen3-8b" in node.run("add", QWEN, *SLURM, "--dry-run")


def test_commands_at_once_lose_no_entry(node):
    names = [f"m{number}" for number in range(6)]
    with concurrent.futures.ThreadPoolExecutor(2 * len(names)) as pool:
        list(pool.map(lambda name: node.run("add", QWEN, *SLURM, "--name", name), 2 * names))
    assert sorted(entry["id"] for entry in node["models"]) == names


def test_remove_takes_one_service_or_group_and_no_key_of_the_operator(tmp_path, hub):
    key = tmp_path / "own.key"
    key.touch(0o600)
    key.write_text("secret")
    services = [{"discover": "*", "backend": {"kind": "openai", "url": f"http://127.0.0.1:9/{path}/v1",
                                              "keyFile": "own.key"}} for path in "ab"]
    node = NodeFile(tmp_path, hub, models=services, modelGroups={"x": ["m"], "y": ["m"]})
    assert "several services" in node.refusal("remove", "http://127.0.0.1:9")
    assert 'no entry "z"' in node.refusal("remove", "z")
    node.run("remove", "http://127.0.0.1:9/a")
    assert node["models"] == services[1:]
    node.run("remove", "http://127.0.0.1:9")
    node.run("remove", "y")
    assert (node["models"], node["modelGroups"]) == ([], {"x": ["m"]})
    assert key.exists()

"""Tools that talk to vLLM talk to a node. Their tasks are local, since no data set can be downloaded."""

import json
import pathlib

import pytest
from federation import MODEL, Federation

from testkit.real.programs import INSTALLED, UPSTREAM_MODEL, Vllm, run_tool

# The tools would download the tokenizer by the model's name.
TOKENIZER = INSTALLED / "chat-model"
CAPITALS = {"France": "Paris", "Italy": "Rome", "Japan": "Tokyo"}


def write_tasks(folder: pathlib.Path) -> None:
    data = folder / "capitals.jsonl"
    data.write_text("\n".join(json.dumps({"country": country, "city": city}) for country, city in CAPITALS.items()))
    common = {"dataset_path": "json", "dataset_kwargs": {"data_files": {"test": str(data)}}, "test_split": "test",
              "doc_to_text": "The capital of {{country}} is"}
    tasks = [
        {"task": "likelihood", "output_type": "loglikelihood", "doc_to_target": " {{city}}",
         "metric_list": [{"metric": "perplexity"}, {"metric": "acc"}]},
        {"task": "generation", "output_type": "generate_until", "doc_to_target": " {{city}}",
         "generation_kwargs": {"until": [".", ","], "max_gen_toks": 3},
         "metric_list": [{"metric": "exact_match", "aggregation": "mean", "higher_is_better": True}]}]
    for task in tasks:
        (folder / f"{task['task']}.yaml").write_text(json.dumps(common | task))


# One process for both runs, and no index of the built-in tasks: each costs more than the evaluation.
EVALUATE = """
import json, sys
from lm_eval import simple_evaluate
from lm_eval.tasks import TaskManager
manager = TaskManager(include_path=".", include_defaults=False)
runs = [simple_evaluate(model="local-completions", model_args=arguments, tasks=["likelihood", "generation"],
                        task_manager=manager, bootstrap_iters=0) for arguments in sys.argv[1:]]
with open("scores.json", "w") as file:
    json.dump([{"scores": {name: value for task in run["results"].values() for name, value in task.items()
                           if isinstance(value, float)},
                "texts": [sample["resps"] for sample in run["samples"]["generation"]]} for run in runs], file)
"""


def test_lm_eval_gives_equal_scores(mesh: Federation, vllm: Vllm, tmp_path: pathlib.Path):
    write_tasks(tmp_path)
    targets = [f"model={name},base_url={url}/v1/completions,tokenizer={TOKENIZER}"
               for name, url in ((UPSTREAM_MODEL, vllm.url), (MODEL, mesh.node("a").api))]
    run_tool("lm-eval", "python", ["-c", EVALUATE, *targets], tmp_path, OPENAI_API_KEY=mesh.tokens["user"])
    direct, relayed = json.loads((tmp_path / "scores.json").read_text())
    assert direct["scores"]["perplexity,none"] > 1 and len(direct["texts"]) == len(CAPITALS)
    assert relayed == {"scores": pytest.approx(direct["scores"], rel=1e-4), "texts": direct["texts"]}


@pytest.mark.further
def test_guidellm(mesh: Federation, tmp_path: pathlib.Path):
    # guidellm loses its last result if one of its polls times out just as that arrives. So a poll outlasts a request.
    run_tool("guidellm", "guidellm", [
        "run", "--backend", f"kind=openai_http,target={mesh.node('a').api},api_key={mesh.tokens['user']}",
        "--profile", "kind=synchronous", "--constraint", "kind=max_requests,count=3",
        "--data", "kind=synthetic_text,prompt_tokens=16,output_tokens=4",
        "--tokenizer", f"kind=huggingface_auto,model={TOKENIZER}"], tmp_path, GUIDELLM__MP_POLL_INTERVAL="5")
    [benchmark] = json.loads((tmp_path / "benchmarks.json").read_text())["benchmarks"]
    assert not benchmark["requests"]["errored"]
    assert [request["output_tokens"] for request in benchmark["requests"]["successful"]] == [4] * 3


INSPECT = """
import json, sys
from inspect_ai import Task, eval
from inspect_ai.dataset import Sample
task = Task(dataset=[Sample("Hello."), Sample("tide " * 30000)])
[log] = eval(task, model=sys.argv[1], max_tokens=3, display="none", fail_on_error=False)
with open("ends.json", "w") as file:
    json.dump([sample.error.message if sample.error else sample.output.stop_reason for sample in log.samples], file)
"""


@pytest.mark.further
@pytest.mark.parametrize("provider, prefix", [("vllm", "VLLM"), ("openai-api/mesh", "MESH")])
def test_inspect_ai(mesh: Federation, tmp_path: pathlib.Path, provider: str, prefix: str):
    environment = {f"{prefix}_BASE_URL": f"{mesh.node('a').api}/v1", f"{prefix}_API_KEY": mesh.tokens["user"]}
    run_tool("inspect-ai", "python", ["-c", INSPECT, f"{provider}/{MODEL}"], tmp_path, **environment)
    assert json.loads((tmp_path / "ends.json").read_text()) == ["max_tokens", "model_length"]

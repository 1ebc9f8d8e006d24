"""The README and the tutorials of docs/start run as they are written, and print what they show.

Each test provides what its page says that the reader needs, and does what the page asks for outside its blocks.
"""

import contextlib
import json
import pathlib
import re
import shlex
import shutil
import sys
from collections.abc import Iterator

import httpx
import pytest

from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import StandIn, completion
from testkit.manual.pages import PAGES
from testkit.manual.tutorial import CTRL_D, Tutorial, matches, write_program
from testkit.processes import wait_for
from testkit.rigs.job_sites import SERVER
from testkit.rigs.lab import OLLAMA_PORT, PORT, SECONDS, Machine, question
from testkit.stand_ins.globus_emulation import emulation
from testkit.stand_ins.model_hub import model_files, serving_hub
from testkit.standalone import slurm_stand_in

pytestmark = pytest.mark.timeout(300)

MOST_WORDS = 700
ANSWER = "The capital of France is Paris."
PASSPHRASE = "a passphrase of the tests"
API_CLIENT = "11111111-1111-4111-8111-111111111111"
ACCOUNT = "22222222-2222-4222-8222-222222222222"
ENDPOINT = "33333333-3333-4333-8333-333333333333"
USER = {"sub": "55555555-5555-4555-8555-555555555555", "username": "alice@hpc.example"}
#: The emulated cloud runs the endpoint's tasks, so this checks only what the agent gets. Tests/Agent has the real one.
AGENT = f"""set -e
case $1 in
configure) mkdir -p ~/.globus_compute/"$8"; cp "$5" "$7" ~/.globus_compute/"$8" ;;
start)
    test "$GLOBUS_COMPUTE_CLIENT_ID $GLOBUS_COMPUTE_CLIENT_SECRET" = "{ACCOUNT} secret-of-{ACCOUNT}"
    echo '{{"endpoint_id": "{ENDPOINT}"}}' >~/.globus_compute/"$3"/endpoint.json ;;
*) exit 2 ;;
esac"""


def start_server(tutorial: Tutorial, machine: Machine, make: str, model: str) -> None:
    """At the usual port, which is free because the machine has its own network."""
    with machine.host.entered():
        server = StandIn(make, OLLAMA_PORT if make == "ollama" else 8000)
    tutorial.enter_context(contextlib.closing(server))
    server.cards[0]["id"] = model
    choice = {"index": 0, "message": {"role": "assistant", "content": ANSWER}, "finish_reason": "stop"}
    server.script = lambda handler, _: handler.answer(200, completion(model=model, choices=[choice]))


def start_hugging_face(tutorial: Tutorial, machine: Machine) -> None:
    with machine.host.entered():
        machine.environment["HF_ENDPOINT"] = tutorial.enter_context(serving_hub({"Qwen/Qwen3-8B": model_files()})).url


def install_cluster(tutorial: Tutorial, login: Machine, compute: Machine) -> None:
    """Gives the login node Slurm's commands and /sw/vllm."""
    for name in ("sbatch", "squeue", "scancel"):
        command = [*compute.prefix(), sys.executable, slurm_stand_in.__file__, str(compute.home), name]
        write_program(login.home / "bin" / name, f'exec {shlex.join(command)} "$@"')
    environment = compute.home.parent / "vllm"
    write_program(environment / "bin/vllm", f'exec {shlex.join(SERVER)} "$6" --name "$4" --label echo')
    tutorial.typed_instead["/sw/vllm"] = str(environment)
    tutorial.shown_instead |= {str(environment): "/sw/vllm", "echo Name the capital of France.": ANSWER}

    @tutorial.callback
    def cancel_jobs() -> None:
        for job in slurm_stand_in.read_jobs(compute.home):
            slurm_stand_in.cancel(job)


def pasted(invitation: str) -> dict[str, str]:
    return {"": re.search(r"mnj1_\S+", invitation)[0] + "\n" + CTRL_D}


def test_readme(tmp_path):
    with Tutorial("README.md", tmp_path, "gpu1.lab.example", "gpu2.lab.example") as tutorial:
        first, second = tutorial.machines.values()
        start_server(tutorial, first, "ollama", "llama3.2:latest")
        start_server(tutorial, second, "vllm", "qwen3-8b")
        second.start("share")
        invitation = tutorial.follow("federation invite")
        tutorial.follow("federation join", pasted(invitation))
        tutorial.follow()
        # The page says that each machine's users can use both models.
        wait_for("the offer", lambda: "qwen3-8b" in first.run("models"), SECONDS)
        assert site_that_answers(first, "qwen3-8b") == "gpu2"
        assert site_that_answers(second, "llama3.2") == "gpu1"


def site_that_answers(machine: Machine, model: str) -> str:
    key = machine.run("users", "add", "bob", "--key")
    asked = machine.execute("curl", "-si", f"https://{machine.name}:{PORT}/v1/chat/completions",
                            "--cacert", machine.shared / "api-root.pem", "-H", f"Authorization: Bearer {key}",
                            "-d", json.dumps(question(model)))
    assert asked.stdout.startswith("HTTP/1.1 200"), asked.stdout
    return re.search(r"X-Mesh-Site: (\S+)", asked.stdout)[1]


def test_first_request(tmp_path):
    with Tutorial("docs/start/first-request.md", tmp_path, "laptop.example.org", "inference.example.org") as tutorial:
        laptop, facility = tutorial.machines.values()
        start_server(tutorial, facility, "vllm", "llama-8b")
        facility.start("share", "--site", "north", "--listen-api", "0.0.0.0:443")
        wait_for("the model", lambda: "running" in facility.run("models"), SECONDS)
        # A facility's certificate is one that the laptop trusts.
        laptop.environment |= dict.fromkeys(("SSL_CERT_FILE", "CURL_CA_BUNDLE"), str(facility.shared / "api-root.pem"))
        tutorial.typed_instead["YOUR-API-KEY"] = facility.run("users", "add", "alice", "--key")
        tutorial.follow()


def test_workstation(tmp_path):
    with Tutorial("docs/start/workstation.md", tmp_path, "gpu1.lab.example", "laptop.lab.example") as tutorial:
        workstation, laptop = tutorial.machines.values()
        start_server(tutorial, workstation, "ollama", "llama3.2:latest")
        tutorial.typed_instead["BOBS-API-KEY"] = re.search(r"mk_\S+", tutorial.follow("--key"))[0]
        shutil.copy(workstation.shared / "api-root.pem", laptop.home)
        tutorial.follow()


def test_cluster(tmp_path):
    with Tutorial("docs/start/cluster.md", tmp_path, "login1.hpc.example", "gpu01.hpc.example") as tutorial:
        login, compute = tutorial.machines.values()
        install_cluster(tutorial, login, compute)
        start_hugging_face(tutorial, login)
        tutorial.follow("meshnode add", {"[y/N]": "n\n"})
        tutorial.follow()
        wait_for("the job ends", lambda: slurm_stand_in.read_jobs(compute.home)[0]["state"] != "RUNNING", SECONDS)


def test_federation(tmp_path):
    with Tutorial("docs/start/federation.md", tmp_path, "hub.north.example", "gpu1.south.example") as tutorial:
        start_server(tutorial, tutorial.machines["gpu1"], "vllm", "llama-8b")
        prompts = ("root key: ", "repeat the passphrase: ")
        tutorial.follow("federation create", dict.fromkeys(prompts, PASSPHRASE + "\n"))
        (tutorial.machines["hub"].home / "science/root.key").unlink()
        invitation = tutorial.follow("federation invite")
        tutorial.follow("federation join", pasted(invitation))
        tutorial.follow()


@contextlib.contextmanager
def globus_tutorial(folder: pathlib.Path) -> Iterator[Tutorial]:
    """Yields it after its last step."""
    hosts = ("gate.hpc.example", "login1.hpc.example", "gpu01.hpc.example", "hub.north.example")
    with Tutorial("docs/start/globus.md", folder, *hosts) as tutorial:
        gate, login, compute, hub = tutorial.machines.values()
        hub.run("federation", "create", "science", "--site", "north", "--listen-mesh", f"{hub.host.address}:8201",
                MESHNODE_PASSPHRASE=PASSPHRASE)
        hub.start("serve", "--config", "north/node.json5")
        tutorial.typed_instead["$MESHNODE_KEY"] = hub.run("users", "add", "alice", "--key")
        install_cluster(tutorial, login, compute)
        start_hugging_face(tutorial, gate)
        start_globus(tutorial, gate, login)

        tutorial.follow("federation join", pasted(hub.run("federation", "invite", "hpc", "--domain", "hpc.example")))
        tutorial.follow("globus setup")
        for name in ("hpc/globus/user_environment.yaml", "hpc/globus/meshnode-jobs.yaml.j2", "account.secret"):
            shutil.copy(gate.home / name, login.home)
        tutorial.follow("meshnode add")
        shutil.copy(gate.home / "hpc/globus/qwen3-8b.json", login.home)
        # A reader is slower than the node's registration at Globus, and than its gossip.
        wait_for("the function", (gate.home / "hpc/state/globus-functions.json").exists, SECONDS)
        tutorial.follow("globus check")
        wait_for("the offer", lambda: first_offer(hub)["startsFor"] == ["north"], SECONDS)
        tutorial.follow()
        yield tutorial


def test_globus_and_first_facility(tmp_path):
    with globus_tutorial(tmp_path) as tutorial:
        gate = tutorial.machines["gate"]

        def log_in(printed: str) -> str:
            with gate.host.entered():
                page = httpx.get(re.search(r"http\S+/authorize\S+", printed)[0], headers={"Accept": "application/json"})
            assert page.is_success, page.text
            return page.json()["code"] + "\n"

        del tutorial.typed_instead["$MESHNODE_KEY"]
        tutorial.continue_with("docs/start/first-facility.md")
        tutorial.follow("meshnode login", {"paste the code": log_in})
        tutorial.follow()


def first_offer(hub: Machine) -> dict:
    token = (hub.home / "north/operator.token").read_text().strip()
    with hub.host.entered():
        return httpx.get(f"http://127.0.0.1:{PORT}/mesh/catalog", headers=bearer(token)).json()["models"][0]["sites"][0]


def start_globus(tutorial: Tutorial, gate: Machine, login: Machine) -> None:
    """The cloud with the page's two clients, and an endpoint with the variables of deploy/globus/jobs.yaml."""
    clients = [{"id": client, "secret": f"secret-of-{client}"} for client in (API_CLIENT, ACCOUNT)]
    for name, client in zip(("api.secret", "account.secret"), clients, strict=True):
        (gate.home / name).touch(0o600)
        (gate.home / name).write_text(client["secret"])
    write_program(login.home / "bin/globus-compute-endpoint", AGENT)
    variables = {"PATH": login.environment["PATH"], "HOME": str(login.home), "MESHNODE_SCHEDULER": "slurm",
                 "MESHNODE_JOBS": f"{login.home}/.meshnode/models", "MESHNODE_SERVERS": "none"}
    endpoint = {"id": ENDPOINT, "name": "meshnode-jobs", "environment": variables}
    with gate.host.entered():
        cloud = tutorial.enter_context(emulation(gate.home.parent, clients=clients, endpoints=[endpoint], users=[USER]))
    tutorial.typed_instead["globus setup"] = f"globus setup --auth-url {cloud.url}"


def test_every_tutorial_is_short_and_has_a_test():
    tests = pathlib.Path(__file__).read_text()
    for page in PAGES.values():
        if page.name == "README.md" or page.name.startswith("docs/start/"):
            assert len(page.text.split()) <= MOST_WORDS, page.name
            assert re.search(rf'(Tutorial|continue_with)\("{page.name}"', tests), page.name


@pytest.mark.parametrize(("shown", "is_match"), [
    ("a b\nc", True), ("a …\nc", True), ("…\nc", True), ("a b\n…\nc", True),
    ("", False), ("a b", False), ("a …", False), ("a .\nc", False), ("…\nc\n…\na b", False)])
def test_only_an_ellipsis_leaves_output_out(shown, is_match):
    assert matches(shown, "a   b\n\nc\n") == is_match

"""What the pages quote in backticks exists: metrics, routes, fields, messages, files, types and other names.

test_guides.py checks commands, links, and paths from the top of the repository.
"""

import functools
import json
import pathlib
import re

import pytest

from testkit.manual.pages import CODE, PAGES, Page
from testkit.manual.source_text import VALUE, SourceText
from testkit.rigs.harness import ROOT, run

GENERATED = [f"docs/reference/{name}.md" for name in ("api", "commands", "metrics")]
#: These pages also describe the tests, benchmarks and scripts.
DEVELOPER_PAGES = ("CONTRIBUTING.md", "README.md", "Benchmarks/README.md", "docs/serve/install.md",
                   "docs/assess/performance.md", "docs/assess/request-cost.md", "docs/assess/routing-results.md",
                   "docs/assess/throughput.md", "docs/assess/load.md", "docs/assess/paper.md",
                   "docs/assess/failures.md")
#: Other programs' commands, and what test_guides.py checks.
NOT_CHECKED = re.compile(r"(apt|curl|kubectl|make|openssl|perf|pip|prlimit|swift|systemctl|meshnode) "
                         r"|(docs|deploy|scripts|topology|Benchmarks|Sources|Tests)/")
#: Quotations that belong to other programs or to an example, and that the sources therefore lack.
FOREIGN = {
    "Benchmarks/README.md": ["vllm_register_function…py"],
    "CONTRIBUTING.md": ["COMMIT/meshnode-x86_64", "Type+Aspect.swift", "actionlint", "fatalError"],
    "docs/use/clients.md": ["--model_args", "--tokenizer", "ENABLE_FORWARD_USER_INFO_HEADERS=true",
                            "local-completions"],
    "docs/reference/compatibility.md": ["adaptive", "between_tools", "browser_state", "budget_tokens", "citations",
                              "code_execution_…", "experimental", "file_id", "file_search", "mcp",
                              "redacted_thinking", "task_budget", "web_search", "web_search_…"],
    "docs/rules/data.md": ["--disable-log-requests", "--enable-log-requests", "PROMPT_STORAGE_DIR"],
    "docs/reference/errors.md": ["RateLimitError"],
    "docs/operate/roots.md": ["libengine-pkcs11-openssl", "ossl_store(7)"],
    "docs/operate/fips.md": ["fips.so"],
    "docs/use/first.md": ["--base-url https://NODE/resource_server/", "alcf-ai",
                      "alcf-ai agent configure", "alcf-proxy", "inference_base_url", "minerva"],
    "docs/rules/usage.md": ["--enable-prompt-tokens-details"],
    "docs/rules/routing.md": ["--enable-prompt-tokens-details"],
    "docs/rules/openid.md": ["redirectURIs", "requestedAccessTokenVersion: 2", "upn"],
    "docs/serve/globus-tasks.md": ["URL KEY_VARIABLE, URL"],
    "docs/internals/trust.md": ["certificate_revoked"],
    "docs/serve/jobs.md": ["HF_TOKEN", "conda activate", "job_history_enable"],
    "docs/serve/models.md": ["HF_TOKEN", "SLURM_JWT"],
    "docs/serve/servers.md": ["--enable-metrics", "OLLAMA_CONTEXT_LENGTH"],
    "docs/reference/configuration.md": ["Remote-…", "X-Amzn-Oidc-…", "X-Auth-…", "realm_access.roles"],
    "docs/use/requests.md": ["APIConnectionError"],
    "docs/reference/server-fields.md": ["image_embeds", "media_io_kwargs"],
    "docs/operate/hardening.md": ["nftables"],
    "docs/serve/shared-jobs.md": ["OLLAMA_NUM_PARALLEL", "a100.json", "qwen-8b#3"],
    "docs/start/cluster.md": ["ai4s", "hf download Qwen/Qwen3-8B"],
    "docs/start/federation.md": ["north", "science", "south"],
    "docs/start/first-request.md": ["ask.py"],
    "docs/start/globus.md": ["login1", "north"],
}

WORD = re.compile(r"(?<![\w-])(?:--)?[A-Za-z_][\w-]*")
#: What stands for a value: `…`, `*`, and capitals such as the TIME in `before-restore-TIME`.
PLACEHOLDER = r"…|\*|(?<![A-Za-z])[A-Z]+\d*(?![A-Za-z])"


@functools.cache
def repository_paths() -> list[pathlib.Path]:
    folders = ("Sources", "Tests", "Benchmarks", "scripts", "deploy", "topology")
    return [*ROOT.iterdir(), *(path for name in folders for path in (ROOT / name).rglob("*"))]


@functools.cache
def reference(name: str, pattern: str = r"^\| `([^`]+)`") -> list:
    """What a generated page lists; by default the first column of its tables. Other tests keep these pages current."""
    return re.findall(pattern, PAGES[f"docs/reference/{name}.md"].text, re.MULTILINE)


@functools.cache
def field_names() -> list[str]:
    return [field["field"] for field in json.loads(run("check", "--fields", "--json").stdout)]


class Vocabulary:
    def __init__(self, *patterns: str):
        source = SourceText([
            path for pattern in patterns for path in ROOT.glob(pattern)
            if path.is_file() and path.suffix not in (".md", ".txt", ".pyc") and not path.samefile(__file__)])
        self.literals = "\n".join(source.literals)
        self.names = source.names
        self.words = {*WORD.findall(self.literals), *re.findall(r"\w+", self.literals), *self.names,
                      *reference("commands", r"--[\w-]+"), *(path.stem for path in repository_paths())}
        self.lowercase = {word.lower() for word in self.words}

    def has_name(self, name: str) -> bool:
        if name in self.words or re.fullmatch(r"[A-Z]+\d*(-[A-Z]+)*", name):
            return True
        # The case of header fields does not matter.
        if re.fullmatch(r"[A-Z][a-z]*(-[A-Z]\w*)*", name):
            return name.lower() in self.lowercase
        parts = re.split(PLACEHOLDER, name) if re.search("[a-z]{2}", name) else [name]
        is_partial = len(parts) > 1 or name.startswith("_") or name.endswith(("_", "-"))
        return is_partial and all(part.lower() in self.literals.lower() for part in parts)

    def has_message(self, text: str) -> bool:
        # Two or three words may be in the middle of some other message by chance, so they must begin a clause.
        if re.fullmatch(r"[A-Za-z]{2,}( [A-Za-z]{2,}){1,2}", text) and (text.islower() or text.isupper()):
            return bool(re.search(rf"(?:^|[{VALUE}:;,.(]) *{text}\b", self.literals, re.MULTILINE))
        return all(piece.strip(" ,./") in self.literals for piece in re.split(rf"{PLACEHOLDER}|\d+|[:;]", text))

    def has_route(self, method: str | None, path: str) -> bool:
        pattern = re.sub(rf"{PLACEHOLDER}|\{{\w+\}}", ".+", path)
        routes = reference("api", r"`([A-Z]+) (/[^\s`]*)`")
        if methods := {verb for verb, route in routes if re.fullmatch(pattern, route)}:
            return method is None or method in methods
        # Routes of the mesh port, and those that a node calls.
        return bool(re.search(rf"{pattern}(?![\w-])", self.literals))

    def has_field(self, name: str) -> bool:
        """A field or a section, with or without the sections above it and the `[]` of lists."""
        return (any(f".{name}.".replace("[]", "") in f".{field}.".replace("[]", "") for field in field_names())
                or bool(re.search(rf"\b{re.escape(name)}\b", self.literals)))

    def has_metric(self, name: str) -> bool:
        """A final underscore makes it a prefix. The functions for Globus Compute are named like metrics."""
        pattern = f"{name}.*" if name.endswith("_") else f"{name}|{re.sub('_(bucket|sum|count)$', '', name)}"
        return name in self.names or any(re.fullmatch(pattern, metric) for metric in reference("metrics"))


@functools.cache
def vocabulary(for_developers: bool) -> Vocabulary:
    tools = ["Benchmarks/**/*", "scripts/*", "scripts/levels/*",
             "Tests/*/*.py", "Tests/Mesh/*/*.py", "Tests/testkit/*/*.py", "Makefile", "Package.swift"]
    return Vocabulary("Sources/**/*", "deploy/**/*", "topology/*", *(tools if for_developers else []))


def fault_of(text: str, known: Vocabulary) -> str | None:
    if NOT_CHECKED.match(text) or f"meshnode {text}" in reference("commands", r"meshnode \w+ [\w-]+"):
        return None
    if route := re.fullmatch(r"(?:([A-Z]+) )?(/(?:v1|mesh|meshnode)/[\w/{}*…-]*)(.*)", text):
        return fault_of(route[3], known) if known.has_route(route[1], route[2]) else "no such route"
    if re.fullmatch(r"[\w+/]+\.(swift|py|c|js)|[A-Z]\w*[a-z]\w*(/[A-Z]\w*[a-z]\w*)+", text):
        return None if any(str(path).endswith(f"/{text}") for path in repository_paths()) else "no such file"
    if (field := re.fullmatch(r"((\w+)(?:\[\]|\.\w+)*\.\w+)(: .*)?", text)) and not known.has_field(field[1]):
        if field[2] in {re.split(r"\W", name)[0] for name in field_names()}:
            return "no such field"
    is_prose = re.fullmatch(r"[\w' ,;:/…-]+", text) and "--" not in text
    if is_prose and re.search(r"(?<![\w-])[a-z]+ [a-z]+\b|^[A-Z]{3,} [A-Z ]+$", text):
        return None if known.has_message(text) else "no such message"
    words = WORD.findall(re.sub(r"\bmeshnode_[a-z]\w+", " ", text))
    # Among other text, plain words are example values.
    names = words if WORD.fullmatch(text) else [word for word in words if re.search(r"^--|_|[A-Z]", word)]
    unknown = [name for name in names if not known.has_name(name)]
    return f"no such name: {', '.join(unknown)}" if unknown else None


def faults_of(page: Page, text: str | None = None) -> list[tuple[str, str, str]]:
    """The place, the quotation, and what is wrong with it. `text` replaces the page's own."""
    known = vocabulary(page.name in DEVELOPER_PAGES)
    quoted = [(found.start(), " ".join(found[1].split())) for found in CODE.finditer(text or page.prose)]
    faults = [(page.place(offset), words, fault) for offset, words in quoted if (fault := fault_of(words, known))]
    # Also in examples, such as queries and alerts.
    metrics = [(found.start(), found[0]) for found in re.finditer(r"\bmeshnode_[a-z]\w+", text or page.text)]
    return faults + [(page.place(at), name, "no such metric") for at, name in metrics if not known.has_metric(name)]


@pytest.mark.parametrize("name", [name for name in PAGES if name not in GENERATED])
def test_what_a_page_quotes_exists(name: str):
    """If a name is another program's, add it to FOREIGN."""
    faults = [f"{place}: `{text}`: {fault}" for place, text, fault in faults_of(PAGES[name])
              if text not in FOREIGN.get(name, [])]
    assert not faults, "\n".join(faults)


def test_every_exception_is_still_quoted():
    assert not [(name, text) for name in FOREIGN for text in FOREIGN[name] if f"`{text}`" not in PAGES[name].text]


@pytest.mark.parametrize(("wrong", "right"), [
    ("meshnode_carrier_splices", "meshnode_carrier_splices_open"),
    ("beside it", "as a hedge"),
    ("the federation's operator says", "statement from the federation's operator: …"),
    ("RENEW NOW", "RENEW SOON"),
    ("model_not_known", "model_not_found"),
    ("X-Mesh-Place: alpha", "X-Mesh-Site: alpha"),
    ("tracing.keptDays", "receipts.keptDays"),
    ("MESHNODE_PASSWORD", "MESHNODE_PASSPHRASE"),
    ("--tokens-per-week N", "--tokens-per-day N"),
    ("GET /mesh/receipt/ID", "GET /mesh/receipts/ID"),
    ("PUT /mesh/blocks", "POST /mesh/blocks"),
    ("Routing/Router.swift", "Routing/Router/Router.swift"),
    ("FairLine", "FairQueue"),
])
def test_a_wrong_name_is_noticed(wrong: str, right: str):
    page = PAGES["docs/operate/operators.md"]
    assert [text for _, text, _ in faults_of(page, f"`{wrong}`, `{right}`")] == [wrong]


def test_comments_do_not_count(tmp_path: pathlib.Path):
    (tmp_path / "a.swift").write_text('// "comment"\nsay("at http://x \\(name("inner")) end") /* old */\n')
    source = SourceText([tmp_path / "a.swift"])
    assert (source.literals, source.names) == ({f"at http://x {VALUE} end", "inner"}, {"say", "name"})

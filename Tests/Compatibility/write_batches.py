"""The part of `write_state.py` that stores batches, tables and background responses, for `test_stored_batches.py`.

Each piece of work has a project of its own name, so the accounts show which model has answered it.
"""

import json

from heritage import SECONDS, Node, backend, question

from testkit.inference.stub import CHAT_MODEL
from testkit.processes import wait_for

#: The server that `write_state.py` runs never answers the first of these prompts, and refuses the second.
HELD, REFUSED = "Hold this.", "Refuse this."
PROJECTS = ("labelled-batch", "tied-batch", "key-batch", "labelled-table", "unfinished-table", "labelled-response",
            "tied-response")
#: A model group with defaults, and its only member.
GROUP, GROUP_MEMBER = "careful", "tuned"
GROUP_DEFAULTS = {"temperature": 0.25, "chat_template_kwargs": {"enable_thinking": False}}
SETTINGS = {
    "data": {"classes": {"phi": {"paths": ["onSite"]}}},
    # Only a label or a key's limit keeps a request from the first member.
    "modelGroups": {"either": ["slow", "clinic"], GROUP: {"members": [GROUP_MEMBER], "defaults": GROUP_DEFAULTS}},
}
LABELLED = {"Mesh-Data-Class": "phi"}
#: A model of both sites. A node that joins later offers it too, because its server lists this name.
TWIN = CHAT_MODEL
# The node has `TWIN` itself, so only this keeps a request from running at home.
TIED = {"Mesh-Site": "site-b"}


def twin(server: str) -> dict:
    return {"id": TWIN, "backend": backend(server)}


def models(server: str) -> list[dict]:
    return [{"id": "clinic", "backend": backend(server), "dataClasses": ["phi"]}, twin(server),
            {"id": GROUP_MEMBER, "backend": backend(server)}]


def create(node: Node, user: str, content: str, headers: dict[str, str], table_name: str = "table.csv",
           **fields: object) -> str:
    name, purpose = (table_name, "user_data") if "table" in fields else ("input.jsonl", "batch")
    file = node.ask(user, "/v1/files", files={"file": (name, content)}, data={"purpose": purpose})
    return node.ask(user, "/v1/batches", headers=headers, json={
        "input_file_id": file["id"], "endpoint": "/v1/chat/completions", "completion_window": "24h", **fields})["id"]


def await_counts(node: Node, user: str, batch: str, **counts: int) -> None:
    wait_for(f"the batch has the counts {counts}",
             lambda: counts.items() <= node.ask(user, f"/v1/batches/{batch}")["request_counts"].items(), SECONDS)


def write_unfinished_batch(node: Node, user: str, model: str, headers: dict[str, str]) -> str:
    """One of its two lines has its answer."""
    lines = "".join(
        json.dumps({"custom_id": text, "method": "POST", "url": "/v1/chat/completions", "body": question(model, text)})
        + "\n" for text in ("Hello.", HELD))
    batch = create(node, user, lines, headers)
    await_counts(node, user, batch, completed=1)
    return batch


def write_table(node: Node, project: str, last_cell: str) -> str:
    """Two of its three rows have their answers."""
    table = {"model": "either", "prompt": f"{project}: {{text}}"}
    batch = create(node, "carol", f"id;text\n007;Hello.\n008;Grüße.\n009;{last_cell}\n",
                   LABELLED | {"OpenAI-Project": project}, table=table)
    await_counts(node, "carol", batch, completed=2)
    return batch


def references(last_abstract: str) -> str:
    """Two records in RIS."""
    return ("TY  - JOUR\nTI  - Bees\nAU  - Doe, J\nAU  - Müller, R\nPY  - 2020\nAB  - On bees,\nand hives.\n"
            f"DO  - 10.1/b\nER  - \n\nTY  - JOUR\nTI  - Ants\nAB  - {last_abstract}\nER  - \n")


def write_references(node: Node) -> dict:
    """Two tables from RIS files, which ask `GROUP`. One still waits for its last row. Returns its part of made.json."""
    table = {"model": GROUP, "prompt": "Screen {title}: {abstract}"}
    finished, unfinished = (create(node, "carol", references(abstract), {}, "search.ris", table=table)
                            for abstract in ("On ants.", HELD))
    await_counts(node, "carol", unfinished, completed=1)
    path = f"/v1/batches/{finished}"
    wait_for("the table is completed", lambda: node.ask("carol", path)["status"] == "completed", SECONDS)
    result = node.call("carol", "GET", f"{path}/table").raise_for_status()
    return {"references": {"unfinished": unfinished, "batch": node.ask("carol", path),
                           "summary": node.ask("carol", f"{path}/summary"), "result": result.content.decode()}}


def write_response(node: Node, model: str, text: str, status: str, headers: dict[str, str]) -> str:
    body = {"model": model, "input": text, "background": True, "metadata": {"what": "heritage"}}
    response = node.ask("carol", "/v1/responses", headers=headers, json=body)["id"]
    wait_for(f"the response is {status}",
             lambda: node.ask("carol", f"/v1/responses/{response}")["status"] == status, SECONDS)
    return response


def write_work(node: Node) -> dict:
    """Returns its part of made.json."""
    def of(project: str) -> dict[str, str]:
        return {"OpenAI-Project": project}

    key = node.ask("carol", "/v1/keys", json={"name": "limited", "models": ["clinic"]})["key"]
    work = {
        "labelled-table": write_table(node, "labelled-table", REFUSED),
        "unfinished-table": write_table(node, "unfinished-table", HELD),
        "labelled-batch": write_unfinished_batch(node, "carol", "either", LABELLED | of("labelled-batch")),
        "tied-batch": write_unfinished_batch(node, "carol", TWIN, TIED | of("tied-batch")),
        "key-batch": write_unfinished_batch(node, key, "either", of("key-batch")),
        "finished-response": write_response(node, "slow", "My name is Grace.", "completed", {}),
        "labelled-response": write_response(node, "either", HELD, "in_progress", LABELLED | of("labelled-response")),
        "tied-response": write_response(node, TWIN, HELD, "in_progress", TIED | of("tied-response")),
    }
    await_counts(node, "carol", work["labelled-table"], failed=1)
    return {"work": work}


def ask_again(node: Node, batch: str, **table: object) -> str:
    return node.ask("carol", "/v1/batches", json={
        "input_file_id": batch, "endpoint": "/v1/chat/completions", "completion_window": "24h",
        "table": {"model": "slow", **table}})["id"]


def write_questions(node: Node) -> dict:
    """A table of two files, and two further questions, each about one row. Returns its part of made.json."""
    def await_end(batch: str) -> dict:
        wait_for("the table is completed",
                 lambda: node.ask("carol", f"/v1/batches/{batch}")["status"] == "completed", SECONDS)
        return node.ask("carol", f"/v1/batches/{batch}")

    more = node.ask("carol", "/v1/files", files={"file": ("more.csv", f"note,id\n{HELD},2\n")},
                    data={"purpose": "user_data"})
    first = create(node, "carol", "id,note\n1,Grüße.\n", {},
                   table={"model": "slow", "prompt": "Row {id}", "more_file_ids": [more["id"]]})
    await_end(first)
    second = ask_again(node, first, prompt="Is {answer} right?", where={"column": "id", "values": ["1"]})
    batch = await_end(second)
    unfinished = ask_again(node, second, prompt="After {answer_1}: {note}", where={"column": "id", "values": ["2"]})
    wait_for("the last question runs",
             lambda: node.ask("carol", f"/v1/batches/{unfinished}")["status"] == "in_progress", SECONDS)
    result = node.call("carol", "GET", f"/v1/batches/{second}/table").raise_for_status()
    return {"questions": {"unfinished": unfinished, "batch": batch, "result": result.content.decode(),
                          "summary": node.ask("carol", f"/v1/batches/{second}/summary")}}

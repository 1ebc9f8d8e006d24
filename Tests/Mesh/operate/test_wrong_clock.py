"""A clock that leaps forward hides data, and deletes it only once the new time has lasted."""

import json
import pathlib

import pytest

from testkit.clients.tables import await_end, create, repeating_node
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import DAY, Clock

CONFIRMATION_SECONDS = 6 * 3600


@pytest.mark.parametrize("has_clock_file", [True, False], ids=["this release", "an earlier release"])
def test_data_returns_with_the_right_time_until_the_wrong_one_has_lasted(
    tmp_path: pathlib.Path, has_clock_file: bool
) -> None:
    clock = Clock(tmp_path)
    with repeating_node(tmp_path, environment=clock.environment, responses={"store": True}) as node:
        user, operator = TOKENS["user"], TOKENS["operator"]
        key = node.run("users", "add", "alice", "--key")
        batch = await_end(node.client, create(node.client, "a\nx\n", prompt="{a}"))
        response = node.call(user, "/v1/responses", json={"model": "m", "input": "Hello.", "store": True}).json()
        (clock_file,) = tmp_path.rglob("clock.json")

        def visible() -> list[bool]:
            return [
                node.call(key, "/v1/models").is_success,
                node.call(user, f"/v1/files/{batch['output_file_id']}/content").is_success,
                node.call(user, f"/v1/responses/{response['id']}").is_success,
            ]

        def stop() -> None:
            node.process.terminate()
            node.process.wait(SECONDS)

        assert all(visible())
        stop()
        if not has_clock_file:
            clock_file.unlink()
        clock.set(3000 * DAY)
        node.start()
        assert not any(visible())
        node.restart()
        clock.set(0)
        wait_for("all is back", lambda: all(visible()), SECONDS)
        assert "user" in node.call(operator, "/mesh/usage?by=user").text

        clock.set(3000 * DAY)
        stop()
        state = json.loads(clock_file.read_text())
        state["leaps"][-1]["lastedSeconds"] = CONFIRMATION_SECONDS
        clock_file.write_text(json.dumps(state))
        node.start()
        wait_for("the batch is deleted", lambda: not list(tmp_path.rglob(f"*{batch['id']}*")), SECONDS)
        clock.set(0)
        assert not any(visible())

"""A wrong clock refills no quota. `QuotaClockTests` has more leaps, and the minutes."""

import time

from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import Clock

DAY = 86_400
LIMIT = 100
#: Each has a model of its name.
QUOTAS = [{"name": name, "models": [name], "each": "user", limit: LIMIT, "shared": is_shared}
          for limit in ("tokensPerDay", "tokensPerMonth") for is_shared in (False, True)
          for name in [f"{limit}-{is_shared}".lower()]]


def test_spent_quotas_outlast_leaps_of_the_clock_and_restarts(tmp_path):
    # The node must be able to start two days earlier, when its certificate is valid already.
    noon = (DAY // 2 - int(time.time())) % DAY + 2 * DAY
    clock = Clock(tmp_path, noon)
    with lone_node(tmp_path, environment=clock.environment, quotas=QUOTAS) as node:
        node.configure(models=[entry(node.server, quota["name"]) for quota in QUOTAS])

        def statuses():
            return {node.chat(TOKENS["user"], quota["name"], max_tokens=5).status_code for quota in QUOTAS}

        wait_for("all is spent", lambda: statuses() == {429}, SECONDS)
        for days, restarts in [(1, False), (-40, False), (40, False), (40, True), (-2, True)]:
            for seconds in (noon + days * DAY, noon):
                clock.set(seconds)
                if restarts:
                    node.restart()
                found = statuses()
                assert found == {429} or seconds > noon, (days, restarts)
        clock.set(noon + 80 * DAY)
        wait_for("a new month has new quotas", lambda: statuses() == {200}, SECONDS)

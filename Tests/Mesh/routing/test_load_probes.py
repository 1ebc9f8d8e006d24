"""A node asks other sites for their load where slots are scarce."""

import re

from testkit.processes import wait_for


def test_full_sites_are_probed(start_mesh):
    mesh = start_mesh("scarce.json5")
    alpha = mesh.node("alpha")

    def probes() -> int:
        return int(re.search(r"^meshnode_load_probes_total (\d+)", mesh.get("/metrics").text, re.MULTILINE)[1])

    def hold(site: str):
        return mesh.client(alpha).chat.completions.create(
            model=f"scarce@{site}", messages=[{"role": "user", "content": "Hello."}], max_tokens=64, stream=True)

    with hold("beta"), hold("gamma"):
        assert probes() == 0, "a request for one site has no other to ask"
        wait_for("a probe is answered", lambda: mesh.chat(alpha, "scarce", {"Mesh-Deadline": "0.5"}) and probes(), 30)

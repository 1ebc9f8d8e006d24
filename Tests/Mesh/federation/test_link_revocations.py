"""A federation's revocations hold at the federations that it is linked with."""

import base64
import datetime
import json
import pathlib

from cryptography.hazmat.primitives import serialization

from federation.test_trust import is_accepted
from testkit.certificates import Authority, Identity
from testkit.processes import wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, Node, model
from testkit.rigs.linked_sites import LinkedSites
from testkit.stand_ins.hostile import send

PATH = "/meshnode/v1/revocations"


def url(node: Node) -> str:
    return f"https://{node.settings['listen']['mesh']}"


def submit(node: Node, statement: str) -> None:
    node.client.post("/mesh/federation/statements", headers=OPERATOR, content=statement).raise_for_status()


def exchange(node: Node, sender: Identity, tokens: list[str]):
    body = json.dumps({"have": {"serials": {}}, "tokens": tokens}).encode()
    return send(sender, url(node), PATH, body, {"Content-Type": "application/json"})


def test_revocations_cross_a_link_in_both_directions(tmp_path: pathlib.Path):
    with LinkedSites(tmp_path) as sites:
        # Only the north connects.
        south, north = sites.lend([model(scheduler="none")])
        northern, southern = sites.north.authority, sites.south.authority
        lost, neighbour = northern.issue("other", "lost"), northern.issue("other", "kept")
        namesake, of_lost_site = southern.issue("other", "lost"), southern.issue("gone", "n1")
        assert is_accepted(url(south), lost) and is_accepted(url(north), of_lost_site)

        # Only the north's operator revokes the north's nodes, and nobody's roots change over a link.
        stranger = Authority("north", tmp_path / "stranger")
        root = base64.b64encode(stranger.certificate.public_bytes(serialization.Encoding.DER)).decode()
        refused = [stranger.revocation("other"), southern.revocation("other"), "no token",
                   northern.statement("bundle", roots=[root], siteRoots={})]
        answer = exchange(south, neighbour, refused)
        assert (answer.status, json.loads(answer.body)) == (200, {"have": {"serials": {}}, "tokens": []})
        assert exchange(south, neighbour, ["x"] * 33).status == exchange(south, namesake, []).status == 400

        submit(north, northern.revocation("other", "lost"))
        submit(south, southern.revocation("gone"))
        wait_for("the south refuses the node", lambda: not is_accepted(url(south), lost), SECONDS)
        wait_for("the north refuses the site", lambda: not is_accepted(url(north), of_lost_site), SECONDS)
        assert is_accepted(url(south), neighbour) and is_accepted(url(south), namesake)

        returned = southern.issue("gone", "n1", begins_in=datetime.timedelta(0))
        assert not is_accepted(url(north), returned)
        submit(south, southern.admission("gone"))
        wait_for("the site is admitted again", lambda: is_accepted(url(north), returned), SECONDS)
        assert not is_accepted(url(north), of_lost_site)

        north.kill()
        south.restart()
        wait_for("the link's roots are read", lambda: is_accepted(url(south), neighbour), SECONDS)
        assert not is_accepted(url(south), lost)

"""Users of OpenID providers and retired models, between a node of the last release and this program."""

import contextlib
import pathlib

from federations import federation, know_each_other, start_together

from testkit.clients.chat import chat
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.rigs.harness import PROGRAM
from testkit.stand_ins.issuer_stub import IssuerStub


def test_the_release_accepts_such_users_and_follows_a_successor(released: pathlib.Path, tmp_path: pathlib.Path):
    with contextlib.closing(Stub()) as stub, IssuerStub("north.example") as issuer:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        sites = {
            "old": {"authentication": {"issuers": [issuer.configuration("north")]}},
            "new": {"models": [{"id": "named", "backend": backend, "access": {"users": [f"{issuer.url}#1"]}},
                               {"id": "ended", "backend": backend, "retires": "2020-01-01", "successor": "named"}]}}
        with federation(tmp_path, sites) as (old, new):
            start_together({old: released, new: PROGRAM})
            know_each_other([old, new], {"new": "named"})
            for model, subject, status in [("named", "1", 200), ("named", "2", 403), ("ended", "1", 200)]:
                answer = chat(str(old.client.base_url), issuer.token(sub=subject), model)
                assert answer.status_code == status, answer.text


def test_the_release_admits_no_more_than_before(released: pathlib.Path, tmp_path: pathlib.Path):
    with contextlib.closing(Stub()) as stub, IssuerStub("anl.example") as issuer:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        sites = {
            "old": {"access": {"vouching": {"new": ["anl.example"]}},
                    "models": [{"id": "open", "backend": backend},
                               {"id": "anl", "backend": backend, "access": {"domains": ["anl.example"]}}]},
            "new": {"authentication": {"issuers": [issuer.configuration("social", domains=["*"])]},
                    "access": {"vouching": {"old": ["*", issuer.url]}, "providers": {"*": []}},
                    "models": [{"id": "new", "backend": backend}]}}
        with federation(tmp_path, sites) as (old, new):
            start_together({old: released, new: PROGRAM})
            know_each_other([old, new], {"old": "open", "new": "new"})

            def status(model: str, address: str) -> int:
                return chat(str(new.client.base_url), issuer.token(sub=address, email=address), model).status_code

            assert [status("open", "bob@anl.example"), status("anl", "bob@anl.example")] == [200, 403]
            assert status("open", "bob@elsewhere.example") == 403 and old.chat("new").is_success
            block = {"kind": "user", "subject": "bob@anl.example", "reason": "a test"}
            old.post("/mesh/blocks", "operator", json=block).raise_for_status()
            assert status("open", "bob@anl.example") == 403

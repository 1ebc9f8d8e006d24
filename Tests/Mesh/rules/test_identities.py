"""Who can pass as whom. Users log in at `lab` and at `guest`; `open` has no terms for them, and `strict` has."""

import contextlib
import json
import types

import httpx
import pytest

from rules.test_issuers import write_secret
from testkit.clients.user import User
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, run
from testkit.rigs.place import Place
from testkit.stand_ins.issuer_stub import IssuerStub

SIMULATED = {"kind": "simulated", "timeToFirstTokenSeconds": 0.01, "tokensPerSecond": 1000}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("identities")
    with contextlib.ExitStack() as stack:
        own, shared, social = (stack.enter_context(IssuerStub(domain)) for domain in ("lab.example", "", ""))
        rules = {
            "anyone": None, "alice": {"users": ["alice@lab.example"]}, "bob": {"users": ["bob@anl.example"]},
            "anl": {"domains": ["anl.example"]}, "subject": {"users": [f"{own.url}#alice"]},
            "shared-subject": {"users": [f"{shared.url}#1"]}, "with-domain": {"users": [f"uni.example:{shared.url}#1"]}}
        models = [{"id": name, "backend": SIMULATED, **({"access": rule} if rule else {})}
                  for name, rule in rules.items()]
        of_lab = [own.configuration("own", usernameClaim="login"),
                  shared.configuration("shared", domains=["uni.example"]),
                  social.configuration("social", domains=["*"])]
        # This site's provider lets anybody have any name, and it could as well write any subject.
        of_guest = [own.configuration("own", domains=["guest.example"]),
                    shared.configuration("shared", domains=["college.example", "anl.example"])]
        terms = {"vouching": {"lab": ["*", own.url, shared.url], "guest": ["*", shared.url]},
                 "providers": {"anl.example": []}}
        (folder / "sites.json5").write_text(json.dumps({"federation": "tests", "sites": [
            {"site": "lab", "vouches": ["lab.example", "uni.example", "anl.example"],
             "authentication": {"issuers": of_lab}},
            {"site": "guest", "vouches": ["guest.example", "college.example", "anl.example"],
             "authentication": {"issuers": of_guest}},
            {"site": "open", "models": models},
            {"site": "strict", "models": models, "access": terms}]}))
        mesh = stack.enter_context(Mesh(folder / "sites.json5", folder))

        def status(token, model, entry="lab", server="open"):
            return mesh.chat(entry, model, {"Mesh-Site": server}, token=token).status_code

        def account(subject, name=None):
            return own.token(sub=subject, login=name or subject)

        assert status(account("alice"), "alice") == 200
        yield types.SimpleNamespace(mesh=mesh, own=own, shared=shared, social=social, status=status, account=account)


@pytest.mark.parametrize("name", ["alice@lab.example", "Alice", "alice"])
def test_a_second_account_does_not_get_a_name(world, name):
    second = world.account(f"second {name}", name)
    assert [world.status(second, model) for model in ("alice", "anyone")] == [403, 200]


def test_letter_case_makes_no_second_person(world):
    assert world.status(world.account("alice", "ALICE@Lab.example"), "alice") == 200
    headers = {"Authorization": f"Bearer {world.account('alice', 'ALICE')}"}
    assert "ALICE" not in httpx.get(f"{world.mesh.node('lab').api}/v1/whoami", headers=headers).text
    assert world.status(world.shared.token(sub="bob", email="Bob@anl.example"), "bob", "guest") == 200


def test_an_address_at_a_provider_for_all_gives_no_institution(world):
    token = world.social.token(sub="9@social.example", email="bob@anl.example")
    assert [world.status(token, model) for model in ("bob", "anl", "anyone")] == [403, 403, 200]
    assert world.status(world.social.token(sub="10", email="bob@elsewhere.example"), "anyone") == 403
    assert world.status(world.social.token(sub="11", eppn="eve@anl.example"), "anl") == 200
    for site, scope in (("lab", "entered"), ("open", "served")):
        def institutions(site=site, scope=scope):
            rows = world.mesh.get(f"/mesh/usage?by=user,institution&scope={scope}", node=world.mesh.node(site)).json()
            return [row["institution"] for row in rows["rows"] if "9@social.example" in row["user"]]

        assert not any(wait_for("it is in the books", institutions, 30))


def test_a_serving_site_says_which_providers_speak_for_a_domain(world):
    token = world.shared.token(sub="mallory", email="mallory@anl.example")
    assert [world.status(token, "anl", "guest", server) for server in ("open", "strict")] == [200, 403]
    assert world.status(token, "anyone", "guest", "strict") == 200


def test_a_subject_counts_only_from_a_site_that_is_accepted_for_its_issuer(world):
    statuses = [world.status(world.account("alice"), "subject", server=server) for server in ("strict", "open")]
    assert statuses == [200, 403]
    forged = world.own.token(sub="alice", email="x@guest.example")
    assert world.status(forged, "subject", "guest", "strict") == 403


@pytest.mark.parametrize("server", ["open", "strict"])
def test_a_subject_of_a_shared_issuer_counts_with_its_domain(world, server):
    real, forged = (world.shared.token(sub="1", email=f"ada@{domain}.example") for domain in ("uni", "college"))
    assert [world.status(real, model, server=server) for model in ("with-domain", "shared-subject")] == [200, 403]
    assert [world.status(forged, model, "guest", server) for model in ("with-domain", "shared-subject")] == [403, 403]


@pytest.mark.parametrize("site", ["lab", "open"])
def test_a_block_stays_with_the_person(world, site):
    assert world.status(world.account(site, f"before-{site}"), "anyone") == 200
    block = {"kind": "user", "subject": f"before-{site}@lab.example", "reason": "a test"}
    assert world.mesh.post(world.mesh.node(site), "/mesh/blocks", "operator", json=block).is_success
    assert world.status(world.account(site, f"after-{site}"), "anyone") == 403


def test_an_operator_sees_which_providers_count(world):
    result = run("issuers", "--node", world.mesh.node("strict").api, token=world.mesh.tokens["viewer"])
    rows = {tuple(words[:3]): " ".join(words[4:]) for words in map(str.split, result.stdout.splitlines())}
    assert rows["lab", world.own.url, "lab.example"] == "name, subject"
    assert rows["lab", world.shared.url, "uni.example"] == "name, subject with domain"
    assert rows["guest", world.shared.url, "anl.example"] == "subject with domain"


@contextlib.contextmanager
def node_with(tmp_path, stub, **settings):
    with IssuerStub("lab.example") as issuer:
        place = Place(tmp_path, stub, authentication={"issuers": [issuer.configuration("own", **settings)]})

        def whoami(token=None, **claims):
            return place.ask("/v1/whoami", headers={"Authorization": f"Bearer {token or issuer.token(**claims)}"})

        yield place, issuer, whoami


def test_a_name_outlasts_a_restart_until_it_is_purged(tmp_path, stub):
    with node_with(tmp_path, stub) as (place, _, whoami):
        with place.running():
            assert "ada@lab.example" in whoami(sub="1").text
            wait_for("it is saved", lambda: any(
                b"ada@lab" in file.read_bytes() for file in tmp_path.rglob("names.db*")), 30)
        with place.running():
            assert "ada@lab.example" not in whoami(sub="2").text
            place.ask("/mesh/purge", json={"user": "ada@lab.example"}).raise_for_status()
            assert "ada@lab.example" in whoami(sub="2").text


@pytest.mark.parametrize(("settings", "claims", "status"), [
    ({"usernameClaim": "login", "appendsDomain": True}, [{"login": "ada"}, {"login": "bob@lab.example"}], 403),
    ({"usernameClaim": "login", "appendsDomain": False}, [{"login": "ada@lab.example"}, {"login": "bob"}], 403),
    ({"audience": None, "nativeClientId": "mesh"}, [{"azp": "mesh"}, {"client_id": "wiki"}], 401),
    ({"allowedClients": ["cli"]}, [{"azp": "cli"}, {"azp": "wiki"}, {"azp": "cli", "client_id": "wiki"}, {}], 401),
    ({"requiredScope": "infer"}, [{"scope": "openid infer"}, {"scope": "inference"}, {}], 403),
    ({"requiredScope": "infer"}, [{"scp": ["infer"]}, {"scp": "other"}], 403),
    ({}, [{"sub": "CgExEgVsb2NhbA", "nonce": "n", "at_hash": "a"}, {"sub": "CgExEgVsb2NhbA", "c_hash": "c"}], 401),
    ({}, [{"nonce": "n", "uid": "u"}, {"nonce": "n", "uid": "u", "at_hash": "a"}], 401),
], ids=["local names", "whole names", "own clients", "clients", "scope", "scp", "Dex", "authentik"])
def test_only_the_first_token_passes(tmp_path, stub, settings, claims, status):
    with node_with(tmp_path, stub, **settings) as (place, _, whoami), place.running():
        assert [whoami(**one).status_code for one in claims] == [200] + [status] * (len(claims) - 1)


def test_an_introspection_without_an_audience(tmp_path, stub):
    client = {"clientId": "node", "secretFile": write_secret(tmp_path / "secret")}
    with node_with(tmp_path, stub, **client) as (place, issuer, whoami), place.running():
        user = {"sub": "1", "eppn": "ada@lab.example"}
        issuer.opaque = {name: ({"active": True, "client_id": name}, user) for name in ("node", "wiki")}
        assert [whoami(name).status_code for name in ("node", "wiki")] == [200, 401]


@pytest.mark.parametrize(("settings", "words"), [
    ({}, "allowedClients or requiredScope"), ({"usernameClaim": "login"}, "appendsDomain"),
    ({"domains": ["*"]}, "count for any institution")])
def test_check_warns_of_unsafe_forms(tmp_path, stub, settings, words):
    with node_with(tmp_path, stub, **settings) as (place, _, _):
        result = run("check", place.configuration)
    assert result.returncode == 0 and words in result.stderr


@pytest.mark.parametrize(("claim", "usual", "imitation"), [
    ("preferred_username", "alice", "alice@lab.example"), ("preferred_username", "alice", "Alice@LAB.example"),
    ("email", "alice@lab.example", "alice")])
def test_an_imitation_that_comes_first_does_not_get_the_name(tmp_path, stub, claim, usual, imitation):
    with node_with(tmp_path, stub, usernameClaim=claim) as (place, _, whoami), place.running():
        names = [whoami(sub=subject, email_verified=True, **{claim: name}).json()["username"].lower()
                 for subject, name in (("mallory", imitation), ("alice", usual))]
    assert names[0].startswith("alice+") and names[1] == "alice@lab.example"


def test_a_stored_name_keeps_its_owner(tmp_path, stub):
    with node_with(tmp_path, stub, usernameClaim="login", appendsDomain=False) as (place, _, whoami):
        with place.running():
            assert whoami(sub="1", login="ada@lab.example").json()["username"] == "ada@lab.example"
            wait_for("it is saved", lambda: any(
                b"ada@lab" in file.read_bytes() for file in tmp_path.rglob("names.db*")), 30)
        settings = json.loads(place.configuration.read_text())
        del settings["authentication"]["issuers"][0]["appendsDomain"]
        place.configuration.write_text(json.dumps(settings))
        with place.running():
            assert "ada@lab.example" not in whoami(sub="2", login="ada").text
            assert whoami(sub="1", login="ada@lab.example").json()["username"] == "ada@lab.example"


@pytest.mark.parametrize(
    ("claim", "rule", "is_warned"),
    [
        ("preferred_username", {"users": ["ada@lab.example"]}, True),
        ("preferred_username", {"domains": ["lab.example"]}, False),
        ("voperson_id", {"users": ["ada@lab.example"]}, False),
    ],
)
def test_check_warns_of_rules_that_go_by_an_editable_claim(tmp_path, stub, claim, rule, is_warned):
    with node_with(tmp_path, stub, usernameClaim=claim, appendsDomain=True) as (place, _, _):
        place.configuration.write_text(
            json.dumps(json.loads(place.configuration.read_text()) | {"access": {"site": rule}})
        )
        result = run("check", place.configuration)
    assert (result.returncode, "users can often edit" in result.stderr) == (0, is_warned)


def log_in(tmp_path, place):
    process = User(tmp_path).start("login", "--no-browser", "--node", place.api)
    page = httpx.URL(next(line.strip() for line in process.stdout if line.startswith("http")))
    said = process.communicate(f"{page.params['redirect_uri']}?code=c&state={page.params['state']}\n", timeout=30)
    return page.params, process.returncode, "".join(said)


@pytest.mark.parametrize("is_entra", [False, True])
def test_a_login_asks_as_its_provider_needs(tmp_path, stub, is_entra):
    settings = {"nativeClientId": "cli", "scopes": ["openid", "offline_access"],
                "nativeRedirect": "localhost" if is_entra else "127.0.0.1"}
    with node_with(tmp_path, stub, **settings) as (place, issuer, _), place.running():
        issuer.documents["/.well-known/openid-configuration"] |= {"cloud_instance_name": "x"} if is_entra else {}
        issuer.is_unity = not is_entra
        query, code, said = log_in(tmp_path, place)
    assert code == 0 and "logged in" in said
    assert query.get("prompt") == (None if is_entra else "consent")
    assert httpx.URL(query["redirect_uri"]).host == settings["nativeRedirect"]


def test_a_login_whose_token_the_node_refuses_fails(tmp_path, stub):
    with node_with(tmp_path, stub, nativeClientId="cli", audience="unmapped") as (place, _, _), place.running():
        for _ in range(2):
            _, code, said = log_in(tmp_path, place)
            assert code == 1 and "meant for another service" in said and "logged in" not in said

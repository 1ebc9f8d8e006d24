"""OpenID providers that misbehave, and mistakes in their configuration."""

import dataclasses
import json
import pathlib
import re
from collections.abc import Iterator

import pytest

from testkit.inference.stub import Stub
from testkit.rigs.harness import ROOT, Mesh, run
from testkit.rigs.place import Place
from testkit.stand_ins.issuer_stub import IssuerStub

pytestmark = pytest.mark.filterwarnings("ignore:The RSA key is 1024 bits")

UUID = "aaaaaaaa-0000-4000-8000-000000000001"


@dataclasses.dataclass
class Sites:
    mesh: Mesh
    north: IssuerStub
    south: IssuerStub


def write_secret(path: pathlib.Path) -> str:
    path.touch(0o600)
    path.write_text("the-secret-of-the-client")
    return str(path)


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    folder = tmp_path_factory.mktemp("issuers")
    client = {"clientId": "node", "secretFile": write_secret(folder / "secret")}
    with IssuerStub("north.example") as north, IssuerStub("south.example") as south:
        rules = {"open": None, "group": {"groups": [f"{north.url}#Zürich staff", UUID]}, "policy": {"policies": [UUID]},
                 "named": {"users": [f"{north.url}#7", UUID, "static:user@entry", "user@entry"]}}
        backend = {"kind": "simulated", "timeToFirstTokenSeconds": 0.01, "tokensPerSecond": 1000}
        issuers = [north.configuration("north", **client), south.configuration("south", domains=["*"], **client)]
        (folder / "sites.json5").write_text(json.dumps({"federation": "tests", "sites": [
            {"site": "entry", "authentication": {"issuers": issuers}},
            {"site": "server", "models": [{"id": name, "backend": backend, **({"access": rule} if rule else {})}
                                          for name, rule in rules.items()]}]}))
        with Mesh(folder / "sites.json5", folder) as mesh:
            yield Sites(mesh, north, south)


@pytest.mark.parametrize(("changes", "status", "words"), [
    ({}, 200, "choices"),
    ({"aud": ["other", "mesh"], "header": {"typ": "at+jwt"}}, 200, "choices"),
    ({"sub": "ü\n" * 500, "email": "jürgen@NORTH.example"}, 200, "choices"),
    ({"algorithm": "none"}, 401, "not signed with RS256"),
    ({"algorithm": "HS256", "key": "k" * 32}, 401, "not signed with RS256"),
    ({"algorithm": "PS256"}, 401, "key and algorithm"),
    ({"header": {"kid": "weak"}}, 401, "key and algorithm"),
    ({"aud": "other", "azp": "node"}, 401, "meant for another service"),
    ({"aud": None}, 401, "meant for another service"),
    ({"exp": 1}, 401, "has expired"),
    ({"exp": "never"}, 401, "has expired"),
    ({"exp": None}, 401, "with an expiry"),
    ({"nbf": 2 ** 70}, 401, "not valid yet"),
    ({"at_hash": "x"}, 401, "ID tokens"),
    ({"nonce": "x"}, 401, "ID tokens"),
    ({"typ": "Refresh"}, 401, "ID tokens"),
    ({"cnf": {"jkt": "x"}}, 401, "bound to a key"),
    ({"iss": "https://stranger.invalid"}, 401, "no tokens of https://stranger.invalid"),
    ({"padding": "x" * 13_000}, 401, "does not recognize"),
    ({"nested": json.loads("[" * 31 + "]" * 31)}, 200, "choices"),
    ({"nested": json.loads("[" * 32 + "]" * 32)}, 401, "does not recognize"),
    ({"nested": json.loads("[" * 500 + "]" * 500)}, 401, "does not recognize"),
    ({"sub": None}, 403, "no subject"),
    ({"email_verified": None}, 403, "verified email"),
    ({"email": "ada@south.example"}, 403, "may not vouch for users of south.example"),
    ({"email": "static:user@north.example"}, 403, "NAME@DOMAIN"),
    ({"email": "a\nb@north.example"}, 403, "NAME@DOMAIN"),
])
def test_tokens(sites: Sites, changes: dict, status: int, words: str):
    token = sites.north.token(**changes)
    answer = sites.mesh.chat("entry", "open", token=token)
    assert answer.status_code == status and words in answer.text, answer.text
    assert token not in answer.text + sites.mesh.log_text()


def test_no_issuer_speaks_for_another(sites: Sites):
    north, south = sites.north, sites.south
    misissued = south.token(iss=north.url, email="ada@north.example")
    assert sites.mesh.chat("entry", "open", token=misissued).status_code == 401
    assert sites.mesh.chat("entry", "open", token=south.token(email="ada@anywhere.example")).status_code == 200
    for name in ["ada@north.example", "ada@globusid.org", f"{UUID}@clients.auth.globus.org", "user@entry"]:
        assert "may not vouch" in sites.mesh.chat("entry", "open", token=south.token(email=name)).text
    assert sites.mesh.chat("entry", "named", token=north.token(sub="7")).status_code == 200
    for subject in ["7", f"{north.url}#7", UUID, "static:user"]:
        assert sites.mesh.chat("entry", "named", token=south.token(sub=subject)).status_code == 403
    token = south.token(groups=["Zürich staff", f"{north.url}#Zürich staff", UUID], eduperson_assurance=[UUID])
    answers = [sites.mesh.chat("entry", model, token=token) for model in ("open", "group", "policy")]
    assert [answer.status_code for answer in answers] == [200, 403, 403]


@pytest.mark.parametrize("claims", [
    {"groups": ["Zürich staff"]}, {"eduperson_entitlement": "Zürich staff"},
    {"isMemberOf": [{"name": "Zürich staff"}]}])
def test_groups(sites: Sites, claims: dict):
    assert sites.mesh.chat("entry", "group", token=sites.north.token(**claims)).status_code == 200


def test_an_opaque_token_is_shown_to_its_issuer_alone(sites: Sites):
    # Shaped as CILogon's are, with more groups than fit into a request between nodes.
    reply = {"active": True, "aud": "mesh", "token_type": "urn:ietf:params:oauth:token-type:access_token"}
    user = {"sub": "http://north.example/users/1", "eppn": "ada@north.example",
            "isMemberOf": ["Zürich staff", *(f"{number:0200}" for number in range(300))]}
    sites.north.opaque = {"abc": (reply, user), "refresh": ({**reply, "token_type": "refresh_token"}, user),
                          "swapped": ({**reply, "sub": "2"}, user)}
    assert "NAME~TOKEN" in sites.mesh.chat("entry", "open", token="abc").text
    assert sites.mesh.chat("entry", "open", token="west~abc").status_code == 401
    assert [sites.mesh.chat("entry", "group", token="north~abc").status_code for _ in range(3)] == [200] * 3
    assert [issuer.requests.count("/introspect") for issuer in (sites.north, sites.south)] == [1, 0]
    answers = [sites.mesh.chat("entry", "open", token=f"north~{token}") for token in ("refresh", "swapped", "x")]
    assert [answer.status_code for answer in answers] == [401, 403, 401]


def test_a_name_does_not_make_the_user(sites: Sites):
    mesh, entry = sites.mesh, sites.mesh.node("entry")
    first, namesake, renamed = (sites.north.token(sub=subject, email=f"{name}@north.example")
                                for subject, name in [("20", "kim"), ("21", "kim"), ("20", "lee")])
    key = mesh.post(entry, "/v1/keys", headers={"Authorization": f"Bearer {first}"}, json={"name": "mine"}).json()
    assert [len(mesh.client(entry, token).get("/keys", cast_to=object)["data"])
            for token in (namesake, renamed)] == [0, 1]
    block = {"kind": "user", "subject": f"{sites.north.url}#20", "reason": "a test"}
    assert mesh.post(entry, "/mesh/blocks", "operator", json=block).is_success
    answers = [sites.mesh.chat("entry", "open", token=token) for token in (first, renamed, key["key"], namesake)]
    assert [answer.status_code for answer in answers] == [403, 403, 403, 200]


def test_a_name_does_not_make_an_operator(tmp_path: pathlib.Path, stub: Stub):
    with IssuerStub("north.example") as issuer:
        place = Place(tmp_path, stub, authentication={"issuers": [issuer.configuration("north", domains=["*"])]},
                      access={"roles": {"operator": {"users": ["alice@anl.gov", f"{issuer.url}#1"]}}})
        with place.running():
            tokens = [issuer.token(sub=subject, email="alice@anl.gov") for subject in "12"]
            answers = [place.ask("/mesh/blocks", headers={"Authorization": f"Bearer {token}"}) for token in tokens]
            assert [answer.status_code for answer in answers] == [200, 403]


@pytest.mark.parametrize(("changes", "words"), [
    ({"issuer": "https://other.invalid"}, "calls itself https://other.invalid"),
    ({"jwks_uri": "http://other.invalid/keys"}, "is not https"),
])
def test_a_wrong_discovery_document(tmp_path: pathlib.Path, stub: Stub, changes: dict, words: str):
    with IssuerStub("north.example") as issuer:
        issuer.documents["/.well-known/openid-configuration"] |= changes
        place = Place(tmp_path, stub, authentication={"issuers": [issuer.configuration("north")]})
        with place.running():
            answer = place.ask("/v1/models", headers={"Authorization": f"Bearer {issuer.token()}"})
            assert answer.status_code == 503 and words in answer.text


@pytest.mark.parametrize(("changes", "words"), [
    ({"domains": ["A.example"]}, 'issuers[1].domains[0]: found "A.example", which line'),
    ({"domains": ["globusid.org"]}, "belongs to Globus"),
    ({"domains": []}, "issuers[1].domains"),
    ({"issuer": "https://a.example"}, "issuers[1].issuer"),
    ({"issuer": "http://b.example"}, "https URL"),
    ({"issuer": "https://b.example/.well-known/openid-configuration"}, "without /.well-known"),
    ({"name": "globus"}, "stands for Globus Auth"),
    ({"loginPage": True}, "needs clientId"),
])
def test_mistakes_in_the_configuration(tmp_path: pathlib.Path, stub: Stub, changes: dict, words: str):
    first, second = ({"name": name, "issuer": f"https://{name}.example", "domains": [f"{name}.example"],
                      "audience": "m"} for name in "ab")
    result = run("check", Place(tmp_path, stub, authentication={"issuers": [first, second | changes]}).configuration)
    assert result.returncode != 0 and words in result.stderr, result


def test_the_manuals_configurations(tmp_path: pathlib.Path, stub: Stub):
    examples = re.findall(r"```json5\n(\{ name: .*?)```", (ROOT / "docs/rules/openid.md").read_text(), re.DOTALL)
    assert len(examples) == 7
    for name in re.findall(r'secretFile: "(.*?)"', "".join(examples)):
        write_secret(tmp_path / name)
    path = Place(tmp_path, stub, authentication={"issuers": ["EXAMPLES"]}).configuration
    path.write_text(path.read_text().replace('"EXAMPLES"', ",".join(examples)))
    result = run("check", path)
    assert result.returncode == 0 and "warning" not in result.stderr, result

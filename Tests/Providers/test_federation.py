"""One federation with Glewlwyd (JWTs) and LemonLDAP::NG (opaque tokens) beside the emulated Globus."""

import contextlib
import dataclasses
import html
import json
import pathlib
import re
import resource
from collections.abc import Iterator

import httpx
import pytest
from glewlwyd import Glewlwyd
from lemonldap import LemonLDAP
from providers import ASSURANCE, CLI, NODE, OTHER, Provider, expect, new_browser

from testkit.certificates import Authority
from testkit.clients.chat import bearer, chat
from testkit.clients.local_proxy import connected
from testkit.clients.user import User, page_of
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.nodes import TOKENS, serving, tell, write_configuration
from testkit.rigs.sites import DAY, Clock
from testkit.stand_ins import globus

SECONDS = 60
each_issuer = pytest.mark.parametrize("name", ["university", "laboratory"])


@dataclasses.dataclass
class Federation:
    """Users come to `entry`, which may vouch for all of them, or to `narrow`, which may for the university's alone."""

    providers: dict[str, Provider]
    apis: dict[str, str]

    def get(self, token: str, path: str, site: str = "entry") -> httpx.Response:
        with new_browser() as client:
            return client.get(self.apis[site] + path, headers=bearer(token))

    def token(self, name: str, user: str, **options: object) -> str:
        return ("laboratory~" if name == "laboratory" else "") + self.providers[name].token(user, **options)


def models(providers: list[Provider], stub: Stub) -> list[dict]:
    backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
    rules = {
        "physics": {"groups": [globus.MEMBERS, *(f"{one.issuer}#physics" for one in providers)]},
        "entitled": {"groups": [f"{one.issuer}#{one.users['alice']['eduperson_entitlement'][0]}" for one in providers]},
        "assured": {"assurance": ASSURANCE}, "scarce": {"identityProviders": [one.issuer for one in providers]}}
    return [{"id": "open", "backend": backend},
            *({"id": name, "backend": backend, "access": rule} for name, rule in rules.items())]


@pytest.fixture(scope="module")
def federation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    folder, port = tmp_path_factory.mktemp("federation"), free_port()
    listen = {site: {kind: f"127.0.0.1:{free_port()}" for kind in ("api", "mesh")}
              for site in ("entry", "narrow", "server")}
    apis = {site: f"http://{ports['api']}" for site, ports in listen.items()}
    callback = f"{apis['entry']}/login/callback"
    with contextlib.ExitStack() as stack:
        providers = {name: stack.enter_context(kind(folder / name, cli_redirect_uris=[f"http://127.0.0.1:{port}/"],
                                                    node_redirect_uris=[f"{callback}?issuer={name}"]))
                     for name, kind in [("university", Glewlwyd), ("laboratory", LemonLDAP)]}
        auth = stack.enter_context(globus.emulated(folder, [callback]))
        authentication = {
            "globus": {"clientId": globus.ALPHA, "secretFile": str(folder / "secret"), "redirectURL": callback,
                       "nativeClientId": globus.NATIVE, "services": {"auth": auth, "groups": auth}},
            "issuers": [{"name": name, "title": f"The <{name}>", "issuer": one.issuer, "domains": [one.domain],
                         "clientId": NODE.id, "secretEnvironment": "CLIENT_SECRET", "nativeClientId": CLI.id,
                         "nativePort": port, "usernameClaim": "preferred_username", "separator": ",", "loginPage": True,
                         "sharedWith": ["narrow"], "cacheSeconds": 30} for name, one in providers.items()]}
        served = {"models": models(list(providers.values()), stack.enter_context(contextlib.closing(Stub())))}
        entered = {"authentication": authentication,
                   "quotas": [{"name": "day", "each": "user", "models": ["scarce"], "requestsPerMinute": 1}]}
        authority = Authority("tests", folder / "ca")
        admissions = [authority.admission(site, [Glewlwyd.domain] if site == "narrow" else None) for site in listen]
        for site in listen:
            seeds = [ports["mesh"] for other, ports in listen.items() if other != site]
            path = write_configuration(folder, authority.issue(site, "n1"), "tests", site, "n1", seeds,
                                       listen=listen[site], **(served if site == "server" else entered))
            tell(path, admissions)
            stack.enter_context(serving(path, {"CLIENT_SECRET": NODE.secret}))
        made = Federation(providers, apis)
        wait_for("all answer", lambda: all(chat(made.apis[site], TOKENS["user"], "open").is_success for site in apis),
                 SECONDS)
        wait_for("all are known", lambda: apis["narrow"] in made.get("x", "/.well-known/meshnode").text, SECONDS)
        yield made


@each_issuer
def test_groups_entitlements_and_assurance(federation: Federation, name: str):
    alice, bob = (federation.token(name, user) for user in ("alice", "bob"))
    expect(chat(federation.apis["entry"], bob, "open"))
    for model, part in [("physics", "group"), ("entitled", "group"), ("assured", "assurance")]:
        expect(chat(federation.apis["entry"], alice, model))
        assert f"the {part} rule of model {model}" in expect(chat(federation.apis["entry"], bob, model), 403).text


def test_globus_users_come_as_before(federation: Federation):
    expect(chat(federation.apis["entry"], "token-of-alice@anl.gov", "physics"))
    expect(chat(federation.apis["entry"], "token-of-bob@anl.gov", "physics"), 403)
    assert "NAME~TOKEN" in expect(chat(federation.apis["entry"], "unknown", "open"), 401).text


@each_issuer
def test_tokens_for_something_else(federation: Federation, name: str):
    foreign = federation.token(name, "alice", client=OTHER)
    assert "another service" in expect(chat(federation.apis["entry"], foreign, "open"), 401).text
    tokens = federation.providers[name].tokens("alice")
    for token in [tokens["id_token"], f"{name}~{tokens['id_token']}", f"{name}~{tokens['refresh_token']}"]:
        expect(chat(federation.apis["entry"], token, "open"), 401)


@pytest.mark.parametrize(("name", "options"), [
    ("university", ["--local"]), ("university", ["--device"]), ("laboratory", ["--local"]), ("laboratory", [])])
def test_login_by_command(federation: Federation, tmp_path: pathlib.Path, name: str, options: list[str]):
    user, provider = User(tmp_path), federation.providers[name]
    with user.start("login", "--node", federation.apis["entry"], "--issuer", name, *options) as login:
        try:
            page, typed = page_of(login), ""
            if "--device" in options:
                provider.approve(httpx.URL(page).params["code"], "alice")
            elif "--local" in options:
                expect(httpx.get(provider.browse(page, "alice")))
            else:
                typed = provider.browse(page, "alice") + "\n"
            out, errors = login.communicate(typed, SECONDS)
        finally:
            login.kill()
    assert "for: entry, narrow" in out, errors
    assert "physics" in user.succeed("models").stdout
    assert "already logged in" in user.succeed("login").stdout
    assert "no login is known" in user.fail("token", "--node", federation.apis["server"])
    tokens = set()
    for _ in range(3):
        tokens.add(user.succeed("token").stdout.strip())
        user.age(3600)
    assert [chat(federation.apis["entry"], token, "physics").status_code for token in tokens] == [200] * 3
    user.environment |= {"XDG_RUNTIME_DIR": str(tmp_path), "DBUS_SESSION_BUS_ADDRESS": f"unix:path={tmp_path}/none"}
    clock = Clock(tmp_path)
    user.environment |= clock.environment
    with connected(user) as local:
        expect(local.chat("physics"))
        # Glewlwyd takes each refresh token once, and a full disk keeps the next one from being stored.
        resource.prlimit(local.status()["pid"], resource.RLIMIT_FSIZE, (0, 0))
        for days in (1, 2, 3):
            clock.set(days * DAY)
            expect(local.chat("physics"))
    assert "logged out" in user.succeed("logout").stdout


def test_logins_that_are_not_offered(federation: Federation, tmp_path: pathlib.Path):
    login = ["login", "--node", federation.apis["entry"], "--issuer"]
    assert "globus, university, laboratory" in User(tmp_path).fail(*login, "school", code=2)
    assert "no device codes" in User(tmp_path).fail(*login, federation.providers["laboratory"].issuer, "--device")


@each_issuer
def test_a_key_from_the_login_page(federation: Federation, name: str):
    provider = federation.providers[name]
    with httpx.Client(base_url=federation.apis["entry"], timeout=SECONDS) as browser:
        links = {html.unescape(title): url
                 for url, title in re.findall(r'<a href="(.*?)">([^<]*)</a>', expect(browser.get("/login")).text)}
        assert list(links) == ["Globus", "The <university>", "The <laboratory>"]
        back = provider.browse(browser.get(links[f"The <{name}>"]).headers["location"], "alice")
        expect(browser.get(back.replace(f"issuer={name}", "issuer=globus")), 400)
        ticket = re.search(r'name="ticket" value="(.*?)"', expect(browser.get(back)).text)[1]
        made = expect(browser.post("/login/key", data={"ticket": ticket, "name": "laptop", "days": "7"}))
    expect(chat(federation.apis["entry"], re.search(r"<code>(mk_.*?)</code>", made.text)[1], "physics"))
    actor = f"alice@{provider.domain} ({provider.issuer}#"
    wait_for("the audit entry", lambda: actor in json.dumps(federation.get(TOKENS["operator"], "/mesh/audit").json()),
             SECONDS)


def test_vouching(federation: Federation):
    expect(chat(federation.apis["narrow"], federation.token("university", "alice"), "physics"))
    refused = expect(chat(federation.apis["narrow"], federation.token("laboratory", "alice"), "physics"), 403)
    assert "may not vouch for users of laboratory.example" in refused.text


@each_issuer
def test_quotas_and_accounts_follow_the_user(federation: Federation, name: str):
    tokens = [federation.token(name, user) for user in ("alice", "alice", "bob")]
    assert [chat(federation.apis["entry"], token, "scarce").status_code for token in tokens] == [200, 429, 200]

    def booked() -> set[tuple[str, str]]:
        usage = federation.get(TOKENS["operator"], "/mesh/usage?scope=served&by=user,institution", site="server")
        return {(row["user"], row["institution"]) for row in usage.json()["rows"]}

    domain = federation.providers[name].domain
    wait_for("the serving site's accounts", lambda: (f"bob@{domain}", domain) in booked(), SECONDS)


@pytest.mark.parametrize("algorithm", ["PS256", "ES256", "RS256"])
def test_key_rotation(federation: Federation, algorithm: str):
    expect(chat(federation.apis["entry"], federation.token("university", "bob"), "open"))
    unseen = federation.token("university", "alice")
    federation.providers["university"].rotate_keys(algorithm)
    expect(chat(federation.apis["entry"], federation.token("university", "alice"), "open"))
    expect(chat(federation.apis["entry"], unseen, "open"), 401)


def test_an_outage(federation: Federation):
    known, unseen = ({name: federation.token(name, user) for name in federation.providers} for user in ("alice", "bob"))
    for token in known.values():
        expect(chat(federation.apis["entry"], token, "open"))
    for provider in federation.providers.values():
        provider.stop()
    # Forgeries make the node ask for new keys in vain. That must not lock out anybody else.
    for letter in "ABCD":
        expect(chat(federation.apis["entry"], known["university"] + letter, "open"), 503)
    for token in [*known.values(), unseen["university"], "token-of-carol@anl.gov"]:
        expect(chat(federation.apis["entry"], token, "open"))
    refused = expect(chat(federation.apis["entry"], unseen["laboratory"], "open"), 503)
    assert federation.providers["laboratory"].issuer in refused.text and refused.headers["retry-after"]
    for provider in federation.providers.values():
        provider.start()
    wait_for("the token is accepted", lambda: chat(federation.apis["entry"], unseen["laboratory"], "open").is_success,
             SECONDS)

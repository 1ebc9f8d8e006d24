"""`federation invite` at a node of `share`."""

import socket

import pytest

from testkit.rigs import namespace
from testkit.rigs.labs import MESH_PORT, Labs


@pytest.fixture
def labs(tmp_path):
    with Labs(tmp_path) as labs:
        labs.all[0].share()
        yield labs.all


def refusal(host, *arguments) -> str:
    before = host.settings.read_text()
    result = host.attempt("federation", "invite", *arguments)
    assert result.returncode != 0 and result.stdout == ""
    assert host.settings.read_text() == before
    return result.stderr


def test_two_labs_pair_with_one_command_each(labs):
    host, guest, _ = labs
    guest.share()
    host.ollama.cards += [{"id": "private"}, {"id": "guarded"}]
    backend = f'backend: {{ kind: "openai", url: "{host.ollama.url}" }}'
    entries = f"""
        {{ id: "private", policy: "local", {backend} }},
        {{ id: "guarded", access: {{ users: ["alice"] }}, {backend} }},"""
    host.settings.write_text(host.settings.read_text().replace("models: [", "models: [" + entries))

    invited = host.attempt("federation", "invite", "bohr")
    assert f"able to use {host.model}; if their access rules allow it, also guarded." in invited.stderr
    assert "has restarted" in guest.run("federation", "join", "-", "--offer-models", stdin=invited.stdout)

    guest.use_model_of(host)
    host.use_model_of(guest)
    assert host.findings() == guest.findings() == []
    assert guest.ask("private").is_client_error and guest.ask("guarded").is_client_error
    assert "not a registration authority" in refusal(guest, "curie")


def test_no_invitation_is_issued_that_cannot_work(labs):
    host = labs[0]
    assert "already a member" in refusal(host, "ada")
    with host.host.entered(), socket.create_server((host.host.address, MESH_PORT)):
        assert f"cannot listen on 0.0.0.0:{MESH_PORT}" in refusal(host, "bohr")
    assert host.run("federation", "invites") == "no invitation is open"

    host.run("federation", "invite", "bohr")
    namespace.run(*host.host.command("ip", "address", "flush", "dev", "eth0"))
    assert "correct advertise.mesh" in refusal(host, "curie")
    assert "curie" not in host.run("federation", "invites")


def test_a_machine_without_a_network_invites_only_to_a_given_address(labs):
    host = labs[0]
    namespace.run(*host.host.command("ip", "address", "flush", "dev", "eth0"))
    assert "no address on a network" in refusal(host, "bohr")
    forwarded = host.attempt("federation", "invite", "bohr", "--address", "192.0.2.7:443")
    assert forwarded.returncode == 0 and "warning: tried from this machine" in forwarded.stderr
    assert '"https://192.0.2.7:443"' in host.settings.read_text()

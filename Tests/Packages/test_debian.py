"""The Debian package as an operator meets it: installed, set up by one command, started, reloaded, upgraded under load, and purged."""

import json
import subprocess

from conftest import Machine

MODEL = "made-up"


def test_the_package_from_installation_to_purge(machine: Machine):
    run, shell = machine.run, machine.shell
    run("dpkg", "--install", "/srv/meshnode.deb")
    assert "meshnode" in run("id", "meshnode")
    assert run("stat", "-c", "%U %a", "/etc/meshnode", "/var/lib/meshnode").splitlines() == ["meshnode 750", "meshnode 700"]
    # Nothing runs before it is set up, and nothing fails.
    assert run("systemctl", "is-active", "meshnode.service", fails=True).strip() == "inactive"
    assert "0 loaded units" in run("systemctl", "--failed", "--no-legend", fails=True) or not run("systemctl", "--failed", "--no-legend")
    assert "check" in run("meshnode", "--help")

    # As docs/serve/install.md has it; here the node founds a federation, since there is none to join. It finds the server that answers.
    shell(f"systemd-run --unit=server --quiet meshnode emulate inference --port 8000 --model {MODEL}")
    said = shell("runuser -u meshnode -- env MESHNODE_PASSPHRASE=for-this-test-alone meshnode federation create lab "
                 "--site home --directory /var/lib/meshnode/lab --node-directory /etc/meshnode 2>&1")
    assert "systemctl enable --now meshnode" in said
    assert run("readlink", "-f", "/etc/meshnode/state").strip() == "/var/lib/meshnode"
    run("systemctl", "enable", "--now", "meshnode.service")
    assert run("systemctl", "is-active", "meshnode.service", "meshnode.socket").split() == ["active", "active"]
    token = run("cat", "/etc/meshnode/operator.token").strip()
    ask = ["python3", "/srv/load.py", "8101", token, MODEL]
    shell("touch /run/ended")

    # A reload with a file that has errors fails, and changes nothing.
    shell("cp /etc/meshnode/node.json5 /srv/ && echo nonsense >> /etc/meshnode/node.json5")
    shell("! systemctl reload meshnode.service")
    shell("cat /srv/node.json5 > /etc/meshnode/node.json5")
    run("systemctl", "reload", "meshnode.service")
    machine.wait_for("the reload is told", lambda: "reloaded" in run("systemctl", "status", "meshnode.service", fails=True))

    # An upgrade, which here installs the same again, and a restart: nobody is refused.
    run("rm", "/run/ended")
    clients = subprocess.Popen(
        ["nsenter", "--target", str(machine.leader), "--mount", "--net", "--pid", "--root", "--wd=/", *ask, "/run/ended"],
        stdout=subprocess.PIPE, text=True)
    try:
        before = run("systemctl", "show", "--property=MainPID", "meshnode.service")
        run("dpkg", "--install", "/srv/meshnode.deb")
        after = run("systemctl", "show", "--property=MainPID", "meshnode.service")
        assert before != after, "an upgrade starts the new program"
        run("systemctl", "restart", "meshnode.service")
    finally:
        run("touch", "/run/ended")
    told = json.loads(clients.communicate(timeout=120)[0])
    assert told["served"] > 20 and not told["failures"], told

    # What a user may see of its secrets.
    assert "Permission denied" in run("runuser", "-u", "nobody", "--", "cat", "/etc/meshnode/node.json5", fails=True)

    run("dpkg", "--remove", "meshnode")
    assert run("systemctl", "is-active", "meshnode.service", "meshnode.socket", fails=True).split() == ["inactive", "inactive"]
    assert "node.key" in run("ls", "/etc/meshnode"), "a removal keeps the node's keys"
    run("dpkg", "--purge", "meshnode")
    left = run("find", "/", "-xdev", "-name", "*meshnode*", "-not", "-path", "/proc/*", "-not", "-path", "/srv/*").split()
    assert not [path for path in left if not path.startswith(("/var/log/", "/var/lib/systemd/", "/tmp/", "/var/tmp/"))], left


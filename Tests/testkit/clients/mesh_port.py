"""What a test needs to connect to a node's mesh port as another node."""

import pathlib
import urllib.parse

from testkit.certificates import Identity
from testkit.rigs.harness import Mesh, contents

ALPN = "meshnode/1"


def port_of(url: str) -> int:
    return urllib.parse.urlsplit(url).port


def certificate_of(mesh: Mesh, site: str) -> Identity:
    """The files of a running node, as its state directory has them."""
    folder = pathlib.Path(mesh.node(site).state)
    texts = contents(folder)
    key = next(path for path, text in texts.items() if b"PRIVATE KEY" in text)
    certificate = next(path for path, text in texts.items()
                       if b"BEGIN CERTIFICATE" in text
                       and path.read_text() != pathlib.Path(mesh.ready["ca"]).read_text())
    return Identity(pathlib.Path(mesh.ready["ca"]), certificate, key)

"""A pytest plugin that saves CPU time in Python itself, which the nodes under test can then use."""

import functools
import gc
from collections.abc import Iterator

import httpx._transports.default
import httpx2._transports.default
import pytest

# Every `httpx.get` and every new client would read all root certificates, which takes 20 ms or more. The SDKs use
# httpx2.
httpx._transports.default.create_ssl_context = functools.cache(httpx.create_ssl_context)
httpx2._transports.default.create_ssl_context = functools.cache(httpx2.create_ssl_context)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """The SDKs' types and the collected tests live until the end, so the garbage collector need not visit them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()

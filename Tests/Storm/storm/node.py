"""A site's node: its files, its clock, and its process, which is started again if it ends."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import pathlib
import signal
import subprocess
from typing import Any

import httpx

from testkit.processes import free_port
from testkit.rigs.sites import Clock

from .history import Exit, Recorder
from .settings import Settings, common_settings
from .topology import OPERATOR, SITES, token_of

POLL_SECONDS = 0.2
#: Several times `timeouts.drainSeconds`.
STOP_SECONDS = 120
#: Covers a stop, the time that the node is down, and its start.
LISTEN_SECONDS = 300


class SetupError(Exception):
    """The storm cannot run. This says nothing about the guarantees."""


class Node:
    def __init__(self, recorder: Recorder, site: str, program: pathlib.Path, folder: pathlib.Path,
                 is_second: bool = False) -> None:
        self.recorder, self.site, self.program = recorder, site, program
        self.name = "n2" if is_second else "n1"
        self.id = f"{site}/{self.name}"
        stem = f"{site}-n2" if is_second else site
        self.api_port, self.mesh_port = free_port(), free_port()
        #: Where its connections come from.
        self.address = f"127.0.{2 if is_second else 1}.{SITES.index(site) + 1}"
        #: The node's own disk. The files that the storm writes are beside it, so that a full disk does not stop those.
        self.disk = folder / stem
        self.disk.mkdir()
        self.configuration, self.log = folder / f"{stem}.json5", folder / f"{stem}.log"
        self.slow_disk_flag = folder / f"{stem}.slow"
        #: Lists the marks that the node has written to any file: see preload.c.
        self.write_log = folder / f"{stem}.writes"
        self.write_log.touch()
        self.clock = Clock(folder, name=stem)
        self.clock_error_seconds = 0
        self.environment = {
            **self.clock.environment, "LD_PRELOAD": f"{self.clock.environment['LD_PRELOAD']} {folder / 'preload.so'}",
            "STORM_ADDRESS": self.address, "STORM_SLOW_DISK": str(self.slow_disk_flag),
            "STORM_WRITE_LOG": str(self.write_log), "HOME": str(folder), "PATH": os.environ["PATH"]}
        self.settings: Settings = {
            "federation": "storm", "site": site, "node": self.name, "stateDirectory": str(self.disk / "state"),
            "listen": {"api": f"127.0.0.1:{self.api_port}", "mesh": f"127.0.0.1:{self.mesh_port}"},
            "trust": {"caFile": str(self.disk / "ca.pem"), **self.key_files("node")}, **common_settings()}
        self.client = httpx.AsyncClient(
            base_url=f"http://127.0.0.1:{self.api_port}", headers={"Authorization": f"Bearer {token_of(OPERATOR)}"},
            timeout=30, limits=httpx.Limits(max_connections=None), trust_env=False, verify=False)
        self.process: subprocess.Popen[bytes] | None = None
        self.should_run = False
        #: Whether the process has begun to listen. Before that, it may not handle signals yet.
        self.is_listening = False

    def key_files(self, name: str) -> Settings:
        return {"certificateFile": str(self.disk / f"{name}.pem"), "keyFile": str(self.disk / f"{name}.key")}

    async def command(self, *arguments: object) -> str:
        process = await asyncio.create_subprocess_exec(
            self.program, *map(str, arguments), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.PIPE, env={**self.environment, "MESHNODE_TOKEN": token_of(OPERATOR),
                                         "MESHNODE_PASSPHRASE": "a passphrase of the storm"})
        output, errors = await process.communicate()
        if process.returncode != 0:
            raise SetupError(f"meshnode {arguments[0]} failed at {self.site}: {errors.decode()[-1000:]}")
        return output.decode().strip()

    async def enroll(self, founder: Node) -> None:
        """Founds or joins the federation with the real commands, so that its certificate can be renewed."""
        listen = self.settings["listen"]
        # With a server of the storm's own, the commands do not search the machine for one.
        options = ["--node", self.name, "--listen-api", listen["api"], "--listen-mesh", listen["mesh"],
                   "--server", f"http://127.0.0.1:{free_port()}/v1"]
        if founder is self:
            await self.command("federation", "create", "storm", "--directory", self.disk.with_name("federation"),
                               "--site", self.site, "--node-directory", self.disk, *options)
            self.settings["trust"]["issuer"] = self.key_files("issuer")
        else:
            invitation = await founder.command("federation", "invite", self.site, "--node", founder.client.base_url,
                                               *["--add-nodes"] * (self.site == founder.site))
            await self.command("federation", "join", invitation, "--directory", self.disk, *options)

    def write_configuration(self) -> None:
        draft = self.configuration.with_suffix(".new")
        draft.write_text(json.dumps(self.settings, indent=1))
        draft.rename(self.configuration)

    def start(self) -> None:
        self.should_run = True
        self.is_listening = False
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([self.program, "serve", "--config", self.configuration],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment)

    async def supervise(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            process = self.process
            if not process or not self.should_run:
                continue
            if process.poll() is not None:
                self.record_exit(process.returncode)
                self.start()
                await asyncio.sleep(1)
            elif not self.is_listening:
                with contextlib.suppress(httpx.HTTPError):
                    await self.client.get("/healthz", timeout=2)
                    self.is_listening = process is self.process

    async def wait_until_listening(self) -> None:
        limit = self.recorder.now() + LISTEN_SECONDS
        while not self.is_listening:
            if self.recorder.now() > limit:
                raise SetupError(f"the node of {self.site} does not start: see {self.log}")
            await asyncio.sleep(POLL_SECONDS)

    def record_exit(self, status: int) -> None:
        last_words = self.log.read_text(errors="replace")[-600:]
        self.recorder.history.exits.append(Exit(self.recorder.now(), self.site, status, last_words))

    def send_signal(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)

    def kill(self) -> None:
        self.should_run = self.is_listening = False
        if self.process:
            if self.process.poll() is not None:
                self.record_exit(self.process.returncode)
            self.process.kill()
            self.process.wait()
            self.process = None

    async def stop(self) -> None:
        """Lets the node finish its requests."""
        await self.wait_until_listening()
        assert self.process
        self.should_run = self.is_listening = False
        self.process.terminate()
        limit = self.recorder.now() + STOP_SECONDS
        while self.process.poll() is None and self.recorder.now() < limit:
            await asyncio.sleep(POLL_SECONDS)
        self.process.kill()
        if self.process.wait() != 0:
            self.record_exit(self.process.returncode)
        self.process = None

    async def read(self, path: str) -> Any:
        return (await self.client.get(path)).raise_for_status().json()

    async def gauges(self, *names: str) -> dict[str, float]:
        """The series of these metrics, by their names with labels."""
        page = (await self.client.get("/metrics")).raise_for_status().text
        series = [line.rpartition(" ") for line in page.splitlines() if line.startswith(names)]
        return {name: float(value) for name, _, value in series}

"""Runs a shared job's program in a process of its own, with the test as its node."""

import json
import os
import signal
import subprocess
import sys

import share
from workers import PYTHON

PROGRAM = """
import json, sys
import attach, gpu_checks, share, strays

class Site:
    orders = server = None
    is_cut_off, relays = False, []

    def speak_for(self, server):
        self.server = server

    def report(self, report, log):
        if self.server:
            return "released" if report["state"] == "ending" else None
        print(json.dumps(report.get("inventory")), file=sys.stderr, flush=True)
        self.orders = json.loads(input())

commands, settings, limits = json.loads(sys.argv[1])
share.REPORT_SECONDS = share.POLL_SECONDS = attach.RETRY_SECONDS = strays.FIRST_PAUSE_SECONDS = 0.01
vars(gpu_checks).update(limits)
log = attach.Log("job.log")
share.SharedJob(Site(), attach.Setup(False, 0), log, commands, share.GPUSettings(**settings)).serve(".")
"""
#: A server that notes its start in the file `events`, and never listens.
SERVER = ["sh", "-c", "echo server $CUDA_VISIBLE_DEVICES >>events; exec sleep 600", "{socket}"]


class SharedJob:
    """Has the GPUs 4 and 6, and works in a folder that is also on its PATH. Each report waits for `until`."""

    def __init__(self, folder, command=SERVER, limits=None, environment=None, **settings):
        self.folder = folder
        self.orders = {}
        (folder / "events").touch()
        variables = {"PYTHONPATH": os.path.dirname(share.__file__), "ROCR_VISIBLE_DEVICES": "4,6",
                     "PATH": f"{folder}:{os.environ['PATH']}", **(environment or {})}
        self.process = subprocess.Popen(
            [PYTHON, "-B", "-c", PROGRAM, json.dumps([{"m": command}, settings, limits or {}])], cwd=folder, text=True,
            env={**os.environ, **variables}, stdin=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        os.killpg(self.process.pid, signal.SIGKILL)
        print(self.process.communicate()[1], file=sys.stderr)

    @property
    def events(self):
        return (self.folder / "events").read_text().splitlines()

    def order(self, name, *gpus, share=1000):
        self.orders[name] = {"name": name, "model": "m", "gpus": gpus, "share": share}

    def until(self, condition):
        """Answers reports until the condition holds for one's inventory, and returns that."""
        while True:
            inventory = json.loads(self.process.stderr.readline())
            print(json.dumps(list(self.orders.values())), file=self.process.stdin, flush=True)
            if condition(inventory):
                return inventory

    def await_event(self, event, count=1):
        return self.until(lambda _: self.events.count(event) >= count)

"""How a job's connections end with it."""

import signal
import types

import attach


def test_a_job_ends_only_after_its_dials_and_begins_no_more(tmp_path, monkeypatch):
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(attach.resource, "setrlimit", lambda *_: None)
    monkeypatch.setattr(attach, "LAST_DIALS_SECONDS", None)
    finished = []
    # Each dial lasts until the job begins to end.
    node = types.SimpleNamespace(open_spare=lambda: finished.append(dialer.stopped.wait()))
    dialer = attach.SpareDialer(node, deliver=lambda _: None)
    relay = types.SimpleNamespace(dialer=dialer)
    site = types.SimpleNamespace(report=lambda *_: None, is_cut_off=False, relays=[relay])
    job = attach.Job(site, attach.Setup(is_aborted=False, exit_code=0), attach.Log(str(tmp_path / "log")))
    job.supervise = lambda _: dialer.start_dials()
    job.run([], str(tmp_path))
    assert len(finished) == attach.DIALS and dialer.dials == 0

"""When a shared job runs `gpuCheck`, and what follows from it."""

from shared_job import SharedJob

from testkit.processes import is_running

#: The files `hold-GPU` and `bad-GPU` control it.
CHECK = """gpu=$CUDA_VISIBLE_DEVICES$ROCR_VISIBLE_DEVICES
echo check $gpu >>events
while [ -e hold-$gpu ]; do sleep 0.01; done
! cat bad-$gpu"""


def test_a_faulty_gpu_is_in_the_first_inventory_and_takes_no_server_until_it_passes(tmp_path):
    (tmp_path / "bad-6").write_bytes(b"first line\nECC\t\x1b\xff" + b"x" * 9000)
    (tmp_path / "hold-6").touch()
    with SharedJob(tmp_path, check=CHECK, limits={"RECHECK_SECONDS": 0}) as job:
        assert job.await_event("check 6") is None
        (tmp_path / "hold-6").unlink()
        first = job.until(bool)
        assert first["names"] == ["4", "6"] and first["faulty"] == {"1": "exit code 1: ECC ??".ljust(200, "x")}
        job.order("a", 0, 1)
        assert job.until(lambda inventory: inventory["ended"])["ended"] == {"a": "GPU 1 has failed its check"}
        (tmp_path / "bad-6").unlink()
        job.until(lambda inventory: not inventory["faulty"])
        job.order("b", 1)
        job.await_event("server 6")
        assert job.events.count("check 4") == 1 and "server 4,6" not in job.events


def test_a_gpu_is_checked_again_only_once_its_servers_have_gone(tmp_path):
    with SharedJob(tmp_path, check=CHECK, count=1, limits={"FRESH_SECONDS": 3600}) as job:
        job.order("a", 0, share=500)
        job.order("b", 0, share=500)
        job.await_event("server 4", 2)
        (tmp_path / "bad-4").touch()
        job.orders.clear()
        job.order("c", 0)
        assert job.until(lambda inventory: "c" in inventory["ended"])["faulty"] == {"0": "exit code 1"}
        assert job.events == ["check 4", "server 4", "server 4", "check 4"]


def test_an_old_result_is_renewed_by_a_check_that_outlasts_the_end_of_another_server(tmp_path):
    with SharedJob(tmp_path, check=CHECK, limits={"FRESH_SECONDS": 0}) as job:
        job.order("a", 0)
        job.await_event("server 4")
        (tmp_path / "hold-6").touch()
        job.order("b", 1)
        job.await_event("check 6", 2)
        del job.orders["a"]
        job.until(lambda inventory: not inventory["servers"])
        (tmp_path / "hold-6").unlink()
        assert job.await_event("server 6")["faulty"] == {}


def test_a_check_that_hangs_fails(tmp_path):
    with SharedJob(tmp_path, check="sleep 600", count=1, limits={"CHECK_SECONDS": 0.05}) as job:
        assert job.until(bool)["faulty"] == {"0": "no result within 0.05 s"}


def test_a_check_leaves_no_process(tmp_path):
    with SharedJob(tmp_path, check="sleep 600 & echo $! >>events", count=1) as job:
        assert job.until(bool)["faulty"] == {}
        job.until(lambda _: not is_running(int(job.events[0])))

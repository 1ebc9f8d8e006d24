"""`meshnode simulate` with studies of scaling. scripts/simulate runs the project's own."""

import json

import pytest

from testkit.rigs.harness import run

STUDY = {"scaling": "small", "description": "Two small sites.", "hours": 1, "night": 1,
         "sites": [{"name": "a", "peak": 2}, {"name": "b", "peak": 2}],
         "expect": [{"measure": "nodeHours", "against": "firstAlone", "times": 0.6}]}


def simulate(tmp_path, *arguments, **changes):
    path = tmp_path / "study.json5"
    path.write_text(json.dumps({**STUDY, **changes}))
    return run("simulate", path, "--seed", "7", "--json", *arguments)


def test_two_little_used_sites_share_one_server_and_a_seed_repeats_itself(tmp_path):
    result = simulate(tmp_path)
    assert result.returncode == 0 and result.stdout == simulate(tmp_path).stdout
    hours = {row["policy"]: round(row["nodeHours"], 1) for row in json.loads(result.stdout)["rows"]}
    assert (hours["mesh"], hours["firstAlone"], hours["oracle"]) == (1, 2, 1)
    assert "a study: small" in run("check", tmp_path / "study.json5").stdout
    missed = simulate(tmp_path, expect=[{"measure": "nodeHours", "against": "oracle", "times": 0.5}])
    assert missed.returncode == 1 and "at most 0.5 times oracle's" in missed.stderr


@pytest.mark.parametrize("head, ending", [("", "\n"), ("\ufeffTIMESTAMP,ContextTokens,GeneratedTokens\r\n", "\r\n")])
def test_a_recorded_trace_gives_the_sizes(tmp_path, head, ending):
    trace = tmp_path / "trace.csv"
    lines = [f"2023-11-16 18:{second // 60:02}:{second % 60:02}.6805900,0,2500" for second in range(200)]
    trace.write_bytes((head + ending.join(lines)).encode())
    # Four at once, each for 100 s.
    assert json.loads(simulate(tmp_path, "--requests", trace).stdout)["requests"] == pytest.approx(144, abs=2)
    trace.write_text("\n".join([*lines[:3], "noon,1,2"]))
    result = simulate(tmp_path, "--requests", trace)
    assert result.returncode == 2 and "trace.csv:4" in result.stderr


@pytest.mark.parametrize("changes, words", [
    ({"rush": {"site": "z", "atHour": 0, "hours": 1, "requests": 1}}, "one of the study's sites"),
    ({"hours": 336, "sites": [{"name": "a", "peak": 1000}]}, "allowed for these hours")])
def test_a_bad_study_is_refused(tmp_path, changes, words):
    result = simulate(tmp_path, **changes)
    assert result.returncode == 2 and words in result.stderr

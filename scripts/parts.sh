# shellcheck shell=sh
# Runs the parts of scripts/test, keeps their logs, and reports on them. Read it with `.`, after lib.sh.

logs=$PWD/.build-logs
times=$logs/times
started=$(date +%s)
failed_parts=

clear_logs() {
    rm -rf "$logs"
    mkdir -p "$logs"
    : >"$times"
}

log_of() { printf '%s/%s.log' "$logs" "$(printf '%s' "$1" | tr ' /' '--')"; }

# Runs a command, and writes its wall time and CPU time beside its log. The kernel adds a process's CPU time to that of the parent that
# waits for it, so a process that outlives its parent is not counted.
timed() ( # log command...
    usage=$1.usage
    shift
    from=$(date +%s)
    status=0
    ("$@") || status=$?
    # The second line has the children's user and system time, as in `1m2.5s 0m3.1s`.
    times >"$usage.times"
    awk -F '[ms ]+' -v wall="$(($(date +%s) - from))" 'NR == 2 { printf "%d %.0f\n", wall, 60 * ($1 + $3) + $2 + $4 }' \
        "$usage.times" >"$usage"
    exit "$status"
)

# Runs a command under a name, shows its output, keeps it in a log, and notes the time taken. The run goes on if it fails.
part() { # name command...
    name=$1
    shift
    say ""
    say "== $name"
    pipe=$logs/pipe
    mkfifo "$pipe"
    tee "$(log_of "$name")" <"$pipe" &
    copier=$!
    status=0
    timed "$(log_of "$name")" "$@" >"$pipe" 2>&1 </dev/null || status=$?
    wait "$copier"
    rm -f "$pipe"
    record "$name" "$status"
}

# Starts a command beside the parts that follow. `finish` waits for it, and shows the end of its output.
begin() { # name command...
    log=$(log_of "$1")
    shift
    # shellcheck disable=SC2094
    timed "$log" "$@" >"$log" 2>&1 </dev/null &
    echo "$!" >"$log.pid"
}

finish() { # name
    say ""
    say "== $1"
    log=$(log_of "$1")
    status=0
    wait "$(cat "$log.pid")" || status=$?
    if [ "$status" -eq 0 ]; then tail -n 1 "$log" >&2; else tail -n 100 "$log" >&2; fi
    record "$1" "$status"
}

# Runs a command on what all else leaves of the processors. (The compiler sets its own niceness, so `nice` does nothing.)
when_idle() { # command...
    # The parent of this `sh` is the subshell that `timed` has started.
    sh -c 'chrt --idle --pid 0 "$PPID"'
    "$@"
}

record() { # name status
    printf '%s\t%s\t%s\n' "$1" "$(cat "$(log_of "$1").usage" 2>/dev/null || echo 0 0)" "$2" >>"$times"
    [ "$2" -eq 0 ] || failed_parts="${failed_parts:+$failed_parts, }$1"
}

has_failed() { case ", $failed_parts," in *", $1,"*) ;; *) return 1 ;; esac; }

# Ends the run if a part has failed that the later ones need.
require_parts() { # name...
    for needed in "$@"; do
        has_failed "$needed" || continue
        print_results
        print_failures
        fail "cannot go on without the part \"$needed\""
    done
}

# Each part with its wall time and CPU time, and its test runner's last word.
print_results() {
    say ""
    say "$(printf '%-32s %7s %7s' "" wall CPU)"
    total_cpu_seconds=0
    while IFS='	' read -r name seconds status; do
        cpu_seconds=${seconds#* }
        total_cpu_seconds=$((total_cpu_seconds + cpu_seconds))
        counts=$(sed -nE 's/^(.*[0-9] (passed|failed|skipped).*) in [0-9.]+s.*/\1/p; s/.*Test run with ([0-9]+ tests).*/\1/p' \
            "$(log_of "$name")" | tail -n 1)
        [ "$status" -eq 0 ] || counts="FAILED  $counts"
        say "$(printf '%-32s %5d s %5d s  %s' "$name" "${seconds% *}" "$cpu_seconds" "$counts")"
    done <"$times"
    say "$(printf '%-32s %5d s %5d s' total "$(($(date +%s) - started))" "$total_cpu_seconds")"
}

# The ten slowest tests of all parts, from pytest's output.
print_slowest() {
    say ""
    say "slowest tests:"
    sed -nE 's/^([0-9.]+)s (call|setup|teardown) +(.*)$/\1 \3 (\2)/p' "$logs"/*.log | sort -rn | head -n 10 |
        while read -r seconds test; do say "$(printf '%8.1f s  %s' "$seconds" "$test")"; done
}

# A reader who sees only the end of the output learns which tests failed.
print_failures() {
    while IFS='	' read -r name seconds status; do
        [ "$status" -ne 0 ] || continue
        log=$(log_of "$name")
        say ""
        say "FAILED: $name (exit $status); its output is in ${log#"$PWD"/}"
        grep -aE '✘|^(FAILED|ERROR) ' "$log" | cut -c 1-400 | head -n 20 >&2
    done <"$times"
}

# Prints what pytest, Swift Testing and `left_out` have reported as not run, each with its reason.
skipped_checks() {
    sed -nE 's/^(SKIPPED|LEFT OUT:) //p; s/^.* ((Test|Suite) .* skipped(\.|: .*))$/\1/p' "$logs"/*.log
}

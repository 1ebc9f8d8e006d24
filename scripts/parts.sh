# shellcheck shell=sh
# Runs the parts of scripts/test, keeps their logs, and reports on them. Read it with `.`, after lib.sh.

logs=$PWD/.build-logs
started=$(date +%s)
failed_parts=
total_cpu_seconds=0
total_passed=0
total_failed=0
total_skipped=0
# The process that draws the line of progress, while there is one.
watcher=

read_logs() { python3 scripts/read_logs.py "$@"; }
label() { printf '%-32s' "$1"; }

start_report() {
    rm -rf "$logs"
    mkdir -p "$logs"
    : >"$logs/failures"
    say "$(label "")    wall     CPU"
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

# Runs a command under a name, keeps its output in a log, and prints one line about it. The run goes on if it fails.
part() { # name command...
    name=$1
    shift
    log=$(log_of "$name")
    : >"$log"
    begin_line "$name" "$(date +%s)"
    status=0
    # In a subshell, or this shell's answer to Ctrl-C would go to the log.
    # shellcheck disable=SC2094
    (timed "$log" "$@") >"$log" 2>&1 </dev/null || status=$?
    end_line "$name" "$status"
}

# Starts a command beside the parts that follow. `finish` waits for it, and prints its line.
begin() { # name command...
    log=$(log_of "$1")
    shift
    : >"$log"
    # shellcheck disable=SC2094
    timed "$log" "$@" >"$log" 2>&1 </dev/null &
    echo "$! $(date +%s)" >"$log.process"
}

finish() { # name
    read -r process since <"$(log_of "$1").process"
    begin_line "$1" "$since"
    status=0
    wait "$process" || status=$?
    end_line "$1" "$status"
}

# Runs a command on what all else leaves of the processors. (The compiler sets its own niceness, so `nice` does nothing.)
when_idle() { # command...
    # The parent of this `sh` is the subshell that `timed` has started.
    sh -c 'chrt --idle --pid 0 "$PPID"'
    "$@"
}

# A terminal shows the part's progress. A file gets its name now, and the rest of the line when it ends.
begin_line() { # name start
    label "$1" >&2
    if [ -t 2 ] && [ "${TERM:-dumb}" != dumb ]; then
        python3 scripts/read_logs.py watch "$(log_of "$1")" "$(label "$1")" "$2" &
        watcher=$!
    fi
}

end_line() { # name status
    if [ -n "$watcher" ]; then
        # TERM is lost if it comes while the new process is still this shell, which traps it.
        kill -KILL "$watcher" 2>/dev/null || :
        wait "$watcher" 2>/dev/null || :
        watcher=
        printf '\r\033[K%s' "$(label "$1")" >&2
    fi
    log=$(log_of "$1")
    read_logs outcome "$log" "$2" >"$log.outcome"
    read -r passed failed skipped note <"$log.outcome"
    usage=$(cat "$log.usage" 2>/dev/null || echo 0 0)
    total_cpu_seconds=$((total_cpu_seconds + ${usage#* }))
    total_passed=$((total_passed + passed))
    total_failed=$((total_failed + failed))
    total_skipped=$((total_skipped + skipped))
    if [ "$2" -ne 0 ]; then
        note="FAILED${note:+: $note}"
        note_failure "$1" "$2"
    fi
    printf ' %5d s %5d s%.50s\n' "${usage% *}" "${usage#* }" "${note:+  $note}" >&2
}

# Failures are printed last, since many a reader sees only the end of the output.
note_failure() { # name status
    failed_parts="${failed_parts:+$failed_parts, }$1"
    log=$(log_of "$1")
    {
        printf '\nFAILED: %s (exit %s); its whole output is in %s\n' "$1" "$2" "${log#"$PWD"/}"
        read_logs failure "$log"
    } >>"$logs/failures"
}

has_failed() { case ", $failed_parts," in *", $1,"*) ;; *) return 1 ;; esac; }

# Ends the run if a part has failed that the later ones need.
require_parts() { # name...
    for needed in "$@"; do
        has_failed "$needed" || continue
        print_total
        end_run "cannot go on without the part \"$needed\""
    done
}

print_total() {
    printf '%s %5d s %5d s  logs are in %s\n' "$(label total)" "$(($(date +%s) - started))" "$total_cpu_seconds" "${logs#"$PWD"/}" >&2
}

# Writes what pytest, Swift Testing and `left_out` have reported as not run to a file, each with its reason. Prints the first ones.
print_skipped_checks() { # lines columns
    read_logs skipped "$logs"/*.log >"$logs/skipped"
    head -n "$1" "$logs/skipped" | sed 's/^/  /' | cut -c "1-$2" >&2
    further=$(($(wc -l <"$logs/skipped") - $1))
    [ "$further" -le 0 ] || say "  and $further more: see ${logs#"$PWD"/}/skipped"
}

has_skipped_checks() { [ -s "$logs/skipped" ]; }

# Prints the failures, and the closing line that CI reads. Fails if there is a complaint.
end_run() { # [complaint]
    cat "$logs/failures" >&2
    say ""
    [ $# -eq 0 ] || say "test: $1"
    closing="$total_passed passed, $total_failed failed"
    [ "$total_skipped" -eq 0 ] || closing="$closing, $total_skipped skipped"
    echo "$closing"
    [ $# -eq 0 ] || exit 1
}

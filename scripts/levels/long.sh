# shellcheck shell=sh
# The level --long of scripts/test, which reads this file. Each part runs alone, and takes under an hour on two cores.

list_parts() {
    printf '%s\n' unit-tests turns-on-slurm turns-on-pbs turns-on-one-machine globus slurm pbs vllm newest-servers \
        clients openid storms-1 storms-2 long-storm compatibility meshes ways-and-rules growth fuzzing
    simulations=$(scripts/simulate --long --list-parts) || return
    printf '%s\n' "$simulations" | sed 's/^/simulate-/'
}

check_pbs() { # argument...
    if [ -n "${OPENPBS:-}" ]; then scripts/check-pbs "$@"; else left_out "real OpenPBS: set OPENPBS, as scripts/check-pbs says"; fi
}

# A storm has nodes of the last release, whose program may be packed.
run_storms() { require xz && scripts/storm "$@"; }

# Installs what a part needs, beside the build. The scripts of the other parts do that themselves, or need nothing.
prepare_part() { # name
    case $1 in
    turns-on-slurm) scripts/check-slurm --prepare && scripts/check-vllm --prepare --all ;;
    turns-on-pbs) [ -z "${OPENPBS:-}" ] || { scripts/check-pbs --prepare && scripts/check-vllm --prepare --all; } ;;
    turns-on-one-machine | vllm | newest-servers) scripts/check-vllm --prepare --all ;;
    globus | clients | openid) "scripts/check-$1" --prepare ;;
    slurm) scripts/check-slurm --prepare && scripts/check-vllm --prepare && prepare_releases ;;
    pbs) [ -z "${OPENPBS:-}" ] || { scripts/check-pbs --prepare && prepare_releases; } ;;
    compatibility) prepare_releases ;;
    meshes) require chromium r-httr && scripts/real-llm prepare ;;
    esac
}

run_part() { # name
    case $1 in
    unit-tests) for_unit_tests swift_build --build-tests && (export IDLING_SEEDS=1000 && swift_test for_unit_tests) ;;
    turns-on-slurm) scripts/check-slurm -k six_real_models ;;
    turns-on-pbs) check_pbs -k six_real_models ;;
    turns-on-one-machine) scripts/check-vllm --all -k test_turns.py ;;
    globus | openid) "scripts/check-$1" ;;
    clients) scripts/check-clients -m long ;;
    slurm) scripts/check-slurm -m long -k "not six_real_models" ;;
    pbs) check_pbs -k "not six_real_models" ;;
    vllm) scripts/check-vllm --all -k "not test_turns.py" ;;
    newest-servers) scripts/check-vllm --newest -k "test_answers or test_faults or test_litellm or test_ollama or test_probes" ;;
    storms-1 | storms-2) run_storms --storms 10 ;;
    # Long enough to show what keeps growing.
    long-storm) run_storms --seconds 900 ;;
    compatibility) run_pytest Tests/Compatibility -n 2 -m long ;;
    meshes) run_mesh_tests 3 Tests/Mesh -m long ;;
    ways-and-rules) run_pytest Tests/Mesh/rules/test_ways_and_rules.py ;;
    growth) scripts/bench growth --program "$MESHNODE" --size 300 ;;
    fuzzing) scripts/fuzz --seconds 300 ;;
    simulate-*) scripts/simulate --program "$MESHNODE" --all --long --part "${1#simulate-}" ;;
    *) fail "the part \"$1\" has no command" ;;
    esac
}

# The unit tests and the fuzzers have builds of their own.
uses_release() { printf '%s\n' "$@" | grep -qvxE 'unit-tests|fuzzing'; } # name...

uses_pytest() { # name...
    for candidate in "$@"; do
        case $candidate in
        unit-tests | storms-* | long-storm | growth | fuzzing | simulate-*) ;;
        *) return 0 ;;
        esac
    done
    return 1
}

run_level() { # --list | [name...]
    all_parts=$(list_parts)
    if [ "${1:-}" = --list ]; then
        printf '%s\n' "$all_parts"
        exit 0
    fi
    require_listed "$all_parts" "$@"
    # shellcheck disable=SC2086
    [ $# -gt 0 ] || set -- $all_parts
    start_run

    export MESHNODE="$PWD/.build/release/meshnode"
    if uses_release "$@"; then begin "build" build_release meshnode; fi
    if uses_pytest "$@"; then install_test_needs xz; fi
    for chosen in "$@"; do
        if uses_pytest "$chosen"; then part "prepare $chosen" prepare_part "$chosen"; fi
    done
    if uses_release "$@"; then finish "build"; fi
    require_parts "build"

    for chosen in "$@"; do
        has_failed "prepare $chosen" || part "$chosen" run_part "$chosen"
    done
}

print_level_left_out() { # [name...]
    [ $# -eq 0 ] || say "  the other parts of scripts/test --long --list"
    say "  scripts/test --all: all shorter tests"
}

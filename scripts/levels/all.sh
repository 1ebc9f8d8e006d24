# shellcheck shell=sh
# The level --all of scripts/test, which reads this file. It is CI.

# Each step of `run_steps` belongs to one or more of these jobs. One machine runs them interleaved, and the hosted workflow side by side.
list_jobs() { printf '%s\n' sources meshes release real-programs; }
jobs_with_program="meshes release real-programs"
# Empty for all jobs.
chosen_job=

# Runs a step, unless a job was chosen that is none of these.
in_jobs() { # jobs command...
    case " $1 " in *" $chosen_job "*) ;; *) [ -z "$chosen_job" ] || return 0 ;; esac
    shift
    "$@"
}

# The build of `for_unit_tests` without optimization, which takes a third less time.
for_quick_unit_tests() { for_unit_tests "$@" -Xswiftc -Onone -Xswiftc -no-emit-module-separately-wmo; }

# The compiler takes about 8 % less time with this allocator. Never run the program with it: its users have that of the C library.
with_jemalloc() ( # command...
    export LD_PRELOAD=libjemalloc.so.2 MALLOC_CONF=thp:always,metadata_thp:always
    "$@"
)

prepare_checks() { # name...
    for check in "$@"; do "scripts/check-$check" --prepare || return; done
}

run_steps() { # argument of pytest...
    export MESHNODE="$PWD/.build/release/meshnode"
    require jemalloc
    in_jobs "$jobs_with_program" begin "build" with_jemalloc build_release meshnode
    in_jobs sources begin "build tests" when_idle with_jemalloc for_quick_unit_tests swift_build --build-tests

    # These need no program, so they run beside its build.
    install_suite_needs soffice r-httr
    in_jobs real-programs part "real programs" prepare_checks clients slurm
    in_jobs meshes part "optional programs" prepare_optional_programs
    in_jobs sources part "lint" scripts/lint
    in_jobs sources part "function tests" run_pytest Tests/Functions
    in_jobs sources part "storm checker tests" run_pytest Tests/Storm
    in_jobs sources part "script tests" run_pytest Tests/Scripts
    # The mesh tests read the website.
    in_jobs meshes part "manual" scripts/docs
    in_jobs "$jobs_with_program" finish "build"
    in_jobs release part "released programs" prepare_releases
    require_parts "build" "real programs" "released programs"

    in_jobs release begin "simulations" when_idle scripts/simulate --program "$MESHNODE"
    in_jobs meshes part "mesh tests" run_mesh_tests 5 Tests/Mesh -m "not long" "$@"
    # These tests mostly wait, in a network of their own.
    in_jobs real-programs begin "real Slurm" scripts/check-slurm -m "not long"
    in_jobs release part "compatibility tests" run_pytest Tests/Compatibility -n 3 --dist loadfile -m "not long"
    in_jobs release part "budgets" scripts/bench budgets --program "$MESHNODE"
    in_jobs release begin "storm" scripts/storm --seed 1
    in_jobs real-programs part "real clients" scripts/check-clients -m "not long"
    in_jobs release finish "storm"
    in_jobs real-programs finish "real Slurm"
    in_jobs release finish "simulations"
    # It links the program again, so nothing may run that any more.
    in_jobs release begin "tarball" scripts/check-tarball
    in_jobs sources run_quick_unit_tests for_quick_unit_tests
    in_jobs release finish "tarball"
}

# Empty if arguments select the mesh tests.
cell_seed=

run_level() { # --list | [--job name] [argument of pytest...]
    case ${1:-} in
    --list)
        list_jobs
        exit 0
        ;;
    --job)
        chosen_job=${2:-}
        require_listed "$(list_jobs)" "$chosen_job"
        shift 2
        ;;
    esac
    mesh_arguments=$*
    if [ $# -eq 0 ]; then
        cell_seed=$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')
        set -- "--cell-seed=$cell_seed"
    fi
    start_run
    run_steps "$@"
}

print_level_left_out() {
    [ -z "$chosen_job" ] || say "  the jobs other than $chosen_job"
    if [ -n "$cell_seed" ]; then
        in_jobs meshes say "  most cells of test_ways_and_rules.py; for the same ones again:"
        in_jobs meshes say "    scripts/test --all --job meshes --cell-seed=$cell_seed -k test_cell"
    else
        say "  the mesh tests that these arguments do not select: $mesh_arguments"
    fi
}

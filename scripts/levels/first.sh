# shellcheck shell=sh
# The first level of scripts/test, which reads this file. It shares the build of scripts/demo.

# Prints the tests of Tests/Mesh/first_level.txt, as arguments for pytest. It then collects no other file.
listed_mesh_tests() { sed -n 's|^  *|Tests/Mesh/|p' Tests/Mesh/first_level.txt | LC_ALL=C sort -u; }

run_level() { # [argument of pytest...]
    start_run
    export MESHNODE="$PWD/.build-demo/release/meshnode"
    begin "build" unoptimized swift_build --product meshnode
    if [ $# -eq 0 ]; then
        install_test_needs
        part "optional programs" prepare_fips
        # shellcheck disable=SC2046
        set -- $(listed_mesh_tests)
    else
        install_suite_needs
        part "optional programs" prepare_optional_programs
        set -- Tests/Mesh -m "not long" "$@"
    fi
    finish "build"
    require_parts "build"

    # Not `when_idle`: on a busy machine it would never end.
    begin "build tests" unoptimized swift_build --build-tests
    part "mesh tests" run_mesh_tests 3 "$@"
    run_quick_unit_tests unoptimized
}

print_level_left_out() { # [argument of pytest...]
    if [ $# -eq 0 ]; then
        say "  the mesh tests that Tests/Mesh/first_level.txt does not name"
    else
        say "  the mesh tests that these arguments do not select: $*"
    fi
    say "  scripts/test --all: these, linters, compatibility, simulations, budgets, real Slurm and clients"
}

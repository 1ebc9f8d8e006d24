# shellcheck shell=sh
# Installs real programs for the scripts `check-*`, each into a directory of its own. Read it with `.`, after lib.sh, and call
# `prepare_python` first.

uv_home=$PWD/.build-uv
uv_version=0.13.15

# Runs `install_KIND`, which finds the directory in `place`, unless the same things are there already.
provide() { # directory kind thing...
    place=$1
    kind=$2
    shift 2
    [ "$(cat "$place/installed" 2>/dev/null)" != "$*" ] || return 0
    say "Installing: $*"
    rm -rf "$place"
    "install_$kind" "$@" >&2
    printf '%s\n' "$*" >"$place/installed"
}

# The system's Python may have no pip.
run_pip() { "${venv:?}/bin/python" -m pip "$@"; }

pip_setting() { # name
    run_pip config list | sed -n "s/^\(:env:\|global\|install\)\.$1='\(.*\)'\$/\2/p" | head -n 1
}

install_uv() { run_pip install -q --disable-pip-version-check --no-input --root-user-action ignore --target "$place" "$@"; }

# uv takes a fraction of pip's time, but does not read pip's settings.
install_pypi() {
    # The subshell keeps `place`.
    (provide "$uv_home" uv "uv==$uv_version")
    index=$(pip_setting index-url)
    links=$(pip_setting find-links)
    "$uv_home/bin/uv" venv -q --python python3 "$place"
    "$uv_home/bin/uv" pip install -q --python "$place" ${index:+--default-index "$index"} ${links:+--find-links "$links"} "$@"
}

install_conda() { micromamba create -q -y -p "$place" --override-channels -c conda-forge "$@"; }

newest_on_pypi() { run_pip index versions "$1" 2>/dev/null | sed -n '1s/.*(\(.*\))$/\1/p' | grep . || fail "PyPI has no version of $1"; } # package

newest_on_conda() { # specification
    micromamba search --override-channels -c conda-forge --json "$1" |
        sed -n 's/^ *"version": "\([^"]*\)".*/\1/p' | sort -V | tail -n 1 | grep . || fail "conda-forge has no version of $1"
}

# Shared by scripts/demo, scripts/test, scripts/real-llm and Benchmarks. POSIX sh; read with `.`, not run.
# Whoever reads it has set `root` to the top of the checkout and gone there.

# The oldest compiler that builds this package.
swift_major=6
swift_minor=3

say() { printf '%s\n' "$*" >&2; }
fail() {
    say "$(basename "$0"): $*"
    exit 1
}
# Reports a check that did not run. scripts/test lists these at its end, and fails for them with --all.
left_out() { say "LEFT OUT: $*"; }
have() { command -v "$1" >/dev/null 2>&1; }

# Prints the IDs of a process's children, of their children, and so on.
descendants() { # pid
    for child in $(grep -ls "^PPid:[[:space:]]*$1\$" /proc/[0-9]*/status | cut -d / -f 3); do
        echo "$child"
        descendants "$child"
    done
}

# What a script starts in the background ignores Ctrl-C, and would go on after the script's end.
stop_children_at_exit() {
    # shellcheck disable=SC2046
    trap 'kill $(descendants $$) 2>/dev/null || :' EXIT
    trap 'say ""; say "Interrupted. What is built is kept: run this again to go on."; exit 130' INT
    trap 'exit 143' TERM HUP
}

require_swift() {
    # Swiftly puts the toolchain here and changes the login shell's PATH only.
    swiftly_bin="${SWIFTLY_BIN_DIR:-${HOME:-/root}/.local/share/swiftly/bin}"
    if ! have swift && [ -x "$swiftly_bin/swift" ]; then
        PATH="$swiftly_bin:$PATH"
        export PATH
    fi
    if ! have swift; then
        say "Swift is not installed (or not on the PATH). Get Swift $swift_major.$swift_minor or later:"
        say "    https://www.swift.org/install/linux/"
        exit 1
    fi
    swift_version=$(swift --version 2>/dev/null |
        sed -n 's/.*Swift version \([0-9][0-9]*\)\.\([0-9][0-9]*\).*/\1 \2/p' | head -n 1)
    [ -n "$swift_version" ] || fail "cannot read the output of \`swift --version\`; try it yourself to see what is wrong"
    if [ "${swift_version% *}" -lt "$swift_major" ] ||
        { [ "${swift_version% *}" -eq "$swift_major" ] && [ "${swift_version#* }" -lt "$swift_minor" ]; }; then
        say "Swift ${swift_version% *}.${swift_version#* } is too old; this needs Swift $swift_major.$swift_minor or later:"
        say "    https://www.swift.org/install/linux/"
        exit 1
    fi
}

# What may be missing: how to see whether it is there, and what each packager calls it.

have_header() {
    for place in "/usr/include/$1" /usr/include/*/"$1" "/usr/local/include/$1"; do
        [ -e "$place" ] && return 0
    done
    return 1
}

have_need() {
    case $1 in
    openssl) have_header openssl/ssl.h ;;
    libcurl) have_header curl/curl.h ;;
    sqlite) have_header sqlite3.h ;;
    pkg-config) have pkg-config ;;
    python) have python3 && python3 -c 'import ensurepip, venv' >/dev/null 2>&1 ;;
    openssl-command) have openssl ;;
    chromium) have chromium || have chromium-browser ;;
    r-httr) Rscript -e 'library(httr)' >/dev/null 2>&1 ;;
    nginx) have nginx || [ -x /usr/sbin/nginx ] ;;
    ip | nft | rabbitmq-server) have "$1" || [ -x "/usr/sbin/$1" ] ;;
    # A job's login shell finds only the system's Python.
    openpbs) ls /usr/lib/postgresql/*/bin/postgres /usr/lib/*/libhwloc.so.15 /usr/lib/*/libical.so.3 /usr/lib/*/libcjson.so.1 \
        /usr/lib/*/libedit.so.2 /usr/lib/*/libpq.so /usr/lib/*/libpython3*.so /usr/bin/pgrep >/dev/null 2>&1 ;;
    openpbs-build) ls /usr/bin/swig /usr/bin/libtoolize /usr/include/hwloc.h /usr/include/libical /usr/include/tk \
        /usr/include/cjson /usr/include/editline >/dev/null 2>&1 ;;
    slurm) ls /usr/bin/sbatch /usr/sbin/slurmctld /usr/sbin/slurmd /usr/sbin/munged /usr/bin/python3 >/dev/null 2>&1 ;;
    jemalloc) /sbin/ldconfig -p | grep -qF libjemalloc.so.2 ;;
    tzdata) [ -e /usr/share/zoneinfo/America/Chicago ] ;;
    lemonldap-ng)
        have plackup && [ -d /usr/share/lemonldap-ng/portal/templates ] &&
            perl -MCrypt::OpenSSL::Bignum -MIO::String -MString::Random -e 1 2>/dev/null
        ;;
    *) have "$1" ;;
    esac
}

package_name() { # need packager
    case $1:$2 in
    openssl:apt) echo libssl-dev ;;
    openssl:dnf) echo openssl-devel ;;
    openssl:zypper) echo libopenssl-devel ;;
    libcurl:apt) echo libcurl4-openssl-dev ;;
    libcurl:*) echo libcurl-devel ;;
    sqlite:apt) echo libsqlite3-dev ;;
    sqlite:dnf) echo sqlite-devel ;;
    sqlite:zypper) echo sqlite3-devel ;;
    pkg-config:dnf) echo pkgconf-pkg-config ;;
    python:apt) echo python3 python3-venv ;;
    python:*) echo python3 ;;
    openssl-command:*) echo openssl ;;
    taskset:*) echo util-linux ;;
    readelf:*) echo binutils ;;
    dh:*) echo debhelper ;;
    dpkg-buildpackage:*) echo dpkg-dev ;;
    rpmbuild:apt) echo rpm ;;
    rpmbuild:*) echo rpm-build ;;
    cc:*) echo gcc ;;
    systemd-nspawn:*) echo systemd-container ;;
    systemd-analyze:*) echo systemd ;;
    ip:apt | ip:zypper) echo iproute2 ;;
    ip:*) echo iproute ;;
    nft:*) echo nftables ;;
    soffice:*) echo libreoffice-calc ;;
    r-httr:apt) echo r-cran-httr ;;
    r-httr:*) echo R-httr ;;
    node:*) echo nodejs ;;
    tsc:apt) echo node-typescript ;;
    tsc:*) echo typescript ;;
    prometheus:dnf) echo golang-github-prometheus ;;
    prometheus:zypper) echo golang-github-prometheus-prometheus ;;
    softhsm2-util:apt) echo softhsm2 libengine-pkcs11-openssl ;;
    softhsm2-util:*) echo softhsm openssl-pkcs11 ;;
    openpbs:apt) echo postgresql libpq-dev libhwloc15 libical3 libcjson1 libedit2 libpython3-dev procps ;;
    openpbs-build:apt) echo g++ make autoconf automake libtool pkg-config swig python3-dev tcl-dev tk-dev zlib1g-dev libhwloc-dev \
        libx11-dev libxt-dev libxext-dev libxft-dev libedit-dev libical-dev libncurses-dev libexpat1-dev libssl-dev libcjson-dev ;;
    slurm:apt) echo slurmctld slurmd slurm-client munge python3 ;;
    slurm:dnf) echo slurm slurm-slurmctld slurm-slurmd munge ;;
    slurm:zypper) echo slurm slurm-node munge ;;
    jemalloc:apt | jemalloc:zypper) echo libjemalloc2 ;;
    xz:apt) echo xz-utils ;;
    tzdata:zypper) echo timezone ;;
    pgrep:apt | pgrep:zypper) echo procps ;;
    pgrep:*) echo procps-ng ;;
    # The second package of each is the lightest choice among alternative dependencies.
    glewlwyd:apt) echo glewlwyd dbconfig-sqlite3 ;;
    lemonldap-ng:apt)
        echo liblemonldap-ng-portal-perl lemonldap-ng-uwsgi-app
        # Only recommended, but the portal needs them.
        echo libcrypt-openssl-bignum-perl libio-string-perl libstring-random-perl
        ;;
    *) echo "$1" ;;
    esac
}

# Prints those of the needs that are missing.
missing_needs() {
    for need in "$@"; do
        have_need "$need" || printf '%s ' "$need"
    done
}

package_names() { # packager need...
    packager=$1
    shift
    for need in "$@"; do
        package_name "$need" "$packager"
    done | tr '\n' ' ' | sed 's/ *$//'
}

# Says what to run by hand for the needs given.
say_how_to_install() {
    say "Run one of these as root, then try again:"
    say "    apt-get install -y $(package_names apt "$@")"
    say "    dnf install -y $(package_names dnf "$@")"
    say "    zypper install -y $(package_names zypper "$@")"
}

# Installs what is missing where that can be done without a question; otherwise returns 1 with nothing changed.
try_install() {
    # shellcheck disable=SC2046
    set -- $(missing_needs "$@")
    [ $# -gt 0 ] || return 0
    have apt-get || return 1
    as_root=
    if [ "$(id -u)" -ne 0 ]; then
        have sudo && sudo -n true >/dev/null 2>&1 || return 1
        as_root="sudo -n"
    fi
    packages=$(package_names apt "$@")
    say "Installing: $packages"
    log=.build-install.log
    # RUNLEVEL=1 keeps a package from starting its service (nginx).
    # shellcheck disable=SC2086
    install_packages() {
        $as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 RUNLEVEL=1 \
            apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=120 $packages >>"$log" 2>&1 </dev/null
    }
    : >"$log"
    # A bare machine has no package lists yet, or stale ones.
    if ! install_packages; then
        $as_root apt-get update -q -o DPkg::Lock::Timeout=120 >>"$log" 2>&1 </dev/null
        if ! install_packages; then
            say "apt-get could not install them; the end of $log:"
            tail -n 15 "$log" >&2
            return 1
        fi
    fi
    # These packages start a server whatever RUNLEVEL says; the tests start their own.
    for service in glewlwyd prometheus rabbitmq-server; do
        case " $* " in *" $service "*) $as_root systemctl disable --now "$service" >>"$log" 2>&1 || : ;; esac
    done
    case " $* " in *" slurm "*) $as_root systemctl disable --now slurmctld slurmd munge >>"$log" 2>&1 || : ;; esac
    case " $* " in *" lemonldap-ng "*)
        for unit in handler-perl.service handler-perl.timer portal-perl.service portal-perl.timer; do
            $as_root systemctl disable --now "liblemonldap-ng-$unit" >>"$log" 2>&1 || :
        done
        ;;
    esac
    [ -z "$(missing_needs "$@")" ]
}

require() {
    try_install "$@" && return 0
    # shellcheck disable=SC2046
    set -- $(missing_needs "$@")
    say "Missing: $*"
    say_how_to_install "$@"
    exit 1
}

# shellcheck disable=SC2034
build_needs="openssl libcurl sqlite pkg-config"
# Of the first level of scripts/test. Its tests cannot find what other scripts install beyond this (Tests/testkit/levels.py).
# shellcheck disable=SC2034
test_needs="python node curl ip nft openssl-command tzdata"

# Benchmarks and scripts import the package Tests/testkit. The suites get this path from their pytest.ini.
export PYTHONPATH="$root/Tests${PYTHONPATH:+:$PYTHONPATH}"
# Packages are installed without bytecode. With this variable, which many container images set, each process would compile them again.
unset PYTHONDONTWRITEBYTECODE

# The tests' Python, with the packages that they need.
venv=$root/.build-venv
prepare_python() {
    cmp -s Tests/testkit/requirements.txt "$venv/installed" && return 0
    # The import writes the SDKs' bytecode. Otherwise all workers of pytest would compile them at the same time.
    prepare_environment "$venv" Tests/testkit/requirements.txt && "$venv/bin/python" -c 'import anthropic, openai'
}

# Prints the system's Python if it can stand in for python3. One that a version manager has compiled takes about a fourth more time.
fastest_python() {
    print_version='import ensurepip, sys; print(sys.version_info[:2])'
    if [ "$(/usr/bin/python3 -c "$print_version" 2>/dev/null)" = "$(python3 -c "$print_version")" ]; then
        echo /usr/bin/python3
    else
        echo python3
    fi
}

prepare_environment() { # directory requirements
    cmp -s "$2" "$1/installed" && return 0
    "$(fastest_python)" -m venv --clear "$1" &&
        "$1/bin/python" -m pip install -q --disable-pip-version-check --no-input --no-compile -r "$2" >&2 &&
        cp "$2" "$1/installed"
}

# The router that benchmarks run beside MeshNode.
prepare_smg() {
    [ ! -x .build-smg/bin/smg ] || return 0
    python3 -m venv --clear .build-smg && .build-smg/bin/pip install -q smg==1.13.0 >&2
}

# With huge pages for its heap, the compiler takes about a seventh less time in a virtual machine.
swift_build() { GLIBC_TUNABLES=glibc.malloc.hugetlb=1${GLIBC_TUNABLES:+:$GLIBC_TUNABLES} swift build "$@"; }

# The build in .build-demo, which is ready soonest. The demo and the first level of scripts/test share it, and any difference in their
# options would compile everything again.
unoptimized() { # command...
    "$@" -c release --scratch-path .build-demo -debug-info-format none \
        -Xswiftc -Onone -Xswiftc -no-emit-module-separately-wmo -Xswiftc -enable-testing
}

# Builds a product in .build/release as packages have it: with Swift's runtime linked in, and checked for lost hops.
build_release() { # product [argument...]
    # Spread over the program, the functions of the request path take a fifth more time. Without gold, the build does without their order.
    if command -v ld.gold >/dev/null; then
        set -- "$@" -Xswiftc -use-ld=gold -Xlinker "--section-ordering-file=$root/scripts/link-order.txt"
    fi
    require python3
    # The modules that Package.swift compiles with the faulty pass, and where it makes them write their SIL.
    sil=$root/.build/sil
    mkdir -p "$sil/Transport" "$sil/Routing" "$sil/API"
    (
        export MESHNODE_SIL_DIRECTORY="$sil"
        swift_build -c release --static-swift-stdlib -Xswiftc -gline-tables-only --product "$@" >&2
    ) || return
    # The products of the benchmarks lack the module API. They are only measured.
    [ "$1" != meshnode ] || scripts/check-hops "$sil"/* >&2
}

# Exports MESHNODE: the program that it names already, or a release build.
require_program() {
    if [ -z "${MESHNODE:-}" ]; then
        require_swift
        # shellcheck disable=SC2086
        require $build_needs
        build_release meshnode
        MESHNODE=$root/.build/release/meshnode
    fi
    export MESHNODE
}

# Replaces this shell by a command in a network that has only loopback. Every process that it starts ends with it.
isolated() { # command...
    as_root=
    [ "$(id -u)" -eq 0 ] || as_root=--map-root-user
    PATH=$PATH:/usr/sbin:/sbin exec unshare --net --pid --kill-child --mount-proc ${as_root:+"$as_root"} \
        sh -c 'ip link set lo up && "$@"; exit $?' sh "$@"
}

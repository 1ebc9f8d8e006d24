# The program was built and laid out before (scripts/package, which gives stage and program_version): here it only becomes a package.
%global debug_package %{nil}
%global _build_id_links none
%global __brp_strip %{nil}

Name: meshnode
Version: %{program_version}
Release: 1
Summary: Node of a federation of sites that run language models
License: Apache-2.0
Requires: ca-certificates
# The converters of iconv, for tables that are not in UTF-8. RHEL has them in the first package, and SLES in the second.
Requires: (glibc-gconv-extra or glibc-locale-base)
Requires(pre): /usr/sbin/useradd

%description
Each site of a federation runs a node beside its inference servers. Nodes tell each other which models they offer and how loaded they are;
any node takes any request in the form of OpenAI's API and sends it to the best site.

After the installation, one command sets the node up. See /usr/share/doc/meshnode/docs/serve/install.md.

%install
cp -R %{stage}/. %{buildroot}/

%pre
getent group meshnode >/dev/null || groupadd --system meshnode
getent passwd meshnode >/dev/null ||
    useradd --system --gid meshnode --home-dir /var/lib/meshnode --no-create-home --shell /sbin/nologin --comment MeshNode meshnode
exit 0

%post
systemd-tmpfiles --create meshnode.conf >/dev/null 2>&1 || :
systemctl daemon-reload >/dev/null 2>&1 || :

%preun
# Removed, not upgraded.
if [ "$1" -eq 0 ]; then systemctl --no-reload disable --now meshnode.service meshnode.socket >/dev/null 2>&1 || :; fi

%postun
systemctl daemon-reload >/dev/null 2>&1 || :
# Upgraded: in-flight requests finish, then the new program starts. The port stays open meanwhile.
if [ "$1" -ge 1 ]; then systemctl try-restart meshnode.service >/dev/null 2>&1 || :; fi

%files
/usr/bin/meshnode
/usr/lib/systemd/system/meshnode.service
/usr/lib/systemd/system/meshnode.socket
/usr/lib/sysusers.d/meshnode.conf
/usr/lib/tmpfiles.d/meshnode.conf
/usr/share/doc/meshnode
/usr/share/man/man1/meshnode*
/usr/share/bash-completion/completions/meshnode
/usr/share/zsh/site-functions/_meshnode
/usr/share/fish/vendor_completions.d/meshnode.fish
%dir %attr(0750, meshnode, meshnode) /etc/meshnode
%config(noreplace) /etc/meshnode/example.json5
/etc/meshnode/state

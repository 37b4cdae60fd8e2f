#!/bin/sh
# install.sh PROGRAM PREFIX [DESTDIR] - what `make install` does, and what a package holds: the
# program, units, the user's description, manual pages, completion, examples and documents.
# Nothing is started, and no configuration is touched. Manual pages and completion are printed by
# the program "blockrepl" beside PROGRAM, which may be another architecture's.
set -eu
program=$1 prefix=$2 root=${3:-}
cd "$(dirname "$0")/../.."
own=$(dirname "$program")/blockrepl

put() { install -D -m 644 "$1" "$root$2"; }

install -D -m 755 "$program" "$root$prefix/bin/blockrepl"

# systemd finds units below these two alone.
case $prefix in
/usr | /usr/local) units=$prefix/lib/systemd/system users=$prefix/lib/sysusers.d rules=$prefix/lib/udev/rules.d ;;
*) units=/etc/systemd/system users=/etc/sysusers.d rules=/etc/udev/rules.d ;;
esac
for unit in blockrepl.service blockrepl.socket blockrepl-attach@.service blockrepl-docker.service blockrepl-shares.service; do
	put "deploy/systemd/$unit" "$units/$unit"
	sed -i "s,^\(Exec[A-Za-z]*=[-+]*\)blockrepl ,\1$prefix/bin/blockrepl ," "$root$units/$unit" # this one, should there be others
done
put deploy/systemd/50-blockrepl.preset "$units-preset/50-blockrepl.preset"
put deploy/systemd/sysusers.conf "$users/blockrepl.conf"
put deploy/systemd/59-blockrepl-shares.rules "$rules/59-blockrepl-shares.rules"

# Proxmox VE looks for plugins in this one place. Below another prefix, only a host with Proxmox VE gets the file.
if [ "$prefix" = /usr ] || [ -e "$root/usr/share/perl5/PVE/Storage.pm" ]; then
	plugin=/usr/share/perl5/PVE/Storage/Custom/BlockreplPlugin.pm
	put deploy/proxmox/BlockreplPlugin.pm $plugin
	sed -i "s,'/usr/bin/blockrepl','$prefix/bin/blockrepl'," "$root$plugin"
fi

# The same goes for libvirt's hooks.
if [ "$prefix" = /usr ] || [ -d "$root/etc/libvirt" ]; then
	hook=$root/etc/libvirt/hooks/qemu.d/blockrepl
	install -D -m 755 deploy/libvirt/hook "$hook"
	sed -i "s,blockrepl volume expect --libvirt,$prefix/bin/&," "$hook"
fi

share=$root$prefix/share
man=$share/man/man1
install -d "$man"
rm -f "$man/blockrepl.1.gz" "$man"/blockrepl-*.1.gz
"$own" man "$man"
gzip -9n "$man/blockrepl.1" "$man"/blockrepl-*.1

install -d "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d"
"$own" completion bash >"$share/bash-completion/completions/blockrepl"
"$own" completion zsh >"$share/zsh/site-functions/_blockrepl"
"$own" completion fish >"$share/fish/vendor_completions.d/blockrepl.fish"

doc=$prefix/share/doc/blockrepl
for file in deploy/examples/*; do put "$file" "$doc/examples/${file##*/}"; done
put deploy/systemd/lvm.conf "$doc/examples/lvm.conf"
for file in deploy/grafana/*; do put "$file" "$doc/grafana/${file##*/}"; done
for file in $(find deploy/ansible -type f); do put "$file" "$doc/${file#deploy/}"; done
# The manual links to the packages' READMEs for rare cases.
for file in *.md .github/*.md bench/README.md $(find docs -type f) $(find blockrepl cmd deploy -name README.md); do put "$file" "$doc/$file"; done
deploy/packages/licenses.sh >"$root$doc/copyright"

#!/bin/sh
# Prints the licences of all that is in the program: its own, those of the files that it embeds,
# of Go, and of each module that it links. A text that several share is printed once.
# An argument names the directory of another program than cmd/blockrepl.
set -eu
cd "$(dirname "$0")/../.."
seen=$(mktemp -d)
trap 'rm -rf "$seen"' EXIT

# part NAME FILE
part() {
	printf '\n\n%s\n' "==== $1"
	sum=$(sha256sum <"$2")
	same=$seen/${sum%% *}
	if [ -e "$same" ]; then
		printf '\n%s\n' "The same text as for $(cat "$same")."
	else
		printf '%s' "$1" >"$same"
		printf '\n'
		cat "$2"
	fi
}

echo "blockrepl comes under the Apache License 2.0, which follows. The program also holds the works"
echo "below it, each under its own licence."
part blockrepl LICENSE
for file in blockrepl/front/admin/web/assets/LICENSE.*; do part "${file##*/LICENSE.}" "$file"; done
part "Go $(go env GOVERSION | tr -d a-z)" "$(go env GOROOT)/LICENSE"
CGO_ENABLED=0 go list -C "${1:-cmd/blockrepl}" -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' . |
	sort -u >"$seen/modules"
while read -r path version dir; do
	found=
	for file in "$dir"/[Ll][Ii][Cc][Ee][Nn][SsCc][Ee]* "$dir"/COPYING* "$dir"/NOTICE* "$dir"/PATENTS* "$dir"/licenses/*; do
		[ -f "$file" ] || continue
		found=yes
		part "$path $version: ${file##*/}" "$file"
	done
	[ -n "$found" ] || { echo "licenses.sh: $path has no licence file of a known name: add the name to this script" >&2; exit 1; }
done <"$seen/modules"

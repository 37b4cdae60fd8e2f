#!/bin/sh
# release.sh BIN OUT VERSION - fills OUT with the packages of both architectures, the Helm chart and SHA256SUMS.
set -eu
bin=$1 out=$2 version=$3
cd "$(dirname "$0")/../.."
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for kind in deb rpm; do
	deploy/packages/build.sh "$bin" "$work/out" "$version" $kind amd64 arm64
done

# `helm package` would store the present time.
cp -R deploy/csi/chart "$work/blockrepl-csi"
sed -i -E "s/^(version|appVersion): .*/\1: $version/" "$work/blockrepl-csi/Chart.yaml"
sed -i -E "s/^(image: [^:]*):.*/\1:$version/" "$work/blockrepl-csi/values.yaml"
committed=$(git log -1 --format=%ct)
(cd "$work" && find blockrepl-csi -type f | LC_ALL=C sort >files &&
	tar -c -f chart.tar --format=ustar --mtime="@$committed" --owner=0 --group=0 --numeric-owner --mode=644 -T files)
gzip -9n <"$work/chart.tar" >"$work/out/blockrepl-csi-$version.tgz"

(cd "$work/out" && sha256sum -- *) | LC_ALL=C sort -k2 >"$work/SHA256SUMS"
mkdir -p "$out"
rm -f "$out"/blockrepl*
mv "$work"/out/* "$work/SHA256SUMS" "$out"
cat "$out/SHA256SUMS"

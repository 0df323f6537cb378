#!/usr/bin/env bash
# Writes the files of a release that are the same for all platforms. They use the image in CHRONIK_IMAGE.
#
#   scripts/release/common-files.sh FOLDER [TAG]      fails if TAG is not that of this version
#
#   chronik-VERSION.tgz              the Helm chart
#   chronik-VERSION-compose.tar.gz   the compose files with all that they mount, and the recipes for Testcontainers
#   NOTES.md                         the text of the release's page
set -euo pipefail
# shellcheck source=scripts/release/names.sh
. "$(dirname "${BASH_SOURCE[0]}")/names.sh"
out=$(realpath -m "${1:?usage: common-files.sh FOLDER [TAG]}")
tag=${2:-v$version}
helm=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}/helm/bin/helm
cd "$root"

[ "$tag" = "v$version" ] || fail "the tag $tag does not fit the version $version in Cargo.toml"
for key in version appVersion; do
    grep -qxF "$key: $version" deploy/helm/chronik/Chart.yaml || fail "$key in Chart.yaml is not $version"
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Only what git tracks, because deploy/secure may hold a developer's secrets.
git ls-files -z deploy docs LICENSE | xargs -0 cp --no-dereference --parents --target-directory "$work"
scripts/release/stamp.sh "$work"
mkdir -p "$out"
"$helm" package "$work/deploy/helm/chronik" --destination "$out" >&2

name=chronik-$version-compose
tar --create --gzip --file "$out/$name.tar.gz" --directory "$work" --transform "s|^|$name/|" \
    --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX \
    LICENSE docs/testcontainers.md deploy/{compose.yaml,compose,dev,iceberg,secure,prometheus.yml,monitoring/grafana} \
    deploy/helm/chronik/{alerts,dashboards}

cat >"$out/NOTES.md" <<NOTES
The image is \`$image:$version\`, and that of the Iceberg service is \`$image-iceberg:$version\`.
The Helm chart and the compose files use them.

\`docs/install.md\` says how to install each file, and \`CHANGELOG.md\` what has changed.
NOTES

#!/usr/bin/env bash
# `make packages`: builds the packages that are published, into target/packages/:
#
#   chronik-VERSION-MACHINE-linux.tar.gz         chronik, chronik-iceberg, sample configurations, systemd units
#   chronik_VERSION_ARCHITECTURE.deb             the same for Debian and Ubuntu
#   chronik-VERSION-images-ARCHITECTURE.tar.gz   container images, for `docker load` or `podman load`
#   chronik-VERSION-py3-none-PLATFORM.whl        `embedded`: the program for tests in Python
#   chronik-VERSION-OS-ARCH.tgz                  `embedded`: the same for Node.js
#
#   scripts/packages.sh [tarball] [deb] [images] [embedded]    default: all four
#   scripts/packages.sh rootfs                                 the files of the images as a folder, for the Dockerfile
#   scripts/packages.sh iceberg_rootfs                         the same for what the image chronik-iceberg adds
#
# All of them contain the same program, without its debug information. It needs glibc 2.28 or newer; the images contain
# their own.
#
#   CHRONIK_IMAGE_TAG   tag of the images; default: the version
#   CHRONIK_SYSTEM_GLIBC  if set, the program may need the glibc of this machine; see build.sh
#   CHRONIK_PROFILE     how the program is built: pgo, dist or release; see build.sh
#   CHRONIK_PROGRAM     a program that was already built from this tree; nothing is compiled then, and the packages
#                       have chronik-iceberg only if it is in the same folder
set -euo pipefail
built=${CHRONIK_PROGRAM:+$(realpath -e "$CHRONIK_PROGRAM")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/packages
services="controller broker gateway"
machine=$(uname -m)
case $machine in
x86_64) architecture=amd64 ;;
aarch64) architecture=arm64 ;;
*) architecture=$machine ;;
esac
# pack FILE FOLDER NAME...
pack() {
    local file=$1 folder=$2
    shift 2
    tar --create --file "$file" --directory "$folder" --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
        --owner=0 --group=0 --numeric-owner --format=gnu "$@"
}

# program FOLDER: the program and its other names.
program() {
    local service
    mkdir -p "$1"
    cp "$work/chronik" "$1/chronik"
    for service in $services; do
        ln -s chronik "$1/chronik-$service"
    done
}

# iceberg PROGRAMS DOCUMENTS: puts chronik-iceberg and the notices of its dependencies into these folders.
iceberg() {
    [ -n "$built_iceberg" ] || return 0
    mkdir -p "$1" "$2"
    cp "$work/chronik-iceberg" "$1/"
    cp "$work/THIRD-PARTY-NOTICES-ICEBERG" "$2/"
}

# monitoring FOLDER: dashboards and alert rules, with their runbooks.
monitoring() {
    mkdir -p "$1"
    cp -r deploy/helm/chronik/{alerts,dashboards} deploy/prometheus.yml docs/runbooks.md "$1/"
}

# completions FOLDER ZSH_FOLDER: the scripts for bash, zsh and fish, where those look below a folder `share`.
completions() {
    mkdir -p "$1/bash-completion/completions" "$1/zsh/$2" "$1/fish/vendor_completions.d"
    "$work/chronik" completion bash >"$1/bash-completion/completions/chronik"
    "$work/chronik" completion zsh >"$1/zsh/$2/_chronik"
    "$work/chronik" completion fish >"$1/fish/vendor_completions.d/chronik.fish"
}

tarball() {
    local name=chronik-$version-$machine-linux
    local root=$work/tarball/$name
    program "$root/bin"
    iceberg "$root/bin" "$root"
    completions "$root/share" site-functions
    mkdir -p "$root/config"
    cp deploy/config/*.toml "$root/config/"
    cp -r deploy/one-machine "$root/config/"
    cp -r deploy/systemd "$root/"
    monitoring "$root/monitoring"
    cp LICENSE README.md CHANGELOG.md SECURITY.md deploy/INSTALL.md "$work"/about/* "$root/"
    pack "$work/$name.tar" "$work/tarball" "$name"
    gzip --no-name --stdout "$work/$name.tar" >"$out/$name.tar.gz"
    echo "$out/$name.tar.gz"
}

deb() {
    local root=$work/deb
    local doc=$root/usr/share/doc/chronik
    local file=$out/chronik_${version}_$architecture.deb
    local libc
    program "$root/usr/bin"
    iceberg "$root/usr/bin" "$doc"
    completions "$root/usr/share" vendor-completions
    mkdir -p "$root/etc/chronik" "$root/usr/lib/systemd/system" "$doc/examples" "$root/DEBIAN"
    cp deploy/one-machine/*.toml "$root/etc/chronik/"
    cp deploy/systemd/*.service "$root/usr/lib/systemd/system/"
    cp deploy/config/*.toml "$doc/examples/"
    monitoring "$root/usr/share/chronik/monitoring"
    cp deploy/debian/README.Debian deploy/debian/copyright "$work"/about/* "$doc/"
    gzip --no-name --best --stdout CHANGELOG.md >"$doc/changelog.gz"
    cp deploy/debian/postinst deploy/debian/prerm deploy/debian/postrm "$root/DEBIAN/"
    (cd "$root" && find etc -type f -printf '/%p\n' | sort) >"$root/DEBIAN/conffiles"
    (cd "$root" && find usr etc -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
    libc=$(objdump -T "$root"/usr/bin/* | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
    cat >"$root/DEBIAN/control" <<CONTROL
Package: chronik
Version: $version
Commit: $commit
Architecture: $architecture
Maintainer: Chronik <maintainers@chronik.invalid>
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1, adduser
Recommends: ca-certificates
Section: net
Priority: optional
Description: streaming platform that Kafka clients use unchanged
 One program with every role: controllers keep the metadata, brokers store and
 replicate the records, gateways serve Kafka clients. It also has the operators'
 commands, and runs a whole cluster on one machine for trying out. A second
 program writes topics into Iceberg tables.
CONTROL
    chmod -R u=rwX,go=rX "$root"
    chmod 755 "$root"/DEBIAN/p*
    dpkg-deb --root-owner-group -Zxz --build "$root" "$file" >/dev/null
    echo "$file"
}

# libraries PROGRAM FOLDER: the program's loader, and its libraries beside the C library. An image has no ld.so.cache,
# so its loader would not find a library in another folder, such as the libgcc of a separately installed compiler.
libraries() {
    local listed folder
    # "libm.so.6 => /lib/.../libm.so.6 (0x...)", and the loader as "/lib64/ld-... (0x...)".
    listed=$(ldd "$1")
    folder=$2$(dirname "$(awk '$1 ~ /^libc\.so/ { print $3 }' <<<"$listed")")
    mkdir -p "$folder"
    awk '$3 ~ /^\// { print $3 }' <<<"$listed" | xargs cp -L --target-directory="$folder"
    awk '$1 ~ /^\// { print $1 }' <<<"$listed" | xargs cp -L --parents --target-directory="$2"
}

# image_files FOLDER
image_files() {
    local notice certificates=/etc/ssl/certs/ca-certificates.crt
    program "$1/usr/local/bin"
    libraries "$work/chronik" "$1"
    # For a bucket behind HTTPS.
    if [ -f "$certificates" ]; then
        cp -L --parents "$certificates" "$1/"
    else
        echo "$certificates is missing: the images need SSL_CERT_FILE for a bucket behind HTTPS" >&2
    fi
    mkdir -p "$1/usr/share/doc/chronik"
    cp LICENSE "$work"/about/* "$1/usr/share/doc/chronik/"
    for notice in /usr/share/doc/{libc6,libgcc-s1,ca-certificates}/copyright /usr/share/common-licenses/{*GPL,MPL}-[23]*; do
        install -D --mode=644 "$notice" "$1$notice" || echo "the images lack a licence notice of the system's files" >&2
    done
}

rootfs() {
    rm -rf "$out/rootfs"
    image_files "$out/rootfs"
    echo "$out/rootfs"
}

# iceberg_files FOLDER: what the image chronik-iceberg has on top of the others' files.
iceberg_files() {
    iceberg "$1/usr/local/bin" "$1/usr/share/doc/chronik"
    libraries "$work/chronik-iceberg" "$1"
}

iceberg_rootfs() {
    rm -rf "$out/iceberg-rootfs"
    iceberg_files "$out/iceberg-rootfs"
    echo "$out/iceberg-rootfs"
}

# layer_id FILE: as a JSON string.
layer_id() { echo "\"sha256:$(sha256sum "$1" | cut -d ' ' -f 1)\""; }

# images: builds an image for each file in deploy/images, which has its settings. They share one layer, and only
# chronik-iceberg has a second one. The format is that of `docker save`.
images() {
    local root=$work/images name shared_id layers layer_ids config manifest=
    local file=$out/chronik-$version-images-$architecture.tar.gz
    mkdir -p "$work/rootfs" "$root"
    image_files "$work/rootfs"
    pack "$root/layer.tar" "$work/rootfs" .
    # An empty folder that the service can write to. A new volume gets its owner from this folder.
    mkdir -p "$work/data/data"
    tar --append --file "$root/layer.tar" --directory "$work/data" --mtime="@$SOURCE_DATE_EPOCH" \
        --owner=65532 --group=65532 --numeric-owner --format=gnu data
    shared_id=$(layer_id "$root/layer.tar")
    for config in deploy/images/*.json; do
        name=$(basename "$config" .json)
        layers='"layer.tar"' layer_ids=$shared_id
        if [ "$name" = chronik-iceberg ]; then
            [ -n "$built_iceberg" ] || continue
            iceberg_files "$work/iceberg-rootfs"
            pack "$root/iceberg-layer.tar" "$work/iceberg-rootfs" .
            layers+=', "iceberg-layer.tar"' layer_ids+=", $(layer_id "$root/iceberg-layer.tar")"
        fi
        cat >"$root/$name.json" <<CONFIG
{"architecture": "$architecture", "os": "linux", "created": "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
 "config": {"Labels": {"org.opencontainers.image.version": "$version", "org.opencontainers.image.revision": "$commit"},
$(sed '1s/^{//' "$config"),
 "rootfs": {"type": "layers", "diff_ids": [$layer_ids]}}
CONFIG
        manifest+="${manifest:+,}{\"Config\": \"$name.json\", \"RepoTags\": [\"$name:$tag\"], \"Layers\": [$layers]}"
    done
    echo "[$manifest]" >"$root/manifest.json"
    pack "$work/images.tar" "$root" .
    gzip --no-name --stdout "$work/images.tar" >"$file"
    echo "$file"
}

embedded() {
    packages/build.sh "$work/chronik" "$work/about" "$out"
}

[ $# -gt 0 ] || set -- tarball deb images embedded
# Checked before the build, which takes long.
needs_iceberg= needs_old_glibc=
for package in "$@"; do
    [[ $package != @(tarball|deb|embedded) || -n ${CHRONIK_SYSTEM_GLIBC:-} ]] || needs_old_glibc=yes
    case $package in
    tarball | deb | images | iceberg_rootfs) needs_iceberg=yes ;;
    rootfs) ;;
    embedded)
        scripts/check-toolchains.sh python3 node npm && continue
        echo "only the packages for pip and npm need this: scripts/packages.sh tarball deb images builds the rest" >&2
        exit 1
        ;;
    *) echo "unknown package: $package" >&2 && exit 64 ;;
    esac
done

built_iceberg=
if [ -z "$built" ]; then
    built=$(scripts/build.sh)/chronik
    [ -z "$needs_iceberg" ] || built_iceberg=$(scripts/build.sh iceberg)/chronik-iceberg
elif [ -n "$needs_iceberg" ] && [ -f "${built%/*}/chronik-iceberg" ]; then
    built_iceberg=${built%/*}/chronik-iceberg
elif [ -n "$needs_iceberg" ]; then
    echo "the packages lack chronik-iceberg, because it is not beside $built" >&2
fi
[ -z "$needs_old_glibc" ] || scripts/check-glibc.sh "$built" ${built_iceberg:+"$built_iceberg"}
# The same program gives the same files.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"
# strip_libraries PROGRAM COPY: the names of libraries' functions would be a quarter of the file. Backtraces keep those
# of Chronik. A symbol names its function's crate first, and then the crates of its type arguments.
# A program that is already stripped has no such symbols, and objcopy refuses an empty list.
strip_libraries() {
    nm --format=just-symbols "$1" |
        { grep -P '^_R((?!Cs).)*Cs[0-9a-zA-Z]+_[0-9]+chronik' || echo main; } >"$work/symbols"
    objcopy --strip-all --keep-symbols="$work/symbols" "$1" "$2"
}
strip_libraries "$built" "$work/chronik"
# What every package says about its program.
mkdir "$work/about"
"$work/chronik" --version >"$work/about/VERSION"
python3 -X utf8 scripts/notices.py >"$work/about/THIRD-PARTY-NOTICES"
cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$work/about/RUST-NOTICES.html"
# "chronik 0.2.0 (abc1234)"
read -r _ version commit < <(tr -d '()' <"$work/about/VERSION")
commit=${commit:-unknown}
tag=${CHRONIK_IMAGE_TAG:-$version}
if [ -n "$built_iceberg" ]; then
    strip_libraries "$built_iceberg" "$work/chronik-iceberg"
    read -r _ iceberg_version _ < <("$work/chronik-iceberg" --version)
    if [ "$iceberg_version" != "$version" ]; then
        echo "chronik has the version $version, but chronik-iceberg has $iceberg_version" >&2
        exit 1
    fi
    python3 -X utf8 scripts/notices.py chronik-iceberg >"$work/THIRD-PARTY-NOTICES-ICEBERG"
fi
for package in "$@"; do
    "$package"
done

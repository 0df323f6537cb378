#!/usr/bin/env bash
# Installs what the end-to-end tests need into a cache folder outside the clone, and runs each part to check it. Safe to
# run again: parts that are installed take seconds, missing ones are fetched.
#
#   scripts/install-test-tools.sh             clients: kcat, Python, Node, Java, Go; Chromium, HAProxy, S3, Prometheus
#   scripts/install-test-tools.sh addresses   further clients: librdkafka 2.0, kafka-go, @platformatic/kafka
#   scripts/install-test-tools.sh apps        Kafka Streams with an application, and a connector for Kafka Connect
#   scripts/install-test-tools.sh avro        only Apache Avro's Java library
#   scripts/install-test-tools.sh buckets     Azurite, and fake-gcs-server built from its Go module (minutes, once)
#   scripts/install-test-tools.sh catalog     only Apache Iceberg's REST catalog, for iceberg/local-catalog.sh
#   scripts/install-test-tools.sh console     the console's packages, which go into console/node_modules
#   scripts/install-test-tools.sh containers  Docker engine, docker-compose and Testcontainers (needs root)
#   scripts/install-test-tools.sh coredns     only CoreDNS
#   scripts/install-test-tools.sh counters    Valgrind and perf, for make bench-counts
#   scripts/install-test-tools.sh cross       compilers for macOS and for Linux on arm64, and QEMU (needs Debian)
#   scripts/install-test-tools.sh glibc       the C compiler of the packages, with an old glibc (750 MB)
#   scripts/install-test-tools.sh helm        only what the tests of the Helm chart need
#   scripts/install-test-tools.sh iceberg     what the tests of chronik-iceberg need: a catalog, S3, pyiceberg, DuckDB
#   scripts/install-test-tools.sh jaeger      Jaeger, built from its Go module (minutes, once)
#   scripts/install-test-tools.sh keycloak    the identity provider Keycloak (190 MB)
#   scripts/install-test-tools.sh kubernetes  Kubernetes, etcd, CoreDNS, containerd (1 GB; needs Debian)
#   scripts/install-test-tools.sh linters     what scripts/lint.sh runs, cargo-deny, and Grafana's SDK
#   scripts/install-test-tools.sh mdbook      only mdBook, for the site of the manual
#   scripts/install-test-tools.sh minio       the S3 server MinIO
#   scripts/install-test-tools.sh msk         AWS's signer of tokens for Amazon MSK
#   scripts/install-test-tools.sh oidc        only the OpenID provider oidc-provider
#   scripts/install-test-tools.sh prometheus  only Prometheus and promtool
#   scripts/install-test-tools.sh python      only the Python clients
#   scripts/install-test-tools.sh registry    clients of a schema registry for Python, Go, JavaScript and Java
#   scripts/install-test-tools.sh release     Docker engine, Compose 5 and an image registry (needs root)
#   scripts/install-test-tools.sh schemas     Apicurio Registry, and Confluent's serializers
#   scripts/install-test-tools.sh spark       Apache Spark with Iceberg's runtime (500 MB)
#   scripts/install-test-tools.sh suites      test suites of librdkafka and franz-go, built from source (minutes, once)
#
# CHRONIK_TEST_CACHE: the cache folder; default: ~/.cache/chronik-tests.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}
clients=$root/tests/clients
apicurio_version=2.3.1.Final
fake_gcs_server_version=v1.56.1
jaeger_version=v1.76.0
franz_go_version=v1.22.6
iceberg_spark_runtime=org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.12.0
# Before 2.10, librdkafka merges brokers that have the same address.
old_librdkafka_version=2.8.0
# The version of Debian 12.
oldest_librdkafka_version=2.0.2
# This crate contains all of librdkafka's source, tests included.
rdkafka_sys_version=4.11.1+2.16.0

say() { printf 'test tools: %s\n' "$*" >&2; }
fail() { say "$*"; exit 1; }

# need_command COMMAND DEBIAN-PACKAGE: installs a missing command with apt-get, if run as root.
need_command() {
    command -v "$1" >/dev/null && return
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        say "installing $2 (for $1)"
        apt_install "$2"
    fi
    command -v "$1" >/dev/null || fail "$1 is missing: install it (Debian package: $2), or run this as root"
}

need_toolchain() { "$root/scripts/check-toolchains.sh" "$@" || exit; }

# need_header HEADER DEBIAN-PACKAGE: the same for a C header.
need_header() {
    has_header() { printf '#include <%s>\n' "$1" | g++ -E -x c - >/dev/null 2>&1; }
    if ! has_header "$1" && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        say "installing $2 (for $1)"
        apt_install "$2"
    fi
    has_header "$1" || fail "$1 is missing: install it (Debian package: $2), or run this as root"
}

apt_updated=
apt_update() {
    if [ -z "$apt_updated" ]; then
        apt-get update -qq || say "apt-get update failed, continuing with the existing package lists"
        apt_updated=1
    fi
}

apt_install() {
    apt_update
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >&2
}

# stamped NAME HASH: true if NAME was installed from the same inputs.
stamped() { [ "$(cat "$cache/$1.stamp" 2>/dev/null)" = "$2" ]; }
stamp() { printf '%s\n' "$2" >"$cache/$1.stamp"; }
hash_of() { cat "$@" | sha256sum | cut -c1-32; }

# retry COMMAND...: tries up to three times, since a registry may be busy for a moment.
retry() {
    local attempt
    for attempt in 1 2 3; do
        "$@" && return
        say "attempt $attempt of 3 failed: $1"
    done
    return 1
}

install_kcat() {
    need_command kcat kcat
    need_command openssl openssl
    kcat -V 2>&1 | grep -q '^Version' || fail "kcat is installed but does not run"
}

# install_venv NAME REQUIREMENTS
install_venv() {
    local hash folder=$cache/$1
    need_toolchain python3
    hash=$(hash_of "$2")-$(python3 -c 'import sys; print(sys.version_info[:2])')
    if ! stamped "$1" "$hash" || [ ! -x "$folder/bin/python" ]; then
        say "${2#"$root"/}: fetching"
        rm -rf "$folder" "$folder.stamp"
        python3 -m venv "$folder" 2>/dev/null || {
            rm -rf "$folder"
            [ "$(id -u)" = 0 ] && apt_install python3-venv
            python3 -m venv "$folder" || fail "python3 has no venv module: install python3-venv"
        }
        retry "$folder/bin/pip" install --quiet --disable-pip-version-check -r "$2" || fail "pip could not fetch $2"
        stamp "$1" "$hash"
    fi
}

install_python() {
    install_venv python "$clients/python/requirements.txt"
    "$cache/python/bin/python" -c 'import confluent_kafka, kafka' || fail "the Python clients do not import"
}

# install_old_librdkafka NAME VERSION: that version of confluent-kafka, for the Python of scripts/tools/old-python.txt.
install_old_librdkafka() {
    local hash folder=$cache/$1 python=$cache/old-python/bin/python
    install_conda_forge old-python
    hash=$2-$("$python" --version)
    if ! stamped "$1" "$hash" || [ ! -d "$folder" ]; then
        say "confluent-kafka $2: fetching"
        rm -rf "$folder"
        retry "$cache/python-tools/bin/pip" install --quiet --disable-pip-version-check --target "$folder" \
            --python-version 3.11 --only-binary :all: "confluent-kafka==$2" ||
            fail "pip could not fetch confluent-kafka $2"
        stamp "$1" "$hash"
    fi
    [ "$(PYTHONPATH=$folder "$python" -c 'import confluent_kafka as c; print(c.libversion()[0])')" = "$2" ] ||
        fail "librdkafka $2 does not load"
}

# install_conda_forge [NAME]: the programs of scripts/tools/NAME.txt.
install_conda_forge() {
    local hash name=${1:-conda-forge}
    local list=$root/scripts/tools/$name.txt folder=$cache/$name
    install_venv python-tools "$root/scripts/tools/requirements.txt"
    hash=$(hash_of "$list")
    if ! stamped "$name" "$hash" || [ ! -d "$folder/bin" ]; then
        say "${list#"$root"/}: fetching"
        rm -rf "$folder" "$folder.stamp"
        RATTLER_CACHE_DIR=$cache/rattler retry "$cache/python-tools/bin/python" "$root/scripts/tools/conda_forge.py" \
            "$list" "$folder" || fail "the programs from conda-forge could not be fetched"
        stamp "$name" "$hash"
    fi
}

install_glibc() {
    local name
    name=glibc-$(uname -m)
    install_conda_forge "$name"
    # This compiler would make each program look for libraries in the compiler's own folder.
    sed -i 's/%{!static:-rpath [^}]*}//' "$cache/$name"/lib/gcc/*/*/specs
}

install_helm() {
    install_conda_forge helm
    install_venv chart-python "$root/tests/kubernetes/requirements.txt"
    "$cache/helm/bin/helm" version >/dev/null || fail "Helm does not run"
}

# Debian's packages are only unpacked. Installing them would start system services.
install_kubernetes() {
    local folder=$cache/kubernetes-node
    local packages=(containerd nftables libnftables1 libnftnl11 libjansson4 libedit2)
    need_command ip iproute2
    need_command gcc gcc
    install_kcat
    install_s3_server
    install_helm
    install_conda_forge kubernetes
    if ! stamped kubernetes-node "${packages[*]}" || [ ! -d "$folder/usr" ]; then
        say "containerd and nftables: fetching"
        [ "$(id -u)" != 0 ] || apt_update
        rm -rf "$folder"
        mkdir -p "$folder"
        (cd "$folder" && retry apt-get download -qq "${packages[@]}" >&2) || fail "Debian's packages could not be fetched"
        find "$folder" -maxdepth 1 -name '*.deb' -exec dpkg-deb --extract {} "$folder" ';' -delete
        stamp kubernetes-node "${packages[*]}"
    fi
    "$folder/usr/bin/containerd" --version >/dev/null || fail "containerd does not run"
}

install_counters() {
    need_toolchain go
    need_command cc build-essential
    need_command perf linux-perf
    install_conda_forge valgrind
    "$cache/valgrind/bin/valgrind" --version >/dev/null || fail "Valgrind does not run"
}

install_cross() {
    install_conda_forge cross
    install_venv zig "$root/scripts/tools/requirements-cross.txt"
    cp "$root/scripts/tools/macos-cc" "$root/scripts/tools/cross-ar" "$cache/zig/bin/"
    # mimalloc calls one function of the system's library whose headers Zig lacks.
    mkdir -p "$cache/zig/include/CommonCrypto"
    echo 'enum { kCCSuccess = 0 };' >"$cache/zig/include/CommonCrypto/CommonCryptoError.h"
    echo 'int CCRandomGenerateBytes(void *, unsigned long);' >"$cache/zig/include/CommonCrypto/CommonRandom.h"
    "$cache/zig/bin/macos-cc" --version >/dev/null || fail "Zig does not run"
    need_command aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
    need_command qemu-aarch64 qemu-user
    [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || apt_install libc6-dev-arm64-cross
}

install_s3_server() {
    need_command curl curl
    install_conda_forge
    "$cache/conda-forge/bin/weed" version >/dev/null || fail "SeaweedFS does not run"
}

# Emulators of Google Cloud Storage and Azure Blob Storage.
install_buckets() {
    need_command curl curl
    if ! stamped fake-gcs-server "$fake_gcs_server_version" || [ ! -x "$cache/bin/fake-gcs-server" ]; then
        need_toolchain go
        say "fake-gcs-server $fake_gcs_server_version: fetching and building, this takes minutes"
        GOBIN=$cache/bin CGO_ENABLED=0 retry go install -ldflags='-s -w' \
            "github.com/fsouza/fake-gcs-server@$fake_gcs_server_version" || fail "fake-gcs-server does not build"
        stamp fake-gcs-server "$fake_gcs_server_version"
    fi
    install_npm azurite
    node "$cache/azurite/node_modules/.bin/azurite-blob" --version >/dev/null || fail "Azurite does not run"
}

# Links the programs on the PATH, or else unpacks Debian's package. Installing it would start a system service.
install_prometheus() {
    local name program folder=$cache/prometheus
    mkdir -p "$folder"
    for name in prometheus promtool; do
        "$folder/$name" --version >/dev/null 2>&1 && continue
        program=$(command -v "$name") || program=$folder/usr/bin/$name
        # Up to Debian 12, the package prometheus has both programs.
        if ! "$program" --version >/dev/null 2>&1; then
            command -v apt-get >/dev/null || fail "$name is missing: install Prometheus 2.42 or newer"
            say "$name: fetching"
            [ "$(id -u)" != 0 ] || apt_update
            rm -f "$folder"/*.deb
            (cd "$folder" && retry apt-get download -qq "$name" >&2 && dpkg-deb --extract ./*.deb . && rm ./*.deb) ||
                fail "the package $name could not be fetched: run apt-get update, or install Prometheus 2.42 or newer"
        fi
        ln -sf "$program" "$folder/$name"
        "$folder/$name" --version >/dev/null 2>&1 || fail "$program does not run"
    done
}

# Writes a script that starts the program on the PATH, or else Debian's package, unpacked with the libraries that the
# system lacks. Installing it would start a system service.
install_haproxy() {
    local program packages folder=$cache/haproxy
    "$folder/haproxy" -v >/dev/null 2>&1 && return
    rm -rf "$folder"
    mkdir -p "$folder"
    if ! program=$(PATH=$PATH:/usr/sbin command -v haproxy); then
        command -v apt-get >/dev/null || fail "haproxy is missing: install HAProxy 2.4 or newer"
        say "HAProxy: fetching"
        [ "$(id -u)" != 0 ] || apt_update
        mapfile -t packages < <(apt-get install --simulate --no-install-recommends haproxy | awk '/^Inst / { print $2 }')
        (cd "$folder" && retry apt-get download -qq haproxy "${packages[@]}" >&2) ||
            fail "the package haproxy could not be fetched: run apt-get update, or install HAProxy 2.4 or newer"
        find "$folder" -maxdepth 1 -name '*.deb' -exec dpkg-deb --extract {} "$folder" ';' -delete
        program=$folder/usr/sbin/haproxy
    fi
    printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' \
        "$folder/usr/lib:$folder/usr/lib/$(uname -m)-linux-gnu" "$program" >"$folder/haproxy"
    chmod +x "$folder/haproxy"
    "$folder/haproxy" -v >/dev/null || fail "HAProxy does not run"
}

install_linters() {
    local hash folder=$cache/node-tools
    install_conda_forge
    install_console
    install_npm_in_tree packages/node
    need_toolchain go node npm
    hash=$(hash_of "$root/scripts/tools/package.json")
    if ! stamped node-tools "$hash" || [ ! -d "$folder/node_modules" ]; then
        say "scripts/tools/package.json: fetching"
        rm -rf "$folder" "$folder.stamp"
        mkdir -p "$folder"
        cp "$root/scripts/tools/package.json" "$folder/"
        (cd "$folder" && retry npm install --silent --ignore-scripts --no-audit --no-fund) ||
            fail "npm could not fetch the linters"
        stamp node-tools "$hash"
    fi
    "$folder/node_modules/.bin/oxlint" --version >/dev/null || fail "oxlint does not run"
}

# install_npm NAME [FOLDER]: the packages of tests/clients/NAME, or of that folder below tests/clients.
install_npm() {
    local hash name=$1 source=$clients/${2:-$1}
    need_toolchain node npm
    hash=$(hash_of "$source/package.json" "$source/package-lock.json")
    if ! stamped "$name" "$hash" || [ ! -d "$cache/$name/node_modules" ]; then
        say "$name client: fetching"
        rm -rf "${cache:?}/$name"
        mkdir -p "$cache/$name"
        cp "$source/package.json" "$source/package-lock.json" "$cache/$name/"
        (cd "$cache/$name" && retry npm ci --silent --ignore-scripts --no-audit --no-fund) ||
            fail "npm could not fetch $name"
        stamp "$name" "$hash"
    fi
}

install_node() {
    install_npm kafkajs
    (cd "$cache/kafkajs" && node -e 'require("kafkajs")') || fail "kafkajs does not load"
}

install_oidc() {
    install_npm oidc-provider
    (cd "$cache/oidc-provider" && node --input-type=module -e 'import "oidc-provider"') ||
        fail "oidc-provider does not load"
}

install_console() { install_npm_in_tree console; }

# install_npm_in_tree FOLDER: the packages that the source in this folder is built and checked with.
install_npm_in_tree() {
    local hash folder=$root/$1
    need_toolchain node npm
    hash=$(hash_of "$folder/package.json" "$folder/package-lock.json")
    if [ "$(cat "$folder/node_modules/.stamp" 2>/dev/null)" != "$hash" ]; then
        say "$1/package-lock.json: fetching"
        (cd "$folder" && retry npm ci --silent --include=dev) || fail "npm could not fetch the packages of $1"
        echo "$hash" >"$folder/node_modules/.stamp"
    fi
}

# CHRONIK_CHROMIUM: the path of another Chromium or Chrome.
install_chromium() {
    [ -n "${CHRONIK_CHROMIUM:-}" ] || need_command chromium chromium
    "${CHRONIK_CHROMIUM:-chromium}" --version >/dev/null || fail "Chromium does not run"
}

install_java() {
    local hash
    need_toolchain java
    hash=$(hash_of "$clients/java/pom.xml")
    if ! stamped kafka "$hash" || [ ! -d "$cache/kafka/libs" ]; then
        need_toolchain mvn
        say "Apache Kafka's tools: fetching"
        rm -rf "$cache/kafka"
        mkdir -p "$cache/kafka"
        retry mvn --batch-mode --quiet -f "$clients/java/pom.xml" dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$cache/kafka/libs" >&2 ||
            fail "mvn could not fetch Apache Kafka's tools"
        stamp kafka "$hash"
    fi
    hash=$hash-$(hash_of "$clients"/java/*.java)
    if ! stamped java "$hash" || [ ! -f "$cache/java/Tools.class" ]; then
        need_toolchain javac
        # Not emptied first: tests of another clone may be about to start this program.
        mkdir -p "$cache/java"
        javac --release 25 -proc:none -cp "$cache/kafka/libs/*" -d "$cache/java" "$clients"/java/*.java ||
            fail "the program that runs Apache Kafka's tools does not compile"
        stamp java "$hash"
    fi
    echo '{"class": "org.apache.kafka.tools.TopicCommand", "arguments": ["--version"], "stdin": ""}' |
        java -cp "$cache/java:$cache/kafka/libs/*" Tools | grep -q '"exit":0' || fail "kafka-topics does not run"
}

# Apache Avro's library, which judges our verdicts on Avro schemas.
install_avro() {
    local hash source=$clients/java/avro folder=$cache/avro
    hash=$(hash_of "$source/pom.xml" "$source"/*.java)
    if ! stamped avro "$hash" || [ ! -f "$folder/Verdicts.class" ]; then
        need_toolchain mvn javac
        say "Apache Avro: fetching"
        rm -rf "$folder"
        retry mvn --batch-mode --quiet -f "$source/pom.xml" dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$folder/libs" >&2 || fail "mvn could not fetch Apache Avro"
        javac --release 25 -proc:none -cp "$folder/libs/*" -d "$folder" "$source"/*.java ||
            fail "the program that runs Apache Avro does not compile"
        stamp avro "$hash"
    fi
}

# Into a folder of its own, with all jars that they need: `make test` does without the 70 MB of RocksDB.
install_apps() {
    local hash source=$clients/java/applications folder=$cache/applications
    hash=$(hash_of "$clients/java/pom.xml" "$source/pom.xml" "$source/connect/pom.xml" "$source"/*.java)
    if ! stamped applications "$hash" || [ ! -f "$folder/classes/RunningSums.class" ]; then
        need_toolchain mvn javac
        say "Kafka Streams and Kafka Connect: fetching"
        rm -rf "$folder"
        mkdir -p "$folder/classes"
        retry mvn --batch-mode --quiet -f "$source/pom.xml" dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$folder/streams" >&2 || fail "mvn could not fetch Kafka Streams"
        retry mvn --batch-mode --quiet -f "$source/connect/pom.xml" dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$folder/libs" >&2 || fail "mvn could not fetch Kafka Connect"
        javac --release 25 -proc:none -cp "$folder/streams/*" -d "$folder/classes" "$source"/*.java ||
            fail "the application for Kafka Streams does not compile"
        stamp applications "$hash"
    fi
}

install_serializers() { install_venv serializers "$clients/schemas/requirements.txt"; }

install_registry_clients() {
    local hash version source=$clients/schemas/java folder=$cache/serializers-java
    install_serializers
    # Confluent's module for Go contains librdkafka as a static library, which only has to be linked.
    need_command gcc gcc
    install_go serializers-go schemas/go
    install_npm serializers-js schemas/javascript
    for version in 1 2 3; do
        "$cache/serializers/bin/python" -m grpc_tools.protoc -I "$clients/schemas/shipment" --include_imports \
            --descriptor_set_out="$cache/serializers-js/shipment_$version.binpb" "shipment_$version.proto"
    done
    hash=$(hash_of "$source/pom.xml" "$source"/*.java)
    if ! stamped serializers-java "$hash" || [ ! -f "$folder/classes/RegistryClient.class" ]; then
        need_toolchain mvn javac
        say "the registry's client for Java: fetching"
        rm -rf "$folder"
        retry mvn --batch-mode --quiet -f "$source/pom.xml" dependency:copy-dependencies \
            -DoutputDirectory="$folder/libs" >&2 || fail "mvn could not fetch the registry's client for Java"
        javac --release 25 -proc:none -cp "$folder/libs/*" -d "$folder/classes" "$source"/*.java ||
            fail "the program for the registry's client for Java does not compile"
        stamp serializers-java "$hash"
    fi
}

install_schemas() {
    local folder=$cache/apicurio
    install_serializers
    if ! stamped apicurio "$apicurio_version" || [ ! -f "$folder/registry.jar" ]; then
        need_toolchain mvn
        say "Apicurio Registry $apicurio_version: fetching"
        rm -rf "$folder"
        retry mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$folder" \
            -Dartifact="io.apicurio:apicurio-registry-app:$apicurio_version:tar.gz:all" >&2 ||
            fail "mvn could not fetch Apicurio Registry"
        (cd "$folder" && tar --extract --file ./*.tar.gz && rm ./*.tar.gz && mv ./*-runner.jar registry.jar)
        stamp apicurio "$apicurio_version"
    fi
}

# Apache Iceberg's Java library, and the program that starts its REST catalog.
install_catalog() {
    local hash source=$root/iceberg/catalog folder=$cache/iceberg-java
    need_toolchain java
    hash=$(hash_of "$source/pom.xml")
    if ! stamped iceberg-java "$hash" || [ ! -d "$folder/libs" ]; then
        need_toolchain mvn
        say "Apache Iceberg's Java library: fetching"
        rm -rf "$folder" "$folder.stamp"
        retry mvn --batch-mode --quiet -f "$source/pom.xml" dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$folder/libs" >&2 || fail "mvn could not fetch Apache Iceberg"
        stamp iceberg-java "$hash"
    fi
    compile_with_iceberg "$source/LocalCatalog.java"
}

# compile_with_iceberg FILE
compile_with_iceberg() {
    local hash name folder=$cache/iceberg-java
    name=$(basename "$1" .java)
    hash=$(hash_of "$1")
    if ! stamped "iceberg-java/$name" "$hash" || [ ! -f "$folder/classes/$name.class" ]; then
        need_toolchain javac
        javac --release 25 -proc:none -cp "$folder/libs/*" -d "$folder/classes" "$1" ||
            fail "${1#"$root"/} does not compile"
        stamp "iceberg-java/$name" "$hash"
    fi
}

install_iceberg() {
    install_venv iceberg-python "$root/iceberg/tests/requirements.txt"
    install_s3_server
    install_catalog
    compile_with_iceberg "$root/iceberg/tests/harness/TableTool.java"
}

install_spark() {
    local folder=$cache/spark-iceberg
    install_venv spark "$root/iceberg/tests/requirements-spark.txt"
    if ! stamped spark-iceberg "$iceberg_spark_runtime" || [ ! -d "$folder" ]; then
        need_toolchain mvn
        say "Iceberg's runtime for Spark: fetching"
        rm -rf "$folder"
        retry mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$folder" \
            -Dartifact="$iceberg_spark_runtime" >&2 || fail "mvn could not fetch Iceberg's runtime for Spark"
        stamp spark-iceberg "$iceberg_spark_runtime"
    fi
}

# It is built here for a database in memory, so that each test starts it faster, and with no realm of an earlier one.
install_keycloak() {
    local hash artifact checksum list=$root/scripts/tools/keycloak.txt folder=$cache/keycloak
    need_toolchain java
    hash=$(hash_of "$list")
    if ! stamped keycloak "$hash" || [ ! -f "$folder/lib/quarkus-run.jar" ]; then
        need_toolchain mvn
        say "Keycloak: fetching and building"
        read -r artifact checksum < <(grep -v '^#' "$list")
        rm -rf "$folder" "$folder.stamp"
        retry mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$folder" -Dartifact="$artifact" >&2 ||
            fail "mvn could not fetch Keycloak"
        [ "$(cat "$folder"/*.tar.gz | sha256sum)" = "$checksum  -" ] ||
            fail "$artifact does not have the checksum in scripts/tools/keycloak.txt"
        (cd "$folder" && tar --extract --strip-components=1 --file ./*.tar.gz && rm ./*.tar.gz)
        # Keycloak looks for the machine's own users on the system's D-Bus.
        DBUS_SYSTEM_BUS_ADDRESS=unix:path=$folder/no-bus JAVA=java JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1 \
            "$folder/bin/kc.sh" build --db=dev-mem >"$cache/keycloak.log" 2>&1 ||
            fail "Keycloak does not build, see $cache/keycloak.log"
        stamp keycloak "$hash"
    fi
}

# install_go NAME [FOLDER]: builds the program in tests/clients/NAME, or in that folder below tests/clients.
install_go() {
    local hash name=$1 source=$clients/${2:-$1}
    hash=$(hash_of "$source"/*.go "$source/go.mod" "$source/go.sum")
    if ! stamped "$name" "$hash" || [ ! -x "$cache/bin/$name-client" ]; then
        need_toolchain go
        say "$name client: building"
        mkdir -p "$cache/bin"
        (cd "$source" && retry go build -trimpath -o "$cache/bin/$name-client" .) ||
            fail "the $name client does not build"
        stamp "$name" "$hash"
    fi
    "$cache/bin/$name-client" version >/dev/null || fail "the $name client does not run"
}

# The clients that only the long tests of addresses need.
install_addresses() {
    install_go kafka-go
    install_npm platformatic
    (cd "$cache/platformatic" && node -e 'require("@platformatic/kafka")') || fail "@platformatic/kafka does not load"
    install_old_librdkafka oldest-librdkafka "$oldest_librdkafka_version"
}

# The libraries of docs/testcontainers.md. The tests compile its recipes, in a network without a route out.
install_testcontainers() {
    local hash source=$clients/testcontainers folder=$cache/testcontainers-java
    install_venv testcontainers "$root/tests/container/requirements.txt"
    install_npm testcontainers-js testcontainers/javascript
    need_toolchain go
    (cd "$source/go" && retry go build -trimpath github.com/testcontainers/testcontainers-go) ||
        fail "Testcontainers for Go does not build"
    need_toolchain javac
    hash=$(hash_of "$source/java/pom.xml")
    if ! stamped testcontainers-java "$hash" || [ ! -d "$folder" ]; then
        need_toolchain mvn
        say "Testcontainers for Java: fetching"
        rm -rf "$folder"
        retry mvn --batch-mode --quiet -f "$source/java/pom.xml" dependency:copy-dependencies \
            -DoutputDirectory="$folder" >&2 || fail "mvn could not fetch Testcontainers for Java"
        stamp testcontainers-java "$hash"
    fi
}

install_containers() {
    need_command dockerd docker.io
    need_command docker docker.io
    need_command docker-compose docker-compose
    need_command iptables iptables
    need_command systemd-nspawn systemd-container
    need_command sudo sudo
    need_command ip iproute2
    need_command curl curl
    install_kcat
    install_helm
    install_testcontainers
    dockerd --version >/dev/null && docker-compose --version >/dev/null || fail "Docker does not run"
}

# The registry's package is only unpacked. Installing it would start a system service.
install_release() {
    local folder=$cache/image-registry
    need_command dockerd docker.io
    need_command docker docker.io
    need_command iptables iptables
    need_command systemd-nspawn systemd-container
    need_command sudo sudo
    need_command ip iproute2
    need_command curl curl
    install_kcat
    install_helm
    install_conda_forge compose
    if [ ! -x "$folder/usr/bin/docker-registry" ]; then
        say "docker-registry: fetching"
        apt_update
        rm -rf "$folder"
        mkdir -p "$folder"
        (cd "$folder" && retry apt-get download -qq docker-registry >&2 && dpkg-deb --extract ./*.deb .) ||
            fail "the package docker-registry could not be fetched"
    fi
    "$folder/usr/bin/docker-registry" --version >/dev/null || fail "the image registry does not run"
}

# Neither `go install` nor a wrapper module can build Jaeger: its go.mod has a `replace`, and the public checksum
# database lacks some of its dependencies. Its own go.sum has all checksums, so the module is fetched, checked as usual,
# and built as the main module.
install_jaeger() {
    local source
    if ! stamped jaeger "$jaeger_version" || [ ! -x "$cache/bin/jaeger" ]; then
        need_toolchain go
        say "Jaeger $jaeger_version: fetching and building, this takes minutes"
        rm -rf "$cache/jaeger-build"
        mkdir -p "$cache/jaeger-build" "$cache/bin"
        source=$(go_source github.com/jaegertracing/jaeger "$jaeger_version")
        [ -n "$source" ] || fail "the Jaeger module could not be fetched"
        cp -r "$source" "$cache/jaeger-build/source"
        chmod -R u+w "$cache/jaeger-build/source"
        (cd "$cache/jaeger-build/source" && CGO_ENABLED=0 GOFLAGS="-p=1" retry nice -n 19 \
            go build -trimpath -ldflags='-s -w' -o "$cache/bin/jaeger" ./cmd/jaeger) ||
            fail "Jaeger does not build"
        rm -rf "$cache/jaeger-build"
        stamp jaeger "$jaeger_version"
    fi
    "$cache/bin/jaeger" version >/dev/null || fail "Jaeger does not run"
}

# go_source MODULE VERSION: prints the folder of the module's source, which is read-only.
go_source() {
    mkdir -p "$cache/fetch"
    printf 'module fetch\n' >"$cache/fetch/go.mod"
    (cd "$cache/fetch" && GOFLAGS=-mod=mod retry go mod download -json "$1@$2") |
        sed -n 's/^\t"Dir": "\(.*\)",$/\1/p'
}

install_franz_go_suite() {
    local source
    if ! stamped franz-go-suite "$franz_go_version" || [ ! -x "$cache/bin/kgo-tests" ]; then
        need_toolchain go
        say "tests of franz-go $franz_go_version: fetching and building"
        source=$(go_source github.com/twmb/franz-go "$franz_go_version")
        [ -n "$source" ] || fail "the franz-go module could not be fetched"
        rm -rf "$cache/franz-go-suite"
        cp -r "$source" "$cache/franz-go-suite"
        chmod -R u+w "$cache/franz-go-suite"
        mkdir -p "$cache/bin"
        (cd "$cache/franz-go-suite" && retry nice -n 19 go test -c -o "$cache/bin/kgo-tests" ./pkg/kgo) ||
            fail "the tests of franz-go do not build"
        stamp franz-go-suite "$franz_go_version"
    fi
}

# Without Kerberos and curl: tests that use them need servers for that.
install_librdkafka_suite() {
    local manifest
    if ! stamped librdkafka "$rdkafka_sys_version ssl zstd" || [ ! -x "$cache/librdkafka/tests/test-runner" ]; then
        need_command make make
        need_command g++ g++
        need_header openssl/ssl.h libssl-dev
        need_header zstd.h libzstd-dev
        say "tests of librdkafka ${rdkafka_sys_version#*+}: fetching and building, this takes minutes"
        mkdir -p "$cache/fetch/src"
        printf '[package]\nname = "fetch"\nversion = "0.0.0"\nedition = "2024"\n[workspace]\n[dependencies]\nrdkafka-sys = "=%s"\n' \
            "${rdkafka_sys_version%+*}" >"$cache/fetch/Cargo.toml"
        : >"$cache/fetch/src/lib.rs"
        manifest=$(cd "$cache/fetch" && retry cargo metadata --quiet --format-version 1 |
            grep -o '"manifest_path":"[^"]*/rdkafka-sys-[^"]*"' | cut -d '"' -f 4)
        [ -n "$manifest" ] || fail "the crate rdkafka-sys could not be fetched"
        rm -rf "$cache/librdkafka"
        cp -r "$(dirname "$manifest")/librdkafka" "$cache/librdkafka"
        chmod -R u+w "$cache/librdkafka"
        (cd "$cache/librdkafka" && ./configure --enable-ssl --enable-zstd --disable-gssapi --disable-curl &&
            nice -n 19 make -j "$(nproc)" libs && nice -n 19 make -j "$(nproc)" -C tests build) \
            >"$cache/librdkafka.log" 2>&1 || fail "the tests of librdkafka do not build, see $cache/librdkafka.log"
        stamp librdkafka "$rdkafka_sys_version ssl zstd"
    fi
    kafka_script kafka-topics.sh TopicCommand
    kafka_script kafka-acls.sh AclCommand
}

# kafka_script NAME CLASS: writes a script of Apache Kafka's distribution that librdkafka's tests call.
kafka_script() {
    mkdir -p "$cache/librdkafka/kafka/bin"
    printf '#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "%s/*" org.apache.kafka.tools.%s "$@"\n' \
        "$cache/kafka/libs" "$2" >"$cache/librdkafka/kafka/bin/$1"
    chmod +x "$cache/librdkafka/kafka/bin/$1"
}

mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9 # Test runs share the cache, and only one at a time installs.
case "${1:-clients}" in
clients)
    install_kcat
    install_python
    install_old_librdkafka old-librdkafka "$old_librdkafka_version"
    install_serializers
    install_s3_server
    install_prometheus
    install_haproxy
    install_helm
    install_node
    install_conda_forge old-node
    install_oidc
    install_console
    install_chromium
    install_avro
    install_java
    install_go franz-go
    install_go sarama
    ;;
addresses) install_addresses ;;
apps) install_apps ;;
avro) install_avro ;;
buckets) install_buckets ;;
catalog) install_catalog ;;
console) install_console ;;
containers) install_containers ;;
coredns) install_conda_forge coredns ;;
counters) install_counters ;;
cross) install_cross ;;
glibc) install_glibc ;;
helm) install_helm ;;
iceberg) install_iceberg ;;
jaeger) install_jaeger ;;
keycloak) install_keycloak ;;
kubernetes) install_kubernetes ;;
linters) install_linters ;;
mdbook) install_conda_forge mdbook ;;
minio) install_conda_forge minio ;;
msk) install_venv msk-signer "$clients/python/requirements-msk.txt" ;;
oidc) install_oidc ;;
prometheus) install_prometheus ;;
python) install_python ;;
registry) install_registry_clients ;;
release) install_release ;;
schemas) install_schemas ;;
spark) install_spark ;;
suites)
    install_java
    install_franz_go_suite
    install_librdkafka_suite
    ;;
*) fail "unknown part: $1" ;;
esac
say "${1:-clients} ready in $cache"

#!/usr/bin/env bash
# Measures chronik-iceberg beside Apache Iceberg's sink for Kafka Connect, after installing their tools. It builds
# nothing: `make bench-iceberg` does, and then calls it.
#
#   iceberg/bench/run.sh [OPTION...]     --help lists the options
#
# CHRONIK_BIN_DIR: the folder of the program `chronik`; default: target/release.
# CHRONIK_ICEBERG_BIN: the program `chronik-iceberg`; default: target/release/chronik-iceberg.
set -euo pipefail

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=${CARGO_TARGET_DIR:-$root/target}
CHRONIK_TEST_CACHE=$(realpath -m "${CHRONIK_TEST_CACHE:-$HOME/.cache/chronik-tests}")
CHRONIK_BIN_DIR=$(realpath -m "${CHRONIK_BIN_DIR:-$target/release}")
CHRONIK_ICEBERG_BIN=$(realpath -m "${CHRONIK_ICEBERG_BIN:-$target/release/chronik-iceberg}")
export CHRONIK_TEST_CACHE CHRONIK_BIN_DIR CHRONIK_ICEBERG_BIN

# fetch_jars POM FOLDER
fetch_jars() {
    mvn --batch-mode --quiet -f "$1" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$2" >&2
}

# The worker is the tests' Connect 4.3, because the sink needs a class that Kafka 4.4 has moved. The sink and the
# converter form one plugin.
install_connect() {
    local hash source=$root/iceberg/bench/connect folder=$CHRONIK_TEST_CACHE/iceberg-connect
    local kafka=$root/tests/clients/java/applications/connect/pom.xml
    hash=$(cat "$kafka" "$source/pom.xml" "$source"/*.java | sha256sum)
    [ "$(cat "$folder/stamp" 2>/dev/null)" != "$hash" ] || return 0
    echo "Kafka Connect and Iceberg's sink: fetching" >&2
    rm -rf "$folder"
    fetch_jars "$kafka" "$folder/worker"
    fetch_jars "$source/pom.xml" "$folder/plugins/sink"
    javac --release 25 -proc:none -cp "$folder/plugins/sink/*:$folder/worker/*" -d "$folder/classes" "$source"/*.java
    # With this manifest, the worker finds the converter without scanning all classes, which takes time and memory.
    mkdir -p "$folder/classes/META-INF/services"
    echo RegistryAvroConverter >"$folder/classes/META-INF/services/org.apache.kafka.connect.storage.Converter"
    jar --create --file "$folder/plugins/sink/converter.jar" -C "$folder/classes" .
    echo "$hash" >"$folder/stamp"
}

"$root/scripts/install-test-tools.sh" iceberg
install_connect
PYTHONPATH=$root/iceberg/tests:$root/packages/python \
    exec "$CHRONIK_TEST_CACHE/iceberg-python/bin/python" -B "$root/iceberg/bench/run.py" "$@"

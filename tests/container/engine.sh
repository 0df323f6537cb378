# Starts a Docker engine in new network, mount and process namespaces. Sourced by the scripts that have created them.
# shellcheck shell=bash

# start_engine: leaves the engine as the last background job. Its files are in the folder in WORK.
start_engine() {
    local deadline=$((SECONDS + 120))
    mount --types tmpfs tmpfs /run
    ip link set lo up
    export DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=$WORK/client
    # For the services that tests start without a container.
    export CHRONIK_ALLOW_VOLATILE_DATA=true
    echo "{\"deprecated-key-path\": \"$WORK/key.json\"}" >"$WORK/daemon.json"
    # Engines from version 23 on have no key, and refuse the setting.
    dockerd --version | grep -q ' 20\.' || echo '{}' >"$WORK/daemon.json"
    dockerd --config-file "$WORK/daemon.json" --data-root "$WORK/engine" >"$WORK/dockerd.log" 2>&1 &
    until docker info >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ] || ! kill -0 $! 2>/dev/null; then
            tail "$WORK/dockerd.log" >&2
            exit 1
        fi
        sleep 0.2
    done
}

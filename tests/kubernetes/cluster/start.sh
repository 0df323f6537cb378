#!/usr/bin/env bash
# Runs the Kubernetes cluster until this process is killed. WORK is its folder, and KUBECONFIG a file in it.
set -euo pipefail
# shellcheck source=tests/kubernetes/cluster/box.sh
. "$(dirname "$0")/box.sh"

cgroups_of "chronik-kubernetes-$$" >"$WORK/cgroups"
exec_in_box "chronik-kubernetes-$$" "$(dirname "$0")/control-plane.sh"

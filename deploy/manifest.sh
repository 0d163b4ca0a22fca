#!/usr/bin/env bash
# Prints kubernetes.yaml: the chart without its Job, and without a limit on memory.
set -euo pipefail
echo "# Three nodes, rendered by deploy/manifest.sh. Set the image, and create the secret first: see docs/kubernetes.md."
helm template insidb "$(dirname "$0")/chart" --set image.repository=registry.example/insidb,rollout.enabled=false \
    --set resources.limits=null,resources.requests.memory=2Gi \
    --show-only=templates/{statefulset,network,budget}.yaml | sed '1d; /^# Source: /d; /^$/d; s|, app.kubernetes.io/version: .*}|}|'

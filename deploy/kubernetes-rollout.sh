#!/usr/bin/env bash
# Replaces the pods of kubernetes.yaml after a change of their template, without losing the majority:
#
# 1. Choose an outdated pod. Pods that are not ready come first.
# 2. Evict it. The PodDisruptionBudget refuses that while another pod is down, and the script then waits.
# 3. Wait until its successor is ready, and then for minReadySeconds.
#
# Arguments go to kubectl, as in --namespace db. It is safe to interrupt the script and to run it again.
set -euo pipefail
options=("$@")
# Bash 3, as on macOS, takes an empty array for an unset variable.
kubectl() { command kubectl ${options[@]+"${options[@]}"} "$@"; }
statefulset() { kubectl get statefulset insidb -o "jsonpath={$1}"; }

# retry WHAT COMMAND…: repeats the command until it succeeds, for as long as the startup probe gives a node.
retry() {
    local deadline=$((SECONDS + 3600)) said='' output
    echo "$1"
    until output=$("${@:2}" 2>&1); do
        [ "$output" = "$said" ] || echo "  waiting: $output"
        said=$output
        ((SECONDS < deadline)) || { echo "the rollout has stopped after an hour: see kubectl get pods" >&2 && exit 1; }
        sleep 1
    done
}

# Evicts the next outdated pod, if there is one. It chooses anew for each attempt, because any pod may fail meanwhile.
evict_next() {
    local pods name uid
    pods=$(outdated) || return
    [ -n "$pods" ] || return 0
    IFS=, read -r _ name uid < <(LC_ALL=C sort <<<"$pods")
    kubectl create --raw "/api/v1/namespaces/$namespace/pods/$name/eviction" -f - <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$name"}, "deleteOptions": {"preconditions": {"uid": "$uid"}}}
END
}

# Prints READY,NAME,UID for each pod that has an older template.
outdated() { pods "!=$revision" '{.status.conditions[?(@.type=="Ready")].status},{.metadata.name},{.metadata.uid}'; }

# pods CONDITION TEMPLATE: prints a line for each pod whose revision meets the condition.
pods() {
    kubectl get pods -l "app.kubernetes.io/name=insidb,controller-revision-hash$1" -o "jsonpath={range .items[*]}$2{\"\n\"}{end}"
}

# updated_are_ready COUNT: at least so many pods have the new template, and all of those are ready.
updated_are_ready() {
    local states
    states=$(pods "=$revision" '{.metadata.name}:{.status.conditions[?(@.type=="Ready")].status}') || return
    (($(grep -c . <<<"$states") >= $1)) || { echo "a pod is being replaced" && return 1; }
    states=$(sed '/:True$/d; s/:.*/ is not ready/' <<<"$states")
    [ -z "$states" ] || { echo "$states" && return 1; }
}

namespace=$(statefulset .metadata.namespace)
generation=$(statefulset .metadata.generation)
kubectl wait statefulset insidb --for "jsonpath={.status.observedGeneration}=$generation" >/dev/null
revision=$(statefulset .status.updateRevision)
replicas=$(statefulset .spec.replicas)
ready_s=$(statefulset .spec.minReadySeconds)

while true; do
    left=$(outdated)
    [ -n "$left" ] || break
    count=$(grep -c . <<<"$left")
    retry "Evicting one of $count outdated pods" evict_next
    retry "Waiting for its successor" updated_are_ready $((replicas - count + 1))
    sleep "${ready_s:-0}"
done
retry "Checking all pods" updated_are_ready "$replicas"
echo "All $replicas pods are up to date and ready."

# Kubernetes' own API server and controllers run the manifests. There is no kubelet: this script says which pods are ready.
. deploy/checks/assert.sh
. deploy/checks/control-plane.sh

# set_ready True|False POD…
set_ready() {
    for pod in "${@:2}"; do
        eventually kubectl patch pod "$pod" --subresource status -p \
            "{\"status\": {\"phase\": \"Running\", \"conditions\": [{\"type\": \"Ready\", \"status\": \"$1\"}]}}"
    done
}
versions() { kubectl get pods -o 'jsonpath={.items[*].spec.containers[0].image}' | sed 's|[^ ]*:||g'; }
apply() { sed "s/insidb:$(deploy/version.sh)/insidb:$1/; s/minReadySeconds: .*/minReadySeconds: 1/; ${2:-}" deploy/kubernetes.yaml | kubectl apply -f -; }
budget() { kubectl get poddisruptionbudget insidb -o 'jsonpath={.status.currentHealthy}'; }

echo "The manifest replaces one that had rolling updates."
apply 1 '/updateStrategy:/d'
set_ready True insidb-{0,1,2}
apply 1

echo "A new template deletes no pod by itself."
set_ready False insidb-1
eventually prints 2 budget
apply 2
eventually prints 3 kubectl get statefulset insidb -o 'jsonpath={.status.observedGeneration}'
prints '1 1 1' versions

echo "The rollout begins with the pod that is down, and waits for it."
deploy/kubernetes-rollout.sh >"$WORK/rollout" &
rollout=$!
eventually grep 'insidb-1 is not ready' "$WORK/rollout"
prints '1 2 1' versions

echo "No ready pod is evicted while another one is down."
set_ready True insidb-1
eventually prints '2 2 1' versions
kill $rollout
eventually prints 2 budget
deploy/kubernetes-rollout.sh --namespace default >"$WORK/rollout" &
rollout=$!
eventually grep 'disruption budget' "$WORK/rollout"
prints '2 2 1' versions

echo "The rollout ends once all pods are back."
set_ready True insidb-0
eventually prints '2 2 2' versions
set_ready True insidb-2
wait $rollout

echo "The manifest also makes a new StatefulSet."
kubectl delete statefulset insidb
apply 3

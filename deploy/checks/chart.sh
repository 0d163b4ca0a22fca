# Helm installs the chart as docs/kubernetes.md says, with Kubernetes' API server and controllers. kubelet.py runs the pods.
. deploy/checks/assert.sh
. deploy/checks/image.sh
. deploy/checks/bucket.sh
. deploy/checks/control-plane.sh

podman network create pods
make_bridge
python3 deploy/checks/kubelet.py &>"$WORK/pods.log" &
trap 'grep -v \"INFO\" "$WORK/pods.log" | tail -n 30' EXIT

block docs/kubernetes.md bash 1 >"$WORK/secrets.sh"
block docs/kubernetes.md yaml 1 >"$WORK/values.yaml"
(
    cd "$WORK" || exit
    issue=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
    "${issue[@]}" -subj /CN=ca -keyout ca.key -out ca.crt
    "${issue[@]}" -subj /CN=insidb -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -addext extendedKeyUsage=serverAuth,clientAuth -addext 'subjectAltName=DNS:*.insidb-peers.default.svc'
    bash -e secrets.sh
)
INSIDB_API_KEY=$(kubectl get secret shop -o 'jsonpath={.data.key}' | base64 -d)
host=insidb-0.insidb-peers.default.svc
options=(--ca /etc/insidb/tls/ca.crt --url "https://$host:8080" --admin-url "https://$host:8081")
shop() { client insidb-0 "${options[@]}" "$@"; }
operator() { podman exec insidb-0 insid root-key --config /etc/insidb/insid.toml -- insic "${options[@]}" "$@"; }
upgrade() { helm upgrade --install insidb "${chart:-deploy/chart}" --values "$WORK/${values:-values}.yaml" --set history.endpoint=http://10.89.0.1:9000 "$@"; }
levels() { kubectl get pods -o 'jsonpath={.items[*].spec.containers[0].env[?(@.name=="INSIDB_LOG_LEVEL")].value}'; }

selector() { kubectl get statefulset "$1" -o 'jsonpath={.spec.selector.matchLabels}' | jq -r 'to_entries | map(.value) | join(" ")'; }

echo "An installation of the chart 0.6.0 is upgraded in place. It has its tenant and its Sentinels, and is fit for production."
git archive 8da595f deploy config | tar -x -C "$WORK"
grep -v aliases "$WORK/values.yaml" >"$WORK/former.yaml"
chart=$WORK/deploy/chart values=former upgrade --set settings.log_level=info
shop set order paid
upgrade --set settings.log_level=info
prints insidb selector insidb
INSIDB_API_KEY=$(kubectl get secret shop-reports -o 'jsonpath={.data.key}' | base64 -d) prints paid shop get order
shop cache set session open
prints 'insidb-?.insidb-peers.default.svc?6380' redis insidb-0 $host 26380 --tls --cacert "$WORK/ca.crt" sentinel get-master-addr-by-name mymaster
eventually operator doctor

echo "An upgrade gives a tenant its changed Secret, and lifts no suspension."
operator keys suspend shop
leaked=$INSIDB_API_KEY INSIDB_API_KEY=$(operator keys secret --json | jq -r .key)
kubectl create secret generic shop --from-literal=key="$INSIDB_API_KEY" --dry-run=client -o yaml | kubectl replace -f -
upgrade --set settings.log_level=info
fails_with 'API key' shop get order
operator keys resume shop
eventually prints paid shop get order
INSIDB_API_KEY=$leaked fails_with 'API key' shop get order

echo "A pod that does not come back fails the upgrade, and the others stay."
fails_with insidb-rollout upgrade --set settings.log_level=error,settings.memory=1MiB,rollout.wait=30s
grep 'the rollout has stopped: not ready: insidb-0' "$WORK/pods.log"
prints 'error info info' levels

echo "The next upgrade replaces all pods without losing the Cache. A dropped tenant stays."
upgrade --set settings.log_level=warn,tenants=null,settings.drain_ms=0
prints 'warn warn warn' levels
prints open shop cache get session

echo "No dependency gets pods that the old selector would take."
helm create "$WORK/shop"
cp -r deploy/chart "$WORK/shop/charts/insidb"
nested() { helm install shop "$WORK/shop" --dry-run=server --set insidb.image.repository=insidb; }
fails_with nameOverride nested

echo "The data outlasts an uninstallation, and the next installation has a selector of its own."
helm uninstall insidb
eventually prints '' levels
upgrade
# Podman's name server may not answer just after the Job's container has left.
eventually prints paid shop get order
prints 'insidb insidb' selector insidb
nested >/dev/null

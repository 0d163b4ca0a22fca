# The manifests fit the schemas strictly. No Kubernetes runs here: three containers get the names and the variables that the
# StatefulSet would give them, and must form a cluster and answer its probes.
. deploy/checks/assert.sh
. deploy/checks/image.sh

# It only warns of a kind that it does not know, so count what it has validated.
kubernetes-validate --strict deploy/kubernetes.yaml | tee "$WORK/validated"
prints "$(grep -c ^kind: deploy/kubernetes.yaml)" grep -c 'passed for resource' "$WORK/validated"
sed s/startupProbe/startProbe/ deploy/kubernetes.yaml >"$WORK/misspelled.yaml"
fails_with startProbe kubernetes-validate --strict "$WORK/misspelled.yaml"

echo "The manifest is the chart's, which renders the same bytes each time, and refuses unknown values."
deploy/manifest.sh | diff deploy/kubernetes.yaml -
render() { block docs/kubernetes.md yaml 1 | helm template insidb deploy/chart --values - "$@"; }
all='password.secretName=app,password.cacheDatabases=all,password.redisCluster=true,monitoring.enabled=true,monitoring.secretName=observer,image.pullPolicy=Always,podAnnotations.a=b,priorityClassName=high,privateFrom[0].ipBlock.cidr=10.0.0.0/8'
render --set "$all" >"$WORK/chart.yaml"
render --set "$all" | cmp "$WORK/chart.yaml"
kubernetes-validate --strict "$WORK/chart.yaml"
grep -A 2 'name: INSIDB_PASSWORD' "$WORK/chart.yaml" | grep '{name: "app", key: password}'
for mistake in tenants.shop.{bytes_on_disc=1GiB,bytes_on_disk=lots} storage.size=10GiB image.repository={,insidb:1} \
    settings.{log_levle=warn,resp_address=0.0.0.0:6379}; do
    name=${mistake%=*}
    fails_with "${name##*.}" render --set "$mistake"
done
fails_with 'a Secret of its own' render --set tenants.blog.secretName=shop
fails_with 'a Secret of its own' render --set tenants.shop.aliases.worker.secretName=shop
# The settings that `memory` sizes are commented out, and the retired ones are only accepted.
{ grep -oP '^(# )?\K\w+(?= = )' config/insid.toml; printf '%s\n' resp_strict_select safeguards; } | diff deploy/chart/settings.txt -
# Flux leaves symbolic links out.
prints '' find deploy/chart -type l

echo "As a dependency, the chart leaves the application its name and its pods, unless it is told that it has had them."
helm create "$WORK/shop"
cp -r deploy/chart "$WORK/shop/charts/insidb"
nested() {
    helm template shop "$WORK/shop" --set insidb.enabled=true,insidb.image.repository=insidb "$@" \
        --show-only=charts/insidb/templates/statefulset.yaml | grep -E '^(  name|    matchLabels):' | xargs
}
prints 'name: shop-insidb matchLabels: {app.kubernetes.io/name: insidb, app.kubernetes.io/instance: shop}' nested
prints 'name: store matchLabels: *' nested --set insidb.fullnameOverride=store
prints 'name: shop matchLabels: {app.kubernetes.io/name: shop}' nested --set insidb.legacyNames=true

spec=$(python3 -c 'import json, sys, yaml; print(json.dumps(next(yaml.safe_load_all(sys.stdin))["spec"]))' <deploy/kubernetes.yaml)
# A rolling update could delete a second pod while one is down. The check `rollout` shows the safe way.
prints OnDelete jq -r .updateStrategy.type <<<"$spec"
service=$(jq -r .serviceName <<<"$spec")
container() { jq -r ".template.spec.containers[0] | $1" <<<"$spec"; }

podman network create pods
make_bridge
for pod in insidb-{0,1,2}; do
    container '.env[] | select(.value) | "\(.name)=\(.value)"' | sed "s/\$(POD_NAME)/$pod/; s/\$(POD_NAMESPACE)/test/" >"$WORK/env"
    podman run --detach --name "$pod" --network pods --network-alias "$pod.$service" --network-alias "$pod.$service.test.svc" \
        --read-only --read-only-tmpfs=false --cap-drop all --env-file "$WORK/env" -e INSIDB_INSTANCE_SECRET insidb
done
prints 'nameserver 10.89.0.1' grep ^nameserver "$(podman inspect --format '{{.ResolvConfPath}}' insidb-2)"
eventually has_three_voters insidb-2
eventually sentinel_leads_to_master insidb-2 "insidb-0.$service"

address=$(podman inspect --format '{{.NetworkSettings.Networks.pods.IPAddress}}' insidb-2)
for probe in {startup,liveness,readiness}Probe; do
    port=$(container "(.ports | INDEX(.name))[.$probe.httpGet.port].containerPort")
    eventually prints ok curl -fsS "http://$address:$port$(container ".$probe.httpGet.path")"
done

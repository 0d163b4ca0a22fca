# The image as a single node, and compose.yaml as Docker Compose runs it on Podman.
. deploy/checks/assert.sh
. deploy/checks/image.sh

state() { podman inspect --format "{{.State.$1}}" single; }

echo "A single node serves as a user, stops on SIGTERM, and keeps its data."
podman run --detach --name single --network none -e INSIDB_INSTANCE_SECRET -v single:/var/lib/insidb insidb
eventually podman healthcheck run single
prints 10001 ps -o uid= "$(state Pid)"
client single set greeting hello
podman stop --time 60 single
prints 0 state ExitCode
podman start single
eventually prints hello client single get greeting

echo "Damage ends it with exit code 3."
podman stop --time 60 single
echo damaged >"$(podman volume inspect --format '{{.Mountpoint}}' single)/data/node.json"
podman start single
eventually prints 3 state ExitCode

echo "The nodes of compose.yaml form one cluster."
export COMPOSE_FILE=deploy/compose.yaml INSIDB_PASSWORD=for-three-nodes
serve_compose
docker-compose create
make_bridge
docker-compose up --detach
eventually has_three_voters insidb-node1-1
eventually insic --url http://127.0.0.1:8082 set greeting hello
eventually prints hello insic --url http://127.0.0.1:8084 get greeting

echo "Redis clients reach the nodes by one name, through Sentinel, and from the host."
eventually prints hello redis insidb-node1-1 insidb 6380 get greeting
eventually sentinel_leads_to_master insidb-node1-1 node2
prints hello env REDISCLI_AUTH="$INSIDB_API_KEY" redis-cli -p 6382 get greeting

echo "The password works on every node, and insic finds it."
eventually prints '' podman exec insidb-node2-1 insic set owner tenant
INSIDB_API_KEY=$INSIDB_PASSWORD prints tenant redis insidb-node1-1 node3 6380 get owner

echo "The manual's service for GitHub Actions works as soon as it is healthy."
block docs/password.md yaml 2 | sed 's/^    env:/    environment:/; s|image: .*|image: insidb|' >"$WORK/compose.yaml"
echo 'networks: {default: {name: insidb_default, external: true}}' >>"$WORK/compose.yaml"
docker-compose --file "$WORK/compose.yaml" --project-name job up --detach
eventually podman healthcheck run job-redis-1
INSIDB_API_KEY=for-tests prints OK redis insidb-node2-1 job-redis-1 6379 set found yes
INSIDB_API_KEY=for-tests prints yes client job-redis-1 get found

echo "Its history passes the check in the image."
eventually prints '*1 keys*passed*' podman exec job-redis-1 insid restore --check /var/lib/insidb/data/history

echo "What is left over from Redis is refused."
for_redis=(env -u DOCKER_CONFIG podman run --rm --network none -e INSIDB_PASSWORD=for-tests)
fails_with 'a new volume at /var/lib/insidb' "${for_redis[@]}" -v redis:/data insidb
fails_with 'a new volume at /var/lib/insidb' "${for_redis[@]}" -v redis:/var/lib/redis insidb
fails_with "remove the container's command" "${for_redis[@]}" insidb redis-server --appendonly yes

echo "An error at the start names the variable."
fails_with INSIDB_PUBLIC_TLS_CERTIFICATE "${for_redis[@]}" -e INSIDB_PUBLIC_TLS_KEY=/tls.key insidb

echo "The founder loses its volume, and joins again."
docker-compose rm --stop --force node1
podman volume rm insidb_node1
docker-compose up --detach --no-recreate node1
eventually prints hello client insidb-node1-1 get greeting
eventually has_three_voters insidb-node1-1

# A team's life by docs/password.md, in 512 MiB of memory and of disk. BullMQ runs throughout.
. deploy/checks/assert.sh
. deploy/checks/image.sh

page=$PWD/docs/password.md
mkdir "$WORK/shop"
cp crates/server/tests/redis/clients/node/orders.mjs "$WORK/shop"
ln -s "$(realpath -e "$TOOLS/../redis-clients/node/node_modules")" "$WORK/shop"
cd "$WORK/shop"
unset INSIDB_INSTANCE_SECRET
serve_compose
docker() { docker-compose "${@:2}"; }
# step NUMBER [LINE]: runs a block of the page's commands, or one of them.
step() { eval "$(block "$page" bash "$1" | sed -n "${2:-}p")"; }
# services NUMBER: these containers have no control groups, so a variable stands in for their limit.
services() { block "$page" yaml "$1" | sed 's/^\( *\)INSIDB_PASSWORD.*/&\n\1INSIDB_MEMORY: 512m/' >compose.yaml; }
new_password() {
    INSIDB_API_KEY=$(openssl rand -hex 16)
    echo "REDIS_PASSWORD=$INSIDB_API_KEY" >.env
}
cli() { redis app redis 6379 "$@"; }
operator() { podman exec shop-redis-1 insic "$@"; }
start_application() {
    pkill -f orders.mjs || true
    beside app node orders.mjs "redis://:$INSIDB_API_KEY@redis" "$1" >>orders || true &
}
ids() { sed -n "s/^$1 //p" "${2:-orders}" | sort -u; }
has_done_more() { (($(ids 'done' | wc -l) > $1)); }
goes_on() { eventually has_done_more $(($(ids 'done' | wc -l) + 5)); }

echo "It starts, and imports the former Redis."
services 1
new_password
docker compose create
make_bridge
volume=$(podman volume inspect --format '{{.Mountpoint}}' shop_insidb)
mount -t tmpfs -o size=512m,uid=10001,gid=10001 tmpfs "$volume"
docker compose up -d
# This container never starts, and only lends its network to the application.
podman create --name app --network shop_default insidb && podman init app
eventually prints PONG cli ping
redis-server --bind 10.89.0.1 --requirepass former --save '' >/dev/null &
eventually prints OK env REDISCLI_AUTH=former redis-cli -h 10.89.0.1 set catalog imported
OLD=redis://:former@10.89.0.1 step 1 1
prints '*single_voter*' eval 'step 1 2 || true'
start_application first
goes_on

echo "redis-benchmark runs all its tests above the usual rate limit."
beside app redis-benchmark -h redis -a "$INSIDB_API_KEY" -n 200 --csv | tee benchmark
prints '*"MSET (10 keys)"*' cat benchmark
prints 100000000 jq .max_limits.rate_per_second_data_limit <(operator limits show default --json)

echo "Database 1 evicts."
beside app redis-benchmark -h redis -a "$INSIDB_API_KEY" --dbnum 1 -t set -d 500000 -r 1000000 -n 700 -c 2 -q >/dev/null
prints '*evicted_keys:[1-9]*' cli info stats

echo "A flush is undone beside the running application."
prints OK cli flushall
cp orders flushed
prints OK cli set mylist written-since
goes_on
step 2 1 | tee undone
prints '*flush*' step 2 2
prints imported cli get catalog
prints written-since cli get mylist
grep -x '  mylist' undone

echo "A leaked password stays revoked, and a new one works."
step 3
docker compose restart
eventually prints '*variable_ignored*' eval 'operator doctor || true'
prints '*NOAUTH*' cli get catalog
new_password
docker compose up -d
start_application second
goes_on

echo "The volume fills, and the tenant frees it."
head -c 900000 /dev/urandom >filler
for ((count = 0; ; count++)); do
    reply=$(cli -n 2 -x rpush "filler:$((count / 10))" <filler)
    [[ $reply = [0-9]* ]] || break
done
echo "after $count values: $reply"
[[ $reply = OOM*'Value Store'* ]] && ((count > 100))
prints imported cli get catalog
prints 900001 wc -c < <(cli -n 2 lpop filler:0)
prints OK cli -n 2 flushdb
for ((again = 0; again < count / 4; again++)); do eventually prints '[0-9]*' eval "cli -n 2 -x rpush again:$((again / 10)) <filler"; done
prints OK cli -n 2 flushdb
goes_on

echo "The quota follows a larger volume, and a second application has data of its own."
mount -o remount,size=2g "$volume"
has_grown() { operator limits show default --json | jq -e '.max_limits.bytes_on_disk > 6e8'; }
eventually has_grown
blog=$(step 4 1 | grep -o 'insi_[^ ]*')
step 4 2
INSIDB_API_KEY=$blog prints 0 cli exists catalog

echo "Three nodes outlive their leader, and keep the undo."
echo "INSIDB_INSTANCE_SECRET=$(openssl rand -base64 32)" >>.env
eventually prints '*restorable from*' step 2 2
prints OK cli set before-growth kept
AT=$(operator keys history default --json | jq '.windows[-1].to.position')
prints 1 cli del before-growth
services 3
docker compose up -d
INSIDB_API_KEY='' eventually has_three_voters shop-node2-1
operator keys restore default --at "$AT" --only-missing --prefix before- --yes
prints kept cli get before-growth
goes_on
leader=$(operator cluster status --json | jq -r '.nodes[] | select(.values.role == "leader") | .address | split(":")[0]')
podman kill "shop-${leader/node1/redis}-1"
goes_on

echo "Nothing is lost, but for the jobs of the lists that the undo has named."
cp orders acknowledged
ids stored acknowledged | sed 's/^/order:/' >keys
prints "$(wc -l <keys)" eval "cli exists $(xargs <keys)"
undone_jobs() { comm -23 <(ids added acknowledged) <(ids 'done') | comm -23 - <(grep -q '  bull:orders:' undone && ids stored flushed); }
eventually prints '' undone_jobs

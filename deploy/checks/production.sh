# docs/production.md on three clean Debian hosts, each in a network namespace. Only `ssh` and the bucket's address are replaced.
. deploy/checks/assert.sh
. deploy/checks/hosts.sh
. deploy/checks/bucket.sh

page=$PWD/docs/production.md
ssh() { on "${1#root@}" sh -c "$2"; }

ip link add hosts address 02:00:00:00:00:01 up type bridge
ip address add 10.90.0.254/24 dev hosts
printf '127.0.0.1 localhost\n10.90.0.1 db1\n10.90.0.2 db2\n10.90.0.3 db3\n' >"$WORK/hosts"
mount --bind "$WORK/hosts" /etc/hosts
for n in 1 2 3; do
    boot db$n
    cp /etc/hosts "$WORK/db$n/etc"
    ip link add db$n master hosts up type veth peer eth0 netns "$(init_of db$n)"
    nsenter --net --target "$(init_of db$n)" sh -c "ip address add 10.90.0.$n/24 dev eth0 && ip link set eth0 up"
done
deploy/debian/build.sh "$PROGRAMS" 0.0.1 "$WORK/insidb.deb"
cp deploy/chart/alerts.yaml "$WORK"
cd "$WORK" || exit

step() { eval "$(block "$page" bash "$1" | sed 's|https://s3.example|http://10.90.0.254:9000|')"; }
step 1
step 2
eventually step 3
eventually step 4
step 5

echo "The application finds its master, and Prometheus all nodes."
cp site/node1/tls.crt .
redis() { REDISCLI_AUTH=$(cat secrets/site/shop.key) redis-cli --tls --cacert tls.crt -h "$1" -p "${@:2}"; }
write_at_master() {
    mapfile -t master < <(redis db2 26379 sentinel get-master-addr-by-name mymaster)
    ((${#master[@]} == 2)) && prints OK redis "${master[@]}" set order paid
}
eventually write_at_master
{ block "$page" yaml 1 && echo 'global: {scrape_interval: 3s}'; } >prometheus.yaml
prometheus --config.file prometheus.yaml --storage.tsdb.path metrics --web.listen-address 127.0.0.1:9090 &>prometheus.log &
eventually prints '{} => 3 *' promtool query instant http://127.0.0.1:9090 'sum(insidb_ready)'

echo "The same steps replace the first host's disk, and change nothing else."
ssh db1 'systemctl stop insid && rm -r /var/lib/insidb'
prints '' sed -n '/has failed$/p' <(step 2)
eventually step 3
eventually prints paid redis db1 6379 get order
eventually step 4

echo "A changed file reaches its host, unless it has a mistake."
echo 'changed = 1' >>site/node1/insid.toml
fails_with 'there is no setting' step 6
sed -i '$c # changed' site/node1/insid.toml
step 6
prints '# changed' ssh db1 'tail -n 1 /etc/insidb/insid.toml'
eventually step 4

echo "The bucket and the working directory replace all disks, also if the restore is repeated."
eventually prints '*Restored 1 key*' eval 'step 5 2>&1'
for n in 1 2 3; do ssh db$n 'systemctl stop insid && rm -r /var/lib/insidb'; done
# What a new volume and two broken copies leave.
ssh db1 'mkdir -p /var/lib/insidb/lost+found /var/lib/insidb/partial/data && touch /var/lib/insidb/insid.toml'
prints '*Restored 1 key*' step 7
fails_with 'Directory not empty' step 7
prints '' sed -n '/has failed$/p' <(step 2)
eventually prints paid redis db3 6379 get order
eventually step 4

# The life of the Debian package, in a clean Debian that runs systemd.
. deploy/checks/assert.sh
. deploy/checks/hosts.sh

root=$WORK/debian
config=/etc/insidb/insid.toml
inside() { on debian "$@"; }
unit() { inside systemctl show --value --property "$1" insid; }
root_key() { inside insid root-key --config $config; }
client() { inside insic --url http://127.0.0.1:8080 --admin-url http://127.0.0.1:8081 --key "$(root_key)" "$@"; }
has_backup() { compgen -G "$root/var/backups/insidb/*.zst"; }

# ends_for_good CODE: a start ends with this exit code, and systemd does not try again.
ends_for_good() {
    fails_with 'insid.service failed' inside systemctl restart insid
    prints "$1" unit ExecMainStatus
    prints failed unit SubState
}

boot debian
deploy/debian/build.sh "$OLD_PROGRAMS" 0.0.1 "$root/old.deb"
deploy/debian/build.sh "$PROGRAMS" 0.0.2 "$root/new.deb"

echo "Installing founds a node."
# Programs from before the first package do not report their start.
if ! grep -q NOTIFY_SOCKET "$OLD_PROGRAMS/insid"; then
    printf '[Service]\nType=exec\n' | install -D -m 644 /dev/stdin "$root/etc/systemd/system/insid.service.d/old.conf"
fi
inside dpkg --unpack /old.deb
inside dpkg --configure insidb
rm -rf "$root/etc/systemd/system/insid.service.d"
prints enabled unit UnitFileState
prints '640 root insidb' inside stat -c '%a %U %G' /etc/insidb/instance_secret
eventually client set greeting hello
client cache set session open

echo "Upgrading restarts nothing, and keeps the configuration."
pid=$(unit MainPID)
printf '[backup]\nevery = "1d"\ndirectory = "/var/backups/insidb"\n' >>"$root$config"
inside dpkg --install /new.deb
prints "$pid" unit MainPID
prints open client cache get session
inside systemctl restart insid
inside insid health --live --config $config
prints hello client get greeting
prints '*"outdated_nodes":\[]*' client cluster status --json
inside dpkg --install /new.deb
prints '*"outdated_nodes":\["*' client cluster status --json

echo "The unit is valid, and the node works within its confines."
prints '' inside sh -c 'systemd-analyze verify /lib/systemd/system/insid.service 2>&1'
inside test -f "$(unit Documentation | cut -d : -f 2)"
inside systemd-analyze security --offline=true --threshold=20 /lib/systemd/system/insid.service | tail -n 1
pid=$(unit MainPID)
prints insidb inside ps -o user= "$pid"
prints '*CapBnd:?0000000000000000*NoNewPrivs:?1*' inside cat "/proc/$pid/status"
prints 'ro,*' inside findmnt --task "$pid" --noheadings --output OPTIONS /
eventually has_backup

echo "A reload takes effect in the same process."
sed -i '1i permitted_ips = ["127.0.0.2"]' "$root$config"
inside systemctl reload insid
eventually fails_with address client get greeting
prints "$pid" unit MainPID
sed -i 1d "$root$config"

echo "A crash is followed by a restart. A wrong configuration and damage are not."
inside kill -KILL "$pid"
eventually prints 1 unit NRestarts
eventually prints hello client get greeting
sed -i '1i no_such_setting = 1' "$root$config"
ends_for_good 2
sed -i 1d "$root$config"
echo damaged >"$root/var/lib/insidb/node.json"
ends_for_good 3

echo "A backup is restored as docs/install.md says."
TMPDIR=$WORK "$root/usr/bin/insid" restore --check "$root/var/backups/insidb"
inside find /var/lib/insidb -mindepth 1 -delete
inside insid restore - --data-dir /var/lib/insidb <"$(has_backup | tail -n 1)"
inside systemctl start insid
prints hello client get greeting

echo "Removing stops the node. Purging removes the configuration, and keeps the data."
old_key=$(root_key)
inside dpkg --remove insidb
prints 0 unit MainPID
test -s "$root$config"
inside dpkg --purge insidb
prints '' find "$root/etc" -name 'insid*'
has_backup

echo "Installing over old data starts nothing. The data is served under a new secret."
inside dpkg --install /new.deb
prints inactive unit ActiveState
inside systemctl enable --now insid
prints hello client get greeting
test "$(root_key)" != "$old_key"

echo "Installing founds nothing where a configuration exists."
inside dpkg --purge insidb
rm -r "$root/var/lib/insidb"
echo '# mine' | install -D /dev/stdin "$root$config"
inside dpkg --install /new.deb
prints '# mine' cat "$root$config"
prints inactive unit ActiveState
prints disabled unit UnitFileState
prints '' ls -A "$root/var/lib/insidb"

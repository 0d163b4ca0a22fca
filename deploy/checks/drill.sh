# The restore drill passes for good backups, and fails for a damaged one and for a restore that yields other data.
. deploy/checks/assert.sh

export TMPDIR=$WORK/tmp
backups="$WORK/my backups"
older=$backups/insidb-ffff-20300101T000000Z.zst newer=$backups/insidb-0000-20300102T000000Z.zst
mkdir "$TMPDIR" "$backups"
fails_with 'holds no backup' deploy/restore-drill.sh "$backups"

age-keygen -o "$WORK/backup.key"
INSIDB_BACKUP_RECIPIENTS=$(age-keygen -y "$WORK/backup.key") insid dev --data-dir "$WORK/node" --history 1d --log-level warn &
eventually curl -f http://127.0.0.1:8081/readyz
INSIDB_API_KEY=$(cat "$WORK/node/root.key")
export INSIDB_API_KEY INSIDB_URL=http://127.0.0.1:8080 INSIDB_ADMIN_URL=http://127.0.0.1:8081
insic set greeting hello
# A node makes one backup at a time, and begins with the history's.
eventually compgen -G "$WORK/node/archive/*.age"
eventually insic backup "$older"
insic set greeting howdy
insic backup "$newer"
touch "$older"

echo "It takes the newest by name, and ignores a real node's settings."
INSIDB_DATA_DIR=$WORK/node prints "$newer*drill passed*" deploy/restore-drill.sh "$backups"

echo "It does not pass on a second cluster that began empty."
first=$backups/insidb-00000000-0000-4000-8000-000000000000-20000101T000000Z.zst
cp "$older" "$first"
fails_with 'began empty' deploy/restore-drill.sh "$backups"
CLUSTER=00000000 prints "$first*drill passed*" deploy/restore-drill.sh "$backups"
rm "$first"

echo "Keys may have expired."
insic set session open --ttl 2s
insic backup "$WORK/expiring.zst"
eventually fails_with '' insic get session
deploy/restore-drill.sh "$WORK/expiring.zst"

echo "It notices another value, though all counts agree."
install -D /dev/stdin "$WORK/faulty/insid" <<END
#!/bin/bash
[ "\$1" != restore ] || set -- restore "$older" "\${@:3}"
exec "$PROGRAMS/insid" "\$@"
END
PATH=$WORK/faulty:$PATH fails_with 'differs from the backup' deploy/restore-drill.sh "$newer"

echo "It replays an encrypted archive."
eventually compgen -G "$WORK/node/archive/*-log/*.age"
cp -r "$WORK/node/archive" "$WORK/archive"
prints '*pieces of the log*drill passed*' deploy/restore-drill.sh "$WORK/archive" "$WORK/backup.key"
truncate --size -1 "$WORK"/archive/*-log/*.age
fails_with 'the archive cannot be used' deploy/restore-drill.sh "$WORK/archive" "$WORK/backup.key"

truncate --size -10 "$newer"
fails_with 'cannot be used' deploy/restore-drill.sh "$backups"
prints '' ls -A "$TMPDIR"

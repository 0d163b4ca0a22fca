# MinIO on port 9000, with the bucket `my-backups`. Its credentials are in WORK/bucket.ini.

mkdir -p "$WORK/minio/my-backups"
printf 'aws_access_key_id = check\naws_secret_access_key = the-buckets-secret\n' >"$WORK/bucket.ini"
env -i HOME="$WORK" MINIO_ROOT_USER=check MINIO_ROOT_PASSWORD=the-buckets-secret MINIO_UPDATE=off MINIO_BROWSER=off \
    "$TOOLS/../minio/bin/minio" server --address :9000 "$WORK/minio" &>"$WORK/minio.log" &
eventually curl -f http://127.0.0.1:9000/minio/health/ready

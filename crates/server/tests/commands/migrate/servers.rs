//! Imports from running servers.

use std::{
    env, fs,
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
};

use redis_rs::{Connection, Value as Reply};
use serde_json::json;

use super::{Ran, Tenant};
use crate::{
    collections::streams,
    harness::{cluster::free_port, self_signed, skip, wait_for},
};

/// A server that is killed when it is dropped.
pub(super) struct Source(Child);

/// [`Source::redis`] or [`Source::valkey`].
pub(super) type Start = fn(&Path, &[&str]) -> Option<(Source, u16)>;

impl Source {
    fn start(command: &mut Command, port: u16) -> Option<Self> {
        let Ok(child) = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn() else {
            skip(&format!("{} is not installed", command.get_program().display()));
            return None;
        };
        let mut source = Self(child);
        wait_for("the source", || {
            assert_eq!(source.0.try_wait().unwrap(), None, "{command:?} has exited");
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        Some(source)
    }

    pub(super) fn redis(dir: &Path, settings: &[&str]) -> Option<(Self, u16)> {
        Self::redis_at(dir, free_port(), settings)
    }

    pub(super) fn redis_at(dir: &Path, port: u16, settings: &[&str]) -> Option<(Self, u16)> {
        Self::program(&env::var("INSIDB_TEST_REDIS").unwrap_or_else(|_| "redis-server".to_owned()), dir, port, settings)
    }

    pub(super) fn valkey(dir: &Path, settings: &[&str]) -> Option<(Self, u16)> {
        Self::program(
            &env::var("INSIDB_VALKEY").unwrap_or_else(|_| "valkey-server".to_owned()),
            dir,
            free_port(),
            settings,
        )
    }

    fn program(program: &str, dir: &Path, port: u16, settings: &[&str]) -> Option<(Self, u16)> {
        let mut command = Command::new(program);
        command
            .current_dir(dir)
            .args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()])
            .args(settings);
        Self::start(&mut command, port).map(|source| (source, port))
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

pub(super) fn connect(url: &str) -> Connection {
    redis_rs::Client::open(url).unwrap().get_connection().unwrap()
}

pub(super) fn ask<T: redis_rs::FromRedisValue>(redis: &mut Connection, words: &[&[u8]]) -> T {
    redis_rs::Cmd::new().arg(words).query(redis).unwrap()
}

pub(super) const FILL: &str = r"
local function add(count, command, key, words) for n = 1, count do redis.call(command, key, unpack(words(n))) end end
for _, count in ipairs{1, 128, 129, 2500} do
  add(count, 'HSET', 'hash\255' .. count, function(n) return {'\0' .. n, string.rep('\254', n % 3)} end)
  add(count, 'SADD', 'set' .. count, function(n) return {n} end)
  add(count, 'ZADD', 'zset' .. count, function(n) return {n == 1 and '-inf' or n / 7, '\255' .. n} end)
  add(count, 'LPUSH', 'list' .. count, function(n) return {n % 5} end)
end
add(5, 'RPUSH', 'wide', function(n) return {string.rep(n, 2 ^ 20)} end)
for n = 1, 1500 do redis.call('SET', 'string\200' .. n, string.rep('\r\n\255', n % 9)) end
for _, key in ipairs{'string\2001', 'set1', 'list2500'} do redis.call('EXPIRE', key, 5000) end";

type Members = Vec<Vec<Vec<u8>>>;

/// Every key with its type, its content, and its time to live in units of 1,000 s.
fn dump(redis: &mut Connection) -> Vec<(Vec<u8>, String, Members, i64)> {
    let mut keys: Vec<Vec<u8>> = ask(redis, &[b"KEYS", b"*"]);
    keys.sort();
    let describe = |key: Vec<u8>| {
        let kind: String = ask(redis, &[b"TYPE", &key]);
        let (words, width): (Vec<Vec<u8>>, _) = match &*kind {
            "string" => (ask(redis, &[b"MGET", &key]), 1),
            "hash" => (ask(redis, &[b"HGETALL", &key]), 2),
            "set" => (ask(redis, &[b"SMEMBERS", &key]), 1),
            "list" => (ask(redis, &[b"LRANGE", &key, b"0", b"-1"]), 1),
            "stream" => (ask(redis, &[b"EVAL", streams::DUMP.as_bytes(), b"1", &key]), usize::MAX),
            _ => {
                let scored: Vec<(Vec<u8>, f64)> = ask(redis, &[b"ZRANGE", &key, b"0", b"-1", b"WITHSCORES"]);
                (scored.into_iter().flat_map(|(name, score)| [name, score.to_be_bytes().into()]).collect(), 2)
            }
        };
        let mut members = Vec::from_iter(words.chunks(width).map(<[_]>::to_vec));
        if kind != "list" {
            members.sort();
        }
        let ttl: i64 = ask(redis, &[b"TTL", &key]);
        (key, kind, members, (ttl + 500) / 1_000)
    };
    keys.into_iter().map(describe).collect()
}

/// Compares these databases of two servers, with commands that neither the import nor the export uses in this way.
#[track_caller]
pub(super) fn assert_equal([one, other]: [&str; 2], databases: &[u8]) {
    for database in databases {
        let [one, other] = [one, other].map(|url| dump(&mut connect(&format!("{url}/{database}"))));
        let difference = one.iter().zip(&other).find(|(one, other)| one != other);
        assert!(one == other, "database {database}: {} and {} keys; {difference:.2000?}", one.len(), other.len());
    }
}

#[test]
fn every_type_arrives_equal_from_redis() {
    let tenant = Tenant::start();
    tenant.limit(json!({"rate_per_second_data_limit": 1_000_000}));
    let ([certificate, key], tls_port) = (self_signed(tenant.dir.path()), free_port().to_string());
    let (certificate, key) = (certificate.to_str().unwrap(), key.to_str().unwrap());
    let tls =
        ["--tls-port", &tls_port, "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"];
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[&tls[..], &["--requirepass", "p@ss"]].concat())
    else {
        return;
    };
    let url = format!("redis://:p%40ss@127.0.0.1:{port}/3");
    let mut redis = connect(&url);
    for script in streams::FILL.into_iter().chain([FILL]) {
        ask::<Reply>(&mut redis, &[b"EVAL", script.as_bytes(), b"0"]);
    }
    let expected = dump(&mut redis);
    let ours =
        |database| dump(&mut connect(&format!("redis://:{}@{}/{database}", tenant.key, tenant.server.resp.unwrap())));
    let dry_run = tenant.run(&["import", &url, "--dry-run"]);
    let ran = tenant.run(&["import", &url]);
    assert_eq!(
        ran.is(0, "1523 keys imported\n").is(0, "an application that selects 3 is refused").2.lines().count(),
        1
    );
    dry_run.is(0, &format!("with {} bytes", tenant.usage()));
    assert!(ours(0) == expected);

    // A user that may only read, over TLS, into the Cache.
    ask::<Reply>(
        &mut redis,
        &Vec::from_iter("ACL SETUSER reader on >secret ~* +@read +select +info".split(' ').map(str::as_bytes)),
    );
    ask::<Reply>(&mut redis, &[b"XGROUP", b"CREATE", b"stream", &[b'g'; 1_025], b"0", b"MKSTREAM"]);
    ask::<Reply>(&mut redis, &[b"MSET", b"large", &vec![0; (1 << 20) + 1], b"", b"1"]);
    let secure = format!("rediss://reader@localhost:{tls_port}/3");
    let mut command = tenant.command(&["cache", "import", &secure, "--source-ca", certificate]);
    Ran::of(command.env("REDISCLI_AUTH", "secret").spawn().unwrap()).is(1, "key `stream`").is(
        1,
        "1523 keys imported; 1 larger than max_value_size were left out; 1 with an empty name were left out; \
         1 with too large a stream entry, group name or consumer name were left out\n",
    );
    assert!(ours(1) == expected);

    tenant.run(&["import", &url, "--match", "set*", "--only-missing"]).is(0, "0 keys imported; 4 exist");
    tenant.run(&["import", &secure]).is(4, "--source-ca");
    tenant.run(&["import", &format!("redis://127.0.0.1:{port}")]).is(3, "NOAUTH").is(3, "REDISCLI_AUTH");
    let wrong = tenant.run(&["import", &url.replace("p%40ss", "guessed")]);
    assert!(!wrong.is(3, "WRONGPASS").is(3, "0 keys were imported before").2.contains("guessed"));
    ask::<Reply>(&mut redis, &[b"SAVE"]);
    tenant
        .import(fs::read(tenant.dir.path().join("dump.rdb")).unwrap(), &[])
        .is(2, "insic import redis://127.0.0.1:6380")
        .is(2, "start Valkey");
    tenant.import("*2\r\n$6\r\nSELECT", &[]).is(2, "redis://HOST");
}

#[test]
fn a_source_that_dies_leaves_an_exact_count() {
    let tenant = Tenant::start();
    let Some((source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let url = format!("redis://127.0.0.1:{port}");
    ask::<Reply>(&mut connect(&url), &[b"EVAL", b"for n = 1, 100000 do redis.call('SET', n, n) end", b"0"]);
    // At this rate the import would take over a minute.
    tenant.limit(json!({"rate_per_second_data_limit": 2}));
    let import = tenant.command(&["import", &url]).spawn().unwrap();
    wait_for("the first keys", || (tenant.usage() > 0).then_some(()));
    drop(source);
    let imported = Ran::of(import).is(4, "has ended").imported_before();
    let keys = wait_for("a token", || {
        tenant.server.client(&tenant.key).post("/redis/0", json!(["DBSIZE"])).json()["result"].as_u64()
    });
    assert_eq!(keys, imported);
}

#[test]
fn etcds_export_arrives_without_its_leased_keys() {
    if Command::new("etcdctl").arg("version").output().is_err() {
        return skip("etcdctl is not installed");
    }
    let (tenant, port) = (Tenant::start(), free_port());
    let (url, peer) = (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", free_port()));
    let mut etcd = Command::new("etcd");
    etcd.current_dir(tenant.dir.path()).args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    etcd.args([
        "--listen-peer-urls",
        &peer,
        "--initial-advertise-peer-urls",
        &peer,
        "--initial-cluster",
        &format!("default={peer}"),
    ]);
    let Some(_source) = Source::start(&mut etcd, port) else { return };
    let etcdctl = |arguments: &str| {
        let mut shell = Command::new("bash");
        shell
            .current_dir(tenant.dir.path())
            .env("ETCDCTL_ENDPOINTS", &url)
            .args(["-c", &format!("etcdctl {arguments}")]);
        wait_for(arguments, || Some(shell.output().unwrap()).filter(|output| output.status.success())).stdout
    };
    etcdctl("put /config/a 1");
    etcdctl(r"put $'\xff' $'\xfe\n'");
    etcdctl("put empty ''");
    etcdctl("put leader me --lease $(etcdctl lease grant 600 | cut -d ' ' -f 2)");
    let export = etcdctl("get --prefix '' -w json");
    let pretty = serde_json::to_vec_pretty(&serde_json::from_slice::<serde_json::Value>(&export).unwrap()).unwrap();
    for file in [&export, &pretty] {
        tenant.ask(json!(["FLUSHDB"]));
        tenant
            .import(file, &[])
            .is(1, "3 keys imported; 1 tied to a lease or session were left out\n")
            .is(1, "key `leader`");
        let expected = json!([{"key": "/config/a", "value": "1"}, {"key": "empty", "value": ""}, {"key_base64": "/w==", "value_base64": "/go="}]);
        assert_eq!(json!(tenant.contents()), expected);
    }
    tenant.import(&export[..export.len() - 3], &[]).is(2, "cut off after 4 entries");
    tenant.import(etcdctl("get --prefix '' --limit 1 -w json"), &[]).is(0, "1 of etcd's 4 keys");
    let (whole, keys_only) = (etcdctl("get /config/a -w json"), etcdctl("get /config/a --keys-only -w json"));
    tenant.import(&whole, &[]).is_quiet("1 keys imported");
    tenant.import([whole, keys_only].concat(), &[]).is(0, "--keys-only");
    tenant.import(r#"{"kvs":[{"key":"YQ==","value":"MQ=="}],"more":true,"count":1}"#, &[]).is(0, "etcd has more");
    tenant.import(etcdctl("get --prefix none -w json"), &[]).is(0, "0 keys imported");
    tenant.import(etcdctl("get --prefix /"), &[]).is(2, "etcdctl get -w json");
    etcdctl("snapshot save snapshot");
    tenant.import(fs::read(tenant.dir.path().join("snapshot")).unwrap(), &[]).is(2, "etcdctl snapshot restore");
}

//! Sources that are hard to reach, or whose data a scan does not get as it is.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    process::Command,
    thread,
};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use resp::answer::Parser;
use serde_json::json;

use super::{Ran, Tenant, servers::Source};
use crate::harness::{cluster::free_port, redis::Redis};

pub(super) fn login(port: u16) -> Redis {
    Redis::connect(([127, 0, 0, 1], port).into())
}

/// The next whole command or reply, or `None` at the end of the stream.
fn frame(stream: &mut TcpStream, received: &mut Vec<u8>) -> Option<Vec<u8>> {
    let (mut parser, mut buffer) = (Parser::default(), [0; 16_384]);
    loop {
        if let Some(length) = parser.skip(&mut &received[..]).unwrap().map(<[u8]>::len) {
            return Some(received.drain(..length).collect());
        }
        let length = stream.read(&mut buffer).ok().filter(|length| *length > 0)?;
        received.extend(&buffer[..length]);
    }
}

/// Imports through a relay. `hook` sees each command before the source does, and may reply in its place.
fn import_relayed(tenant: &Tenant, port: u16, mut hook: impl FnMut(&[&str]) -> Option<String> + Send) -> Ran {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::scope(|scope| {
        scope.spawn(move || {
            let (mut client, mut source) =
                (listener.accept().unwrap().0, TcpStream::connect(("127.0.0.1", port)).unwrap());
            client.set_nodelay(true).unwrap();
            let (mut commands, mut replies) = (Vec::new(), Vec::new());
            while let Some(command) = frame(&mut client, &mut commands) {
                let text = String::from_utf8_lossy(&command);
                let reply = hook(&Vec::from_iter(text.lines().skip(2).step_by(2))).map(String::into_bytes);
                let reply = reply.unwrap_or_else(|| {
                    source.write_all(&command).unwrap();
                    frame(&mut source, &mut replies).unwrap()
                });
                client.write_all(&reply).unwrap();
            }
        });
        tenant.run(&["import", &url])
    })
}

/// The output of `redis-cli`.
fn redis_cli(arguments: &[&str]) -> String {
    String::from_utf8(Command::new("redis-cli").args(arguments).output().unwrap().stdout).unwrap().trim().to_owned()
}

#[test]
fn a_collection_that_changes_between_its_pages_is_named() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    let fill = "for n = 1, 600 do redis.call(ARGV[1], 'jobs', unpack({n, n, 'm' .. n}, ARGV[2])) end";
    for (add, first_word, changes) in [
        ("RPUSH", "3", &["LPOP jobs"][..]),
        ("RPUSH", "3", &["LPUSH jobs new"]),
        ("RPUSH", "3", &["RPOPLPUSH jobs jobs"]),
        ("RPUSH", "3", &["DEL jobs"]),
        ("HSET", "2", &["DEL jobs", "HSET jobs a 1"]),
        ("SADD", "3", &["DEL jobs", "SADD jobs a"]),
        ("ZADD", "2", &["ZUNIONSTORE jobs 1 jobs WEIGHTS 2"]),
        ("XADD", "1", &["XADD jobs * a 1"]),
        ("XADD", "1", &["DEL jobs"]),
    ] {
        redis.ask(&["FLUSHALL"]);
        redis.ask(&["EVAL", fill, "0", add, first_word]);
        import_relayed(&tenant, port, |_| None).is_quiet("1 keys imported");
        let mut pages = 0;
        let ran = import_relayed(&tenant, port, |command| {
            if command.get(1) == Some(&"jobs") && (command[0].ends_with("RANGE") || command[0].ends_with("SCAN")) {
                pages += 1;
                if pages == 2 {
                    redis.pipeline(changes);
                }
            }
            None
        });
        ran.is(1, "key `jobs` changed while being read").is(1, "; 1 changed").is(1, "took writes");
    }
}

#[test]
fn a_key_that_is_renamed_behind_the_scan_or_has_a_modules_type_is_reported() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.ask(&["SET", "old", "1"]);
    let ran = import_relayed(&tenant, port, |command| {
        if command[0] == "TYPE" {
            redis.ask(&["RENAME", "old", "new"]);
        }
        None
    });
    ran.is(1, "0 keys imported").is(1, "took writes during the import");
    let ran = import_relayed(&tenant, port, |command| (command[0] == "TYPE").then(|| "+ReJSON-RL\r\n".to_owned()));
    ran.is(1, "key `new`").is(1, "1 of a type that InsiDB does not have were left out");
}

#[test]
fn other_databases_and_stale_replicas_are_reported() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let (mut redis, url) = (login(port), format!("redis://127.0.0.1:{port}"));
    let import = |path: &str| tenant.run(&["import", &format!("{url}{path}")]);
    redis.pipeline(&["SET a 1", "SELECT 5", "MSET b 1 c 1"]);
    import("").is(3, "the source has keys in database 5");
    import("/0").is_quiet("1 keys imported");
    assert!(!import("/5").is(0, "2 keys imported").2.contains("other keys:"));
    import("/4").is(0, "1 in database 0, 2 in database 5");

    // This primary never answers.
    let primary = TcpListener::bind("127.0.0.1:0").unwrap();
    redis.ask(&["REPLICAOF", "127.0.0.1", &primary.local_addr().unwrap().port().to_string()]);
    import("/5").is(1, "2 keys imported").is(1, "a replica that is not in sync");
    redis.pipeline(&["CONFIG SET replica-read-only no", "FLUSHALL"]);
    import("").is(3, "has not synchronized");
    redis.ask(&["ACL", "SETUSER", "default", "-info"]);
    import("").is(0, "the source refuses INFO");
}

#[test]
fn a_url_means_what_it_means_to_redis_cli() {
    let tenant = Tenant::start();
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &[]) else { return };
    let mut redis = login(port);
    redis.pipeline(&["SET database 0", "SELECT 2", "SET database 2", "ACL SETUSER open on nopass ~* +@all"]);
    let import = |url: &str, variable: Option<&str>| {
        tenant.ask(json!(["FLUSHDB"]));
        let mut command = tenant.command(&["import", url, "--database", "0"]);
        Ran::of(command.envs(variable.map(|it| ("REDISCLI_AUTH", it))).spawn().unwrap()).is(0, "1 keys imported");
        tenant.ask(json!(["GET", "database"]))
    };
    assert_eq!(import(&format!("redis://needless@127.0.0.1:{port}/2"), None), "2");
    redis.ask(&["ACL", "SETUSER", "default", ">pw", ">a/b#c?d", ">a:b", ">p@ss", ">a b[]"]);
    for form in [
        "redis://pw@127.0.0.1:PORT",
        "redis://pw@127.0.0.1:PORT/",
        "REDIS://pw@LocalHost:PORT/2",
        "redis://default:pw@127.0.0.1:PORT/02/",
        "redis://a/b#c?d@127.0.0.1:PORT/2",
        "redis://default:a/b#c?d@127.0.0.1:PORT",
        "redis://default:a:b@127.0.0.1:PORT/2",
        "redis://%64efault:p%40ss@127.0.0.1:PORT/2",
        "redis://a b[]@127.0.0.1:PORT/2",
        "redis://open:@127.0.0.1:PORT/2",
        "redis://pw@127.0.0.1:PORT/2?protocol=3&name=a",
        "redis://pw@127.0.0.1:PORT?timeout=5",
        "redis://pw@127.0.0.1:PORT/2#note",
    ] {
        let url = form.replace("PORT", &port.to_string());
        assert_eq!(import(&url, None), redis_cli(&["-u", &url, "GET", "database"]), "{form}");
    }
    // Versions of redis-cli differ on these, or refuse them.
    for (form, variable) in [
        ("valkey://:pw@127.0.0.1:PORT/2", None),
        ("redis://:p@ss@:PORT/2", None),
        ("redis://default@127.0.0.1:PORT/2", Some("pw")),
        ("redis://pw@127.0.0.1:PORT/2", Some("stale")),
    ] {
        assert_eq!(import(&form.replace("PORT", &port.to_string()), variable), "2", "{form}");
    }
    // redis-cli would read database 0.
    for (end, cause) in [("/two", "number of a database"), ("?db=2", "in its query"), ("x", "invalid port")] {
        tenant.run(&["import", &format!("redis://pw@127.0.0.1:{port}{end}")]).is(2, cause);
    }
}

#[test]
fn the_certificates_that_redis_cli_accepts_are_accepted() {
    let (tenant, key, ca_key) = (Tenant::start(), KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let path = |name: &str| tenant.dir.path().join(name).to_str().unwrap().to_owned();
    let subject = |name: &str, hosts: &[&str], is_ca: bool| {
        let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().map(|host| host.to_string()))).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::ExplicitNoCa };
        params
    };
    let (ca, mut expired) = (subject("ca", &[], true), subject("expired", &[], true));
    expired.not_after = date_time_ymd(2001, 1, 1);
    let issuer = Issuer::from_params(&ca, &ca_key);
    for (name, certificate) in [
        ("ca", ca.self_signed(&ca_key)),
        ("own", subject("own", &[], true).self_signed(&key)),
        ("expired", expired.self_signed(&key)),
        ("nameless", subject("nameless", &[], false).signed_by(&key, &issuer)),
        ("named", subject("named", &["redis.example"], false).signed_by(&key, &issuer)),
    ] {
        fs::write(path(name), certificate.unwrap().pem()).unwrap();
    }
    fs::write(path("key"), key.serialize_pem()).unwrap();
    let tls_port = free_port().to_string();
    let settings = format!("--tls-port {tls_port} --tls-cert-file own --tls-key-file key --tls-ca-cert-file ca");
    let Some((_source, port)) = Source::redis(tenant.dir.path(), &Vec::from_iter(settings.split(' '))) else { return };
    let (mut redis, url) = (login(port), format!("rediss://127.0.0.1:{tls_port}"));
    redis.ask(&["SET", "a", "1"]);
    let (client, key) = (path("nameless"), path("key"));
    let import = |options: &[&str]| {
        tenant.run(&[&["import", &url, "--source-cert", &client, "--source-key", &key], options].concat())
    };
    for (served, trusted, exit, words) in [
        ("own", "own", 0, "1 keys imported"),
        ("nameless", "ca", 0, "1 keys imported"),
        ("own", "ca", 4, "the file must hold the CA"),
        ("nameless", "own", 4, "the file must hold the CA"),
        ("expired", "expired", 4, "renew"),
    ] {
        assert_eq!(redis.ask(&["CONFIG", "SET", "tls-cert-file", served]), "OK");
        import(&["--source-ca", &path(trusted)]).is(exit, words);
        let pong = redis_cli(&["-u", &url, "--cacert", &path(trusted), "--cert", &client, "--key", &key, "PING"]);
        assert_eq!(pong == "PONG", exit == 0, "{served}, {trusted}");
    }
    // Unlike redis-cli, the import checks the names of a certificate that has any.
    assert_eq!(redis.ask(&["CONFIG", "SET", "tls-cert-file", "named"]), "OK");
    import(&["--source-ca", &path("ca")]).is(4, "--source-sni");
    import(&["--source-ca", &path("ca"), "--source-sni", "redis.example"]).is(0, "1 keys imported");
    import(&["--source-insecure"]).is(0, "1 keys imported");
    import(&["--source-ca", &key]).is(2, "no certificate");
    tenant.run(&["import", &url, "--source-insecure"]).is(4, "--source-cert");
}

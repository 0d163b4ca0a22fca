//! Sends each command that Valkey's Sentinel lists to that Sentinel and to ours, in both protocol versions, and compares the replies
//! with their types. [`LEFT_OUT`] and [`compare`] have all deliberate differences.

use std::{
    collections::BTreeSet,
    fmt,
    io::{BufRead, BufReader, Read, Write},
    net::SocketAddr,
};

use tempfile::tempdir;

use super::{Reference, address, ask, settled};
use crate::{
    client::Redis,
    harness::{cluster::Cluster, skip, wait_for},
};

/// The commands that only Valkey has, and why. `acl` stands for its subcommands too.
const LEFT_OUT: [(&str, &str); 7] = [
    (
        "sentinel|monitor sentinel|remove sentinel|reset sentinel|set sentinel|config sentinel|flushconfig sentinel|debug \
         sentinel|failover sentinel|simulate-failure shutdown",
        "Raft elects the leader, and the operator configures the node",
    ),
    (
        "sentinel|is-master-down-by-addr sentinel|is-primary-down-by-addr publish",
        "only Sentinels send these to each other, and ours use the peer network",
    ),
    ("sentinel|info-cache", "INFO on the Redis port describes a tenant, and needs its API key"),
    (
        "client|list client|kill client|pause client|unpause client|unblock",
        "without a password, nobody may see or disturb other clients",
    ),
    ("acl", "a Sentinel has no users"),
    ("client|reply", "the Redis port lacks it too, so no client that works there sends it"),
    (
        "command|docs command|getkeys command|getkeysandflags",
        "no command has keys, and redis-cli does without the docs",
    ),
];

/// Each command is sent with each of these, which covers unknown names and wrong numbers of arguments.
const ARGUMENTS: [&str; 6] = ["", " mymaster", " other", " on", " mymaster other", " a b c d"];

/// Each line is sent on a connection of its own.
const DIALOGUES: [&str; 14] = [
    // rueidis and valkey-go, then redis-rs and fred.
    "HELLO 3; CLIENT TRACKING ON OPTIN; CLIENT NO-EVICT ON; CLIENT SETINFO LIB-NAME rueidis; CLIENT SETINFO LIB-VER 1.0; \
     UNSUBSCRIBE +sentinel +slave; SUBSCRIBE +sentinel +slave; SENTINEL SENTINELS mymaster; SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
    "AUTH default key; CLIENT SETINFO LIB-NAME redis-rs; ROLE; SENTINEL MASTERS; SENTINEL SLAVES mymaster; CLIENT INFO",
    "HELLO 4; HELLO x; HELLO 3 x; HELLO 3 SETNAME; HELLO 3 AUTH default; HELLO 3 AUTH default key SETNAME app; CLIENT GETNAME; HELLO 2",
    "CLIENT SETNAME worker; CLIENT GETNAME; CLIENT SETINFO lib-ver 2; CLIENT INFO; CLIENT SETNAME é; CLIENT SETINFO LIB-VER é",
    "CLIENT TRACKING ON OPTIN; CLIENT TRACKINGINFO; CLIENT GETREDIR; CLIENT CACHING yes; CLIENT CACHING no; CLIENT CACHING x; \
     CLIENT TRACKING ON OPTOUT; CLIENT TRACKING ON BCAST; CLIENT TRACKING OFF; CLIENT TRACKINGINFO",
    "CLIENT TRACKING on optout noloop; CLIENT TRACKINGINFO; CLIENT CACHING yes; CLIENT CACHING no; CLIENT TRACKING ON OPTIN",
    "CLIENT TRACKING ON BCAST PREFIX a PREFIX b; CLIENT TRACKINGINFO; CLIENT CACHING yes; CLIENT TRACKING ON",
    "CLIENT TRACKING ON PREFIX a; CLIENT TRACKING ON PREFIX; CLIENT TRACKING ON BCAST OPTIN; CLIENT TRACKING ON OPTIN OPTOUT; \
     CLIENT TRACKING ON REDIRECT x; CLIENT TRACKING ON x; CLIENT TRACKING ON REDIRECT 999999",
    "SUBSCRIBE +switch-master; PSUBSCRIBE [-+]sdown; PING; PING a; ROLE; ROLE a; CLIENT ID; SENTINEL MYID; GET a; UNSUBSCRIBE; \
     PUNSUBSCRIBE [-+]sdown; ROLE",
    "INFO server; INFO SENTINEL; INFO server sentinel; INFO all; INFO default; INFO everything",
    "COMMAND INFO PING nothing client|id sentinel; COMMAND LIST FILTERBY PATTERN ping",
    "CLIENT NO-TOUCH ON; CLIENT CAPA redirect; CLIENT MAINT_NOTIFICATIONS ON; SENTINEL Nothing; COMMAND Nothing",
    "SELECT 0; ECHO a; RESET; READONLY; CONFIG GET a; CLUSTER SLOTS; PUBSUB CHANNELS; SSUBSCRIBE a; MULTI; client|id",
    "sentinel primaries; Sentinel Get-Primary-Addr-By-Name MYMASTER",
];

/// A reply, with the byte of its type.
struct Reply {
    kind: char,
    text: String,
    items: Vec<Reply>,
}

impl Reply {
    fn read(stream: &mut impl BufRead) -> Self {
        let mut line = String::new();
        stream.read_line(&mut line).unwrap();
        let (kind, rest) =
            (line.chars().next().expect("the connection was closed"), line[1..].trim_end_matches("\r\n"));
        let (text, count) = match (kind, rest.parse::<usize>()) {
            ('*' | '~' | '>', Ok(count)) => (String::new(), count),
            ('%', Ok(count)) => (String::new(), 2 * count),
            ('$' | '=', Ok(length)) => {
                let mut text = String::new();
                stream.take(length as u64 + 2).read_to_string(&mut text).unwrap();
                (text[..length].to_owned(), 0)
            }
            _ => (rest.to_owned(), 0),
        };
        Self { kind, text, items: (0..count).map(|_| Self::read(stream)).collect() }
    }

    /// The `name:value` lines of `INFO`, or the `name=value` words of `CLIENT INFO`.
    fn fields(&self) -> Vec<&str> {
        let text = self.text.trim_start_matches("txt:");
        if text.starts_with("id=") { text.split_whitespace().collect() } else { text.lines().collect() }
    }

    /// The name and the number of arguments of each command and subcommand in a reply of `COMMAND INFO`.
    fn arities(&self) -> BTreeSet<(&str, &str)> {
        let described = self.items.iter().filter(|it| it.items.len() == 10);
        described
            .flat_map(|it| it.items[9].arities().into_iter().chain([(&*it.items[0].text, &*it.items[1].text)]))
            .collect()
    }
}

/// Ids, ports and times differ, so a string of hex digits is written as `N`.
impl fmt::Display for Reply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let varies =
            self.kind == '$' && !self.text.is_empty() && self.text.bytes().all(|byte| byte.is_ascii_hexdigit());
        write!(formatter, "{}{}", self.kind, if varies { "N" } else { &self.text })?;
        if self.items.is_empty() { Ok(()) } else { write!(formatter, "[{}]", show(&self.items)) }
    }
}

fn show(replies: &[Reply]) -> String {
    Vec::from_iter(replies.iter().map(Reply::to_string)).join(" ")
}

/// Sends commands on a new connection, and returns the replies to each. The reply to a `PING` marks their end.
fn converse(address: SocketAddr, commands: &[&str]) -> Vec<Vec<Reply>> {
    let mut stream = BufReader::new(Redis::connect(address).stream);
    let mut replies = |command: &&str| {
        stream.get_mut().write_all(format!("{command}\r\nPING the-end\r\n").as_bytes()).unwrap();
        std::iter::repeat_with(|| Reply::read(&mut stream))
            .take_while(|it| !it.to_string().contains("the-end"))
            .collect()
    };
    commands.iter().map(&mut replies).collect()
}

fn is_left_out(name: &str) -> bool {
    LEFT_OUT.iter().flat_map(|(names, _)| names.split(' ')).any(|it| it == name || name.starts_with(&format!("{it}|")))
}

/// Whether our replies to a command are those of Valkey, apart from the deliberate differences.
fn compare(command: &str, theirs: &[Reply], ours: &[Reply]) -> bool {
    let ([their], [our]) = (theirs, ours) else { return show(theirs) == show(ours) };
    let command = command.to_lowercase();
    match (&Vec::from_iter(command.split(' '))[..], their.kind) {
        // The error says that this is a Sentinel.
        _ if their.text.starts_with("ERR unknown command") => {
            their.text.split(',').next() == our.text.split(':').next()
        }
        // Any password is accepted, so that one in a client's old settings does no harm.
        (["auth", _] | ["auth", _, _], '-') => our.text == "OK",
        // A Sentinel does not know its other connections, and sends none an invalidation.
        (["client", "tracking", "on", "redirect", "999999"], '-') => our.text == "OK",
        // The list is short enough to need no filter.
        (["command", "list", "filterby", ..], '*') => our.text == "ERR syntax error",
        (_, '-') => our.to_string() == their.to_string(),
        _ if our.kind != their.kind => false,
        // The server is Redis 7, without modules.
        (["hello", ..], _) => {
            let same = |at: &usize| their.items[*at].to_string() == our.items[*at].to_string();
            their.items.len() == our.items.len() && [0, 2, 4, 5, 6, 8, 9, 10].iter().all(same)
        }
        // Only the fields that mean something here are given. Valkey has renamed one.
        (["info", ..] | ["client", "info"], _) => {
            let varying =
                ["redis_version:", "run_id:", "uptime_in_seconds:", "id=", "addr=", "master0:name=mymaster,status=ok,"];
            let fixed = |field: &str| {
                varying
                    .into_iter()
                    .find(|start| field.starts_with(start))
                    .unwrap_or(field)
                    .replace("redis_mode", "server_mode")
            };
            let mut known = their.fields().into_iter().map(fixed);
            our.fields().is_empty() == their.fields().is_empty()
                && our.fields().into_iter().all(|field| known.any(|it| it == fixed(field)))
        }
        // These describe our commands, and give them no flags.
        (["command"] | ["command", "info", ..], _) => {
            let (mut expected, mut found) = (their.arities(), our.arities());
            expected.retain(|(name, _)| !is_left_out(name));
            found.retain(|(name, _)| *name != "quit");
            found == expected && (command.split(' ').count() <= 2 || our.items.len() == their.items.len())
        }
        // Ours are always down.
        (["sentinel", "replicas" | "slaves", _], _) => {
            let names = |reply: &Reply| {
                Vec::from_iter(
                    reply
                        .items
                        .iter()
                        .flat_map(|it| it.items.iter().step_by(2))
                        .map(|it| it.text.clone())
                        .filter(|it| it != "s-down-time"),
                )
            };
            names(our) == names(their)
        }
        ([_, "help"], _) => our.items.len() > 1 && our.items.iter().all(|line| line.kind == '+'),
        (["client", "id"] | ["command", "count" | "list"], _) => true,
        _ => our.to_string() == their.to_string(),
    }
}

#[test]
fn every_command_is_answered_as_by_valkeys_sentinel_or_is_left_out_for_a_reason() {
    let Ok(valkey) = std::env::var("INSIDB_VALKEY") else { return skip("INSIDB_VALKEY names no Valkey") };
    let (dir, mut reference) = (tempdir().unwrap(), Reference(Vec::new()));
    let master = reference.start(&valkey, dir.path(), "", &[]).unwrap();
    let (monitor, _replicas) = super::monitor::<1>(master);
    let [theirs, _] = [(); 2].map(|()| reference.start(&valkey, dir.path(), &monitor, &["--sentinel"]).unwrap());
    let cluster = Cluster::start_with(2, "sentinel_address = \"127.0.0.1:0\"");
    let both = [theirs, address(&cluster.nodes[1].dir)];
    let [their_names, our_names] = both.map(|address| {
        let mut redis = Redis::connect(address);
        wait_for("the other", || ask(&mut redis, "SENTINEL CKQUORUM mymaster").starts_with("OK 2").then_some(()));
        BTreeSet::from_iter(ask(&mut redis, "COMMAND LIST").trim_matches(['[', ']']).split(' ').map(str::to_owned))
    });
    // Valkey's Sentinel has no QUIT. Ours has always had it.
    assert_eq!(Vec::from_iter(our_names.difference(&their_names)), ["quit"]);
    assert!(LEFT_OUT.iter().flat_map(|(names, _)| names.split(' ')).all(|name| their_names.contains(name)));
    let (left_out, shared): (Vec<_>, Vec<_>) = their_names.iter().partition(|name| is_left_out(name));
    let mut redis = Redis::connect(both[1]);
    for name in left_out {
        assert!(ask(&mut redis, &name.replace('|', " ")).starts_with("-ERR unknown"), "{name}");
    }

    let generated = shared.iter().flat_map(|name| ARGUMENTS.map(|arguments| name.replace('|', " ") + arguments));
    let mut differences = Vec::new();
    for dialogue in generated.chain(DIALOGUES.map(str::to_owned)) {
        for hello in ["HELLO 2", "HELLO 3"] {
            let commands = Vec::from_iter([hello].into_iter().chain(dialogue.split("; ")));
            let text = |replies: &Vec<Vec<Reply>>| replies.iter().map(|replies| show(replies)).collect();
            let [theirs, ours] = settled(|| both.map(|address| converse(address, &commands)), text);
            for ((command, theirs), ours) in commands.iter().zip(theirs).zip(ours) {
                if !compare(command, &theirs, &ours) {
                    differences.push(format!(
                        "{hello}; {command}\n  Valkey: {}\n  InsiDB: {}",
                        show(&theirs),
                        show(&ours)
                    ));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

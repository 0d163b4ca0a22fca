//! Every Redis command: alone, in `MULTI`, in a script and over HTTP.
//!
//! No command is named here. Each is tried with all [`FORMS`] on small keys, and sent at large sizes in the costliest ones
//! that it accepts: one with few arguments, and one with many.

use insidb_harness::{BASE, setting, wait_for};
use serde_json::json;

use crate::{
    neighbours::{Neighbours, check_long_values},
    node::Node,
};

/// The keys, each with the command that adds the member `#` to it, and the one that tells its size.
const KEYS: [(&str, &str, &str); 6] = [
    ("string", "SET #", "STRLEN"),
    ("hash", "HSET # 1", "HLEN"),
    ("set", "SADD #", "SCARD"),
    ("zset", "ZADD # #", "ZCARD"),
    ("list", "RPUSH #", "LLEN"),
    ("stream", "XADD", "XLEN"),
];
/// Arguments. `K` is a key, `N` a number of members, and `V` the largest value. What follows `|` is repeated `M` times, with `#` counting.
const FORMS: &str = "\
    K 0 -1 WITHSCORES; K 0 -1; K -inf +inf; K +inf -inf; K - +; K + -; K -N; K N; K N V; K 1 V; K V; K N 1; \
    K BEFORE N V; K | #; K | # #; | k#; | k# #; to K K; to 2 K K; to K 0 -1; K to; K to 1; K; K 0 COUNT N; \
    K | GET u8 #; | k# 0.001; K to LEFT LEFT; K to LEFT LEFT 1; 0 COUNT N; *; return{KEYS,ARGV} 0 | #; to N; to; \
    SETNAME to; EXISTS | #; NUMSUB | #; ; 1; 1 1; 1 1 1; GET *; USAGE K; ENCODING K; KILL ID | 1#; GET N; \
    2 K K WITHSCORES; 2 K K; 2 K to; 1 K LEFT COUNT N; 1 K MIN COUNT N; 1 1 K LEFT COUNT N; 1 1 K MIN COUNT N; XOR to K K; K 1; \
    K BY * GET * GET #; K DESC STORE to; to | #; GETKEYS MGET | k#; K * f V; K * | # #; K MAXLEN 1; K 9999999999999; STREAMS K 0; \
    GROUP g c STREAMS K 0; K g | #; K g - + N; K g d 0 | #; K g d 0 - COUNT N; DESTROY K g; STREAM K FULL COUNT 0; \
    K 9999999999 FIELDS M | #; K FIELDS M | #; K FIELDS M | # #; M | k# #; K 2; K | 1 1 #; K 0 0 99999 km; K N 99999 km; \
    K FROMLONLAT 0 0 BYRADIUS 99999 km; to K FROMLONLAT 0 0 BYRADIUS 99999 km; KEYSLOT V; LIST WITHCODE; fn 0 | #";

struct Sizes {
    members: usize,
    value_bytes: usize,
}

const SMALL: Sizes = Sizes { members: 40, value_bytes: 20_000 };

fn arguments(name: &str, form: &str, key: &str, sizes: &Sizes) -> Vec<String> {
    let (once, repeated) = form.split_once('|').unwrap_or((form, ""));
    let once = once.split_whitespace().map(|arg| match arg {
        "K" => key.to_owned(),
        "V" => "v".repeat(sizes.value_bytes - sizes.members.min(sizes.value_bytes / 2)),
        "M" => sizes.members.to_string(),
        "N" | "-N" => arg.replace('N', &(sizes.members / 2).to_string()),
        arg => arg.to_owned(),
    });
    let repeat = |number: usize| repeated.split_whitespace().map(move |arg| arg.replace('#', &number.to_string()));
    // The last number is 1, which is short as a timeout.
    [name.to_owned()].into_iter().chain(once).chain((1..=sizes.members).rev().flat_map(repeat)).collect()
}

fn borrow(args: &[String]) -> Vec<&str> {
    args.iter().map(String::as_str).collect()
}

/// Gives a key about its full size again.
fn restore(node: &mut Node, (key, add, size): (&str, &str, &str), sizes: &Sizes) {
    if add == "XADD" {
        return restore_stream(node, sizes.members);
    }
    let (name, member) = add.split_once(' ').unwrap();
    let (form, wanted) =
        if name == "SET" { ("K V".to_owned(), sizes.value_bytes) } else { (format!("K | {member}"), sizes.members) };
    wait_for("a key to be filled", || {
        let found = node.redis("setup", &[&[size, key], &["DEL", "to"]]);
        if found[1..found.find('\r')?].parse().is_ok_and(|found| (wanted / 2..=2 * wanted).contains(&found)) {
            return Some(());
        }
        node.redis("setup", &[&["DEL", key], &borrow(&arguments(name, &form, key, sizes))]);
        None
    });
}

/// Gives the stream its entries again, all pending for the consumer `c` of the group `g`.
fn restore_stream(node: &mut Node, entries: usize) {
    const FILL: &str = "for id = ARGV[1], ARGV[2] do redis.call('XADD', 'stream', id, 'f', id) end \
                        redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'stream', '>')";
    wait_for("the stream to be filled", || {
        let last = entries.to_string();
        let found = node.redis("setup", &[&["XLEN", "stream"], &["XPENDING", "stream", "g"]]);
        if found.starts_with(&format!(":{last}\r\n*4\r\n:{last}\r\n")) && !found.contains("\nd\r") {
            return Some(());
        }
        node.redis("setup", &[&["DEL", "stream"], &["XGROUP", "CREATE", "stream", "g", "0", "MKSTREAM"]]);
        for first in (1..=entries).step_by(500) {
            node.redis("setup", &[&["EVAL", FILL, "0", &first.to_string(), &entries.min(first + 499).to_string()]]);
        }
        None
    });
}

/// The costliest forms that a command accepts, each with the first key that it works on.
fn accepted_forms(node: &mut Node, name: &str) -> Vec<(&'static str, usize)> {
    let (mut costliest, mut is_changed) = ([None, None], true);
    node.redis("setup", &[&["FLUSHDB"]]);
    for form in FORMS.split(';') {
        for (at, key) in KEYS.into_iter().enumerate() {
            if is_changed {
                KEYS.into_iter().for_each(|key| restore(node, key, &SMALL));
            }
            // Inside a transaction no command blocks.
            let reply = node.redis("setup", &[&["MULTI"], &borrow(&arguments(name, form, key.0, &SMALL)), &["EXEC"]]);
            let is_mistake = |line: &str| {
                (line.starts_with("-ERR") || line.starts_with("-NOGROUP"))
                    && !line.contains("inside")
                    && !line.contains("MULTI")
            };
            is_changed = !reply.contains("-WRONGTYPE") && !reply.lines().any(is_mistake);
            if is_changed {
                let best = &mut costliest[usize::from(form.contains('|'))];
                *best = Some((node.steps, form, at)).max(*best);
            }
            if !reply.contains("-WRONGTYPE") {
                break;
            }
        }
    }
    assert!(costliest != [None, None], "add a form that {name} accepts");
    costliest.into_iter().flatten().map(|(_, form, at)| (form, at)).collect()
}

fn check_commands(part: usize) {
    let (mut node, large) =
        (Node::start(), Sizes { members: setting("INSIDB_COSTS_MEMBERS", 30_000) as usize, value_bytes: 1 << 20 });
    let library = "#!lua name=l\nredis.register_function{function_name='fn', callback=function(_, a) return a end, flags={'no-writes'}}";
    node.redis("setup", &[&["FUNCTION", "LOAD", library]]);
    let list = node.redis("setup", &[&["COMMAND", "LIST"]]);
    let names: Vec<_> =
        list.lines().filter(|line| line.starts_with(char::is_alphabetic) && !line.contains('|')).collect();
    assert!(names.len() > 150, "{list}");
    let all: Vec<_> = names.iter().skip(part).step_by(2).map(|name| (name, accepted_forms(&mut node, name))).collect();
    let neighbours = Neighbours::new(&mut node);
    for (name, (form, at)) in all.iter().map(|(name, forms)| (name, forms[0])) {
        let (what, args) = (format!("{name} {form}"), arguments(name, form, KEYS[at].0, &SMALL));
        let (args, restore) = (borrow(&args), |node: &mut Node| restore(node, KEYS[at], &SMALL));
        let script = [&["EVAL", "return redis.pcall(unpack(ARGV))", "0"], &args[..]].concat();
        neighbours.check_crowd(&mut node, &what, restore, |node| {
            drop(node.redis(&what, &[&["MULTI"], &args, &script, &["EXEC"]]))
        });
        restore(&mut node);
        neighbours.check_unread_command(&mut node, &what, &args);
        if at == 0 && form.contains('K') {
            check_long_values(&mut node, &what, |key| arguments(name, form, key, &SMALL));
        }
    }
    for (name, forms) in &all {
        for (form, at) in forms {
            let (key, what) = (KEYS[*at], format!("{name} {form}"));
            let args = arguments(name, form, key.0, &large);
            let args = borrow(&args);
            // Lua passes at most 8,000 arguments.
            let script =
                [&["EVAL", "return redis.call(unpack(ARGV))", "0"], &args[..args.len().min(7_000 + args.len() % 6)]]
                    .concat();
            let times = if args.len() < 10 && key.0 == "string" && !form.contains('V') { 20 } else { 1 };
            let multi = [vec![&["MULTI"][..]], vec![&args[..]; times], vec![&["EXEC"]]].concat();

            for (way, commands) in [("alone", &[&args[..]][..]), ("in MULTI", &multi), ("in a script", &[&script[..]])]
            {
                restore(&mut node, key, &large);
                node.redis(&format!("{what} {way}"), commands);
            }
            restore(&mut node, key, &large);
            let path = format!("{BASE}/redis/1/pipeline");
            node.http(&format!("{what} over HTTP"), "POST", &path, json!(vec![&args; times]).to_string());
        }
    }

    node.finish();
}

#[test]
fn half_of_the_commands_reserve_their_memory_and_work_in_slices() {
    check_commands(0);
}

#[test]
fn the_other_half_does_too() {
    check_commands(1);
}

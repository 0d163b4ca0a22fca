//! Long lists get gaps from removals in their middle. The lists of the comparison with Redis are too short for that.

use commands::testing::Node;
use insidb_testkit::Random;

use crate::{
    client::Client,
    costs::{ask, strings},
};

#[test]
fn removals_in_the_middle_cost_little_more_than_their_searches() {
    let node = Node::new(1);
    let client = &mut Client::new(&node, false);
    ask(client, "SELECT 1");
    ask(client, &format!("RPUSH l{}", String::from_iter((0..10_000).map(|it| format!(" {it}")))));
    for element in (3_000..7_000).step_by(50) {
        ask(client, &format!("LPOS l {element}"));
        let search_bytes = client.spent_bytes;
        assert_eq!(ask(client, &format!("LREM l 1 {element}")), ":1\r\n");
        assert!(client.spent_bytes < 3 * search_bytes / 2, "{element}: {} and {search_bytes}", client.spent_bytes);
    }
}

#[test]
fn a_list_with_gaps_equals_a_vector() {
    let (node, random) = (Node::new(1), &mut Random::new(1));
    let client = &mut Client::new(&node, false);
    let mut model = Vec::from_iter((0..3_000).map(|it| it.to_string()));
    ask(client, "SELECT 1");
    ask(client, &format!("RPUSH l {}", model.join(" ")));
    for step in 0..2_000 {
        let (at, new) = (random.below(model.len() as u64) as usize, format!("new{step}"));
        let command = match random.below(16) {
            kind @ 0..=5 => {
                let at = if kind == 0 { model.len() / 2 } else { at };
                model.remove(at);
                ask(client, &format!("LSET l {at} gone"));
                format!("LREM l {} gone", [1, -1][at % 2])
            }
            6 => {
                model.retain(|it| it != "twin");
                "LREM l 0 twin".to_owned()
            }
            7 | 8 => {
                "twin".clone_into(&mut model[at]);
                format!("LSET l {at} twin")
            }
            9 => {
                model.drain(..at % 40);
                format!("LTRIM l {} -1", at % 40)
            }
            10 => {
                model.truncate(model.len() - at % 40);
                format!("RPOP l {}", at % 40)
            }
            11 | 12 => {
                let pushed = Vec::from_iter((0..26).map(|it| format!("{new}.{it}")));
                if at % 2 == 0 {
                    model.extend(pushed.clone())
                } else {
                    drop(model.splice(..0, pushed.iter().rev().cloned()))
                }
                format!("{} l {}", ["RPUSH", "LPUSH"][at % 2], pushed.join(" "))
            }
            13 if at % 8 == 0 && model[at] != "twin" => {
                model.insert(at, new.clone());
                format!("LINSERT l BEFORE {} {new}", model[at + 1])
            }
            _ => {
                model.rotate_left(1);
                "LMOVE l l LEFT RIGHT".to_owned()
            }
        };
        ask(client, &command);
        let at = at % model.len();
        assert_eq!(strings(client, &format!("LINDEX l {at}")), [&*model[at]], "after {command}");
        assert_eq!(strings(client, "LRANGE l -2 -1"), model[model.len() - 2..], "after {command}");
        if step % 100 == 0 {
            ask(client, "COPY l copy REPLACE");
            assert!(strings(client, "LRANGE l 0 -1") == model && strings(client, "LRANGE copy 0 -1") == model);
        }
    }
}

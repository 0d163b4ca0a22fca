//! Request templates for the Redis protocol. The API key and the store are set once per connection, at login.

use super::{Shape, Template, value};
use crate::bench::{
    keys::{COUNTER_PREFIX, KEY_BYTES, VALUE_PREFIX},
    workload::Operation,
};

/// A request of `operation`.
pub(super) fn template(operation: Operation, shape: &Shape) -> Template {
    let value = value(shape.value_bytes);
    let (matches, count) = (format!("{VALUE_PREFIX}*"), shape.limit.to_string());
    let (name, prefix, rest): (_, _, &[&str]) = match operation {
        Operation::Get => ("GET", VALUE_PREFIX, &[]),
        Operation::Set => ("SET", VALUE_PREFIX, &[&value]),
        Operation::Setnx => ("SETNX", VALUE_PREFIX, &[&value]),
        // All values are identical, so the condition holds whenever the key exists.
        Operation::Cas => ("SET", VALUE_PREFIX, &[&value, "IFEQ", &value]),
        Operation::Delete => ("DEL", VALUE_PREFIX, &[]),
        Operation::Bump => ("INCR", COUNTER_PREFIX, &[]),
        Operation::Iterate => ("SCAN", "", &["0", "MATCH", &matches, "COUNT", &count]),
    };
    let mut request = Template(Vec::new());
    request.text(format!("*{}\r\n${}\r\n{name}\r\n", 1 + usize::from(!prefix.is_empty()) + rest.len(), name.len()));
    if !prefix.is_empty() {
        request.text(format!("${KEY_BYTES}\r\n{prefix}")).key().text("\r\n");
    }
    for arg in rest {
        request.text(format!("${}\r\n{arg}\r\n", arg.len()));
    }
    request
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use resp::request::{Bounds, Next, Parser};

    use super::*;
    use crate::bench::workload::Store;

    #[test]
    fn every_operation_is_a_command_that_a_server_reads() {
        let shape = Shape { store: Store::Cache, value_bytes: 5, is_stale: false, limit: 7, offset: 0 };
        let (value, key) = (value(5), "bench/00000000000042");
        for (operation, expected) in [
            (Operation::Get, vec!["GET", key]),
            (Operation::Set, vec!["SET", key, &value]),
            (Operation::Setnx, vec!["SETNX", key, &value]),
            (Operation::Cas, vec!["SET", key, &value, "IFEQ", &value]),
            (Operation::Delete, vec!["DEL", key]),
            (Operation::Bump, vec!["INCR", "bench:00000000000042"]),
            (Operation::Iterate, vec!["SCAN", "0", "MATCH", "bench/*", "COUNT", "7"]),
        ] {
            let mut out = BytesMut::new();
            template(operation, &shape).write(42, "insi_a", &mut out);
            let (mut parser, mut sent) = (Parser::default(), &out[..]);
            let Next::Request(request) = parser.next(&mut sent, &Bounds::REDIS).unwrap() else { panic!("{out:?}") };
            assert_eq!(
                request.iter().collect::<Vec<_>>(),
                expected.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>()
            );
            assert!(sent.is_empty());
        }
    }
}

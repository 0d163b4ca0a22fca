//! Reads when the fields of hashes expire, from InsiDB or from Redis.

use insidb_client::{Reply, Value};
use terminal::failure::Failure;

use crate::command::{Command, command};
use crate::records::{Member, Record, Type, unix_ms};
use crate::reply::{self, is_retyped};
use crate::server::Server;

/// The most fields of one `HPTTL`.
const FIELDS_MAX: usize = 200;

/// The hashes of a server that may have expiring fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expiring {
    None,
    Any,
    /// Those whose encoding [says so](have_deadlines).
    ByEncoding,
}

/// Asks InsiDB whether each of these hashes has an expiring field.
pub(crate) async fn have_deadlines<'r, T: Server>(
    server: &mut T,
    hashes: impl Iterator<Item = &'r Record>,
) -> Result<Vec<bool>, Failure> {
    let replies =
        server.ask_all(hashes.map(|hash| command("OBJECT ENCODING", &hash.key_bytes(), &[])).collect()).await?;
    let has = |reply: &Reply| match reply {
        Reply::Error(_) => Err(T::SIDE.refused("OBJECT ENCODING", reply)),
        _ => Ok(reply::bytes(reply) == Some(b"listpackex")),
    };
    replies.iter().map(has).collect()
}

/// Gives the fields of these records their deadlines. A field that has gone since it was read has expired.
pub(crate) async fn read<'r, T: Server>(
    server: &mut T,
    records: impl IntoIterator<Item = &'r mut Record>,
    expiring: Expiring,
) -> Result<(), Failure> {
    let mut hashes =
        Vec::from_iter(records.into_iter().filter(|it| it.kind == Some(Type::Hash) && expiring != Expiring::None));
    if expiring == Expiring::ByEncoding {
        let mut has = have_deadlines(server, hashes.iter().map(|hash| &**hash)).await?.into_iter();
        hashes.retain(|_| has.next() == Some(true));
    }
    let (mut commands, mut groups) = (Vec::new(), Vec::new());
    for hash in hashes {
        let key = hash.key_bytes();
        for fields in hash.members.iter_mut().flat_map(|members| members.chunks_mut(FIELDS_MAX)) {
            commands.push(on_fields(command("HPTTL", &key, &["FIELDS", &fields.len().to_string()]), fields));
            groups.push(fields);
        }
    }
    let now_ms = unix_ms();
    for (fields, reply) in groups.into_iter().zip(server.ask_all(commands).await?) {
        let ttls = reply::array(&reply)
            .or(is_retyped(&reply).then_some(&[]))
            .ok_or_else(|| T::SIDE.refused("HPTTL", &reply))?;
        for (at, field) in fields.iter_mut().enumerate().filter(|(at, _)| ttls.get(*at) != Some(&Reply::Integer(-1))) {
            field.set_deadline(Some(now_ms.saturating_add(ttls.get(at).and_then(reply::number).unwrap_or(0))));
        }
    }
    Ok(())
}

/// Ends a command with the names of fields.
pub(crate) fn on_fields(start: Command, fields: &[Member]) -> Command {
    let name = |field: &Member| -> Option<Value> { field.pair()?.0.value().ok() };
    start.into_iter().chain(fields.iter().filter_map(name)).collect()
}

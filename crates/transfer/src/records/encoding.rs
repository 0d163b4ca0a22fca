//! Turns a file in UTF-8, or in UTF-16 with a byte-order mark, into a stream of UTF-8. Refuses files that are not text.

use std::io::{BufRead, Cursor, Read};

use terminal::failure::Failure;

use super::faults::{FORMAT_HINT, unreadable};

/// How many bytes are read to recognize a file.
const START_BYTES: u64 = 4_096;

const ETCD_HINT: &str = "restore it with `etcdctl snapshot restore`, start etcd on the result, and run: \
    etcdctl get --prefix \"\" -w json | insic import -";
const GZIP_HINT: &str = "gunzip -c FILE | insic import -; restore a snapshot of Consul, and use `consul kv export`";

/// File types that users import by mistake: the offset and the bytes of their magic, a description, and a hint.
const NOT_TEXT: [(usize, &[u8], &str, &str); 6] = [
    (0, b"PK\x03\x04", "a spreadsheet or a ZIP archive", "save the sheet as \"CSV UTF-8\""),
    (0, b"\xd0\xcf\x11\xe0", "a spreadsheet", "save the sheet as \"CSV UTF-8\""),
    (0, b"\x1f\x8b", "compressed with gzip", GZIP_HINT),
    (
        0,
        b"\x28\xb5\x2f\xfd",
        "a backup, or compressed with zstd",
        "insic backup extract FILE --key NAME | insic import -",
    ),
    (
        0,
        b"*2\r\n$6\r\nSELECT",
        "an append-only file of Redis",
        "start a server on it, and run: insic import redis://HOST",
    ),
    (16, b"\xed\xda\x0c\xed", "a snapshot or database of etcd", ETCD_HINT),
];

/// Returns the first bytes of the text, and the whole text, both without a byte-order mark.
pub(super) fn decode(mut file: Box<dyn BufRead>) -> Result<(Vec<u8>, Box<dyn BufRead>), Failure> {
    let start = read_start(&mut file)?;
    let has = |at: usize, magic: &[u8]| start.get(at..).is_some_and(|rest| rest.starts_with(magic));
    if let Some((.., kind, hint)) = NOT_TEXT.iter().find(|(at, magic, ..)| has(*at, magic)) {
        return Err(Failure::usage(format!("the file is {kind}"), *hint));
    }
    refuse_dump(&start)?;
    let mut file = text::file::in_utf8(Cursor::new(start).chain(file)).map_err(unreadable)?;
    let start = read_start(&mut file)?;
    if start.iter().take(4).any(|byte| *byte == 0) {
        return Err(Failure::usage(format!("the file cannot be imported: {}", text::file::Error::Nul), FORMAT_HINT));
    }
    Ok((start.clone(), Box::new(Cursor::new(start).chain(file))))
}

/// Refuses an RDB file, and names a server that reads its version.
fn refuse_dump(start: &[u8]) -> Result<(), Failure> {
    let (server, program) = match start.get(..9).unwrap_or_default() {
        [b'V', b'A', b'L', b'K', b'E', b'Y', b'0', ..] => ("Valkey 9 or later", "valkey-server"),
        [b'R', b'E', b'D', b'I', b'S', b'0', b'0', version @ ..] => match version {
            [b'0', _] => ("Valkey, or Redis 6 or later", "redis-server"),
            b"10" => ("Valkey, or Redis 7.0 or later", "redis-server"),
            b"11" => ("Valkey, or Redis 7.2 or later", "redis-server"),
            b"12" => ("Redis 7.4 or later", "redis-server"),
            _ => ("the newest Redis", "redis-server"),
        },
        _ => return Ok(()),
    };
    let hint = format!(
        "start {server} on the file ({program} --dir DIR --dbfilename FILE --port 6380), \
         and import from that: insic import redis://127.0.0.1:6380"
    );
    Err(Failure::usage("the file is an RDB file of Redis or Valkey", hint))
}

fn read_start(file: &mut dyn BufRead) -> Result<Vec<u8>, Failure> {
    let mut start = Vec::new();
    file.take(START_BYTES).read_to_end(&mut start).map_err(unreadable)?;
    Ok(start)
}

//! What large JSON costs, in time and in memory.

/// The size from which a text is long. It takes about 0.1 ms to process, several times the cost of changing threads.
const LONG_BYTES: usize = 128 * 1024;
/// The memory of a parsed value and of a parsed object, besides their text.
const VALUE_BYTES: usize = 128;
const OBJECT_BYTES: usize = 2_048;

/// Whether a text of this length is long.
pub(crate) fn is_long(bytes: usize) -> bool {
    bytes >= LONG_BYTES
}

/// Runs `work` for a text of `bytes` bytes. Parsers and encoders have no checkpoints, so a long text is handled apart from the
/// other connections of this thread.
pub(crate) fn work<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    if is_long(bytes) { fair::apart(work) } else { work() }
}

/// The memory that the values of a JSON text take when they are parsed, besides their text.
pub(crate) fn overhead_bytes(json: &str) -> usize {
    let (mut bytes, mut is_in_string, mut rest) = (0, false, json.as_bytes());
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => rest = rest.get(1..).unwrap_or_default(),
            _ if is_in_string => rest = &rest[memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len())..],
            b',' | b'[' => bytes += VALUE_BYTES,
            b'{' => bytes += OBJECT_BYTES,
            _ => {}
        }
    }
    bytes
}

/// The length of `text` as a JSON string, including quotes. Callers reserve this much memory before they encode it.
pub(crate) fn json_bytes(text: &str) -> usize {
    // RFC 8259, section 7, as `serde_json` writes it: escapes with a short form take two bytes, other controls six.
    let more = |byte: u8| match byte {
        b'"' | b'\\' | b'\x08' | b'\t' | b'\n' | b'\x0c' | b'\r' => 1,
        0..0x20 => 5,
        _ => 0,
    };
    text.len() + 2 + text.bytes().map(more).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_text_has_as_many_bytes_as_it_is_written_with(text in "[\\x00-\\x7f\"\\\\\u{e4}\u{1f600}]*") {
            prop_assert_eq!(json_bytes(&text), serde_json::to_string(&text).unwrap().len());
        }
    }

    #[test]
    fn only_values_outside_strings_have_overhead() {
        assert_eq!(overhead_bytes(r#"["a,\",{[\\",0,{}]"#), 3 * VALUE_BYTES + OBJECT_BYTES);
    }
}

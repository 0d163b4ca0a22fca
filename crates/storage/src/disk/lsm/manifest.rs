//! The manifest: a small text file that lists the live files of the LSM tree.
//!
//! ```text
//! insidb store 1
//! next 58                                            the number of the next file
//! upper 57 1048576 9000 12 0 2 1040000:4096:1a2b3c4d 1044096:4480:5e6f7a8b
//! bottom 12 67108864 560000 0 0 2 67100000:4096:0badcafe -
//! values 57 8000000 7000000                          number, bytes, bytes in use
//! floor 12 10aa                                      the run with this number is trimmed below this key
//! redb 10ff                                          the first unmigrated key of `floor.redb`
//! checksum 9abcdef0                                  CRC-32C of all preceding lines
//! ```
//!
//! A run's line has its number, bytes, rows, tombstones, bytes of long values, height, root and filter, and its range tombstones if it has any ([`RunInfo`]).
//! Those and floors are written only from data directory 15 on.
//! Upper runs are listed newest first, and bottom runs in key order. Numbers are decimal, and keys and checksums are
//! hexadecimal. The file is never modified in place, only replaced.

use std::{collections::BTreeMap, fmt::Write as _, str::SplitAsciiWhitespace};

use super::run::{Address, RunInfo};

const HEADER: &str = "insidb store 1";
const CHECKSUM: &str = "checksum ";

/// The manifest's entry for a value file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LongValuesInfo {
    pub(super) number: u64,
    pub(super) bytes: u64,
    pub(super) used_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) next_number: u64,
    pub(super) upper: Vec<RunInfo>,
    pub(super) bottom: Vec<RunInfo>,
    pub(super) long_values: Vec<LongValuesInfo>,
    /// The floors of trimmed runs, by file number.
    pub(super) floors: BTreeMap<u64, Vec<u8>>,
    /// The first key of the legacy redb file that has not been migrated yet.
    pub(super) redb_start: Option<Vec<u8>>,
}

impl Manifest {
    pub(super) fn encode(&self) -> String {
        let mut text = format!("{HEADER}\nnext {}\n", self.next_number);
        let levels = [("upper", &self.upper), ("bottom", &self.bottom)];
        for (level, run) in levels.iter().flat_map(|(level, runs)| runs.iter().map(move |run| (level, run))) {
            let RunInfo { number, bytes, rows, removals, long_bytes, height, root, filter, ranges } = run;
            let ranges = ranges.map_or_else(String::new, |ranges| format!(" {}", encode_address(ranges)));
            let (root, filter) = (encode_address(*root), filter.map_or_else(|| "-".to_owned(), encode_address));
            let _ = writeln!(
                text,
                "{level} {number} {bytes} {rows} {removals} {long_bytes} {height} {root} {filter}{ranges}"
            );
        }
        for LongValuesInfo { number, bytes, used_bytes } in &self.long_values {
            let _ = writeln!(text, "values {number} {bytes} {used_bytes}");
        }
        for (number, floor) in &self.floors {
            let _ = writeln!(text, "floor {number} {}", encode_key(floor));
        }
        if let Some(start) = &self.redb_start {
            let _ = writeln!(text, "redb {}", encode_key(start));
        }
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "{CHECKSUM}{checksum:08x}");
        text
    }

    /// Parses a manifest. The error says what is wrong with it.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let text = str::from_utf8(bytes).map_err(|_| "it is no text")?;
        let checksum_start = text.rfind(CHECKSUM).ok_or("its end is missing")?;
        let (text, checksum) = text.split_at(checksum_start);
        if checksum != format!("{CHECKSUM}{:08x}\n", crc32c::crc32c(text.as_bytes())) {
            return Err("its checksum does not fit");
        }
        let mut lines = text.lines();
        if lines.next() != Some(HEADER) {
            return Err("a newer version of this program wrote it");
        }
        let mut manifest = Self::default();
        lines.try_for_each(|line| manifest.add(line)).ok_or("it has a line that this program does not know")?;
        Ok(manifest)
    }

    fn add(&mut self, line: &str) -> Option<()> {
        let mut words = line.split_ascii_whitespace();
        match words.next()? {
            "next" => self.next_number = number(&mut words)?,
            "upper" => self.upper.push(run(&mut words)?),
            "bottom" => self.bottom.push(run(&mut words)?),
            "values" => self.long_values.push(LongValuesInfo {
                number: number(&mut words)?,
                bytes: number(&mut words)?,
                used_bytes: number(&mut words)?,
            }),
            "floor" => drop(self.floors.insert(number(&mut words)?, key(words.next()?)?)),
            "redb" => self.redb_start = Some(key(words.next().unwrap_or_default())?),
            _ => return None,
        }
        words.next().is_none().then_some(())
    }
}

fn encode_key(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn encode_address(Address { offset, bytes, checksum }: Address) -> String {
    format!("{offset}:{bytes}:{checksum:08x}")
}

fn run(words: &mut SplitAsciiWhitespace<'_>) -> Option<RunInfo> {
    Some(RunInfo {
        number: number(words)?,
        bytes: number(words)?,
        rows: number(words)?,
        removals: number(words)?,
        long_bytes: number(words)?,
        height: u32::try_from(number(words)?).ok()?,
        root: address(words.next()?)?,
        filter: match words.next()? {
            "-" => None,
            filter => Some(address(filter)?),
        },
        ranges: match words.next() {
            None => None,
            Some(ranges) => Some(address(ranges)?),
        },
    })
}

fn number(words: &mut SplitAsciiWhitespace<'_>) -> Option<u64> {
    words.next()?.parse().ok()
}

fn address(word: &str) -> Option<Address> {
    let mut parts = word.split(':');
    let (offset, bytes, checksum) = (parts.next()?, parts.next()?, parts.next()?);
    let checksum = u32::from_str_radix(checksum, 16).ok()?;
    Some(Address { offset: offset.parse().ok()?, bytes: bytes.parse().ok()?, checksum })
}

fn key(word: &str) -> Option<Vec<u8>> {
    let digits = word.as_bytes().chunks(2);
    digits.map(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> Manifest {
        let root = Address { offset: 40_000, bytes: 4_100, checksum: 0xBEEF };
        let run = |number, filter| RunInfo {
            number,
            bytes: 50_000,
            rows: 400,
            removals: 7,
            long_bytes: 9_000,
            height: 1,
            root,
            filter,
            ranges: (number == 55).then_some(root),
        };
        Manifest {
            next_number: 58,
            upper: vec![run(57, Some(Address { offset: 44_100, ..root })), run(55, Some(root))],
            bottom: vec![run(12, None), run(13, None)],
            long_values: vec![LongValuesInfo { number: 57, bytes: 9_000, used_bytes: 8_000 }],
            floors: [(12, vec![0x10, 0xAA])].into(),
            redb_start: Some(vec![0x10, 0x00, 0xFF]),
        }
    }

    #[test]
    fn it_comes_back_as_it_was_written() {
        let encoded = manifest().encode();
        assert!(encoded.starts_with(
            "insidb store 1\nnext 58\nupper 57 50000 400 7 9000 1 40000:4100:0000beef 44100:4100:0000beef\n"
        ));
        assert!(encoded.contains(
            "\nbottom 13 50000 400 7 9000 1 40000:4100:0000beef -\nvalues 57 9000 8000\nfloor 12 10aa\nredb 1000ff\nchecksum "
        ));
        assert_eq!(Manifest::decode(encoded.as_bytes()), Ok(manifest()));
        for redb_start in [None, Some(Vec::new())] {
            let other = Manifest { redb_start, ..Manifest::default() };
            assert_eq!(Manifest::decode(other.encode().as_bytes()), Ok(other));
        }
    }

    #[test]
    fn any_damage_is_noticed() {
        let good = manifest().encode().into_bytes();
        for at in 0..good.len() {
            let mut damaged = good.clone();
            damaged[at] ^= 1;
            assert!(Manifest::decode(&damaged).is_err(), "at {at}");
            assert!(Manifest::decode(&good[..at]).is_err(), "cut to {at}");
        }
        assert_eq!(Manifest::decode(b""), Err("its end is missing"));
    }

    #[test]
    fn one_of_a_later_version_is_told_as_such() {
        let text = "insidb store 2\n";
        let text = format!("{text}checksum {:08x}\n", crc32c::crc32c(text.as_bytes()));
        assert_eq!(Manifest::decode(text.as_bytes()), Err("a newer version of this program wrote it"));
    }
}

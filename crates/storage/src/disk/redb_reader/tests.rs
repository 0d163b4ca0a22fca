use proptest::{collection::vec, prelude::*};

use super::{
    writer::{sealed, sealed_cut, write_redb},
    *,
};
use crate::fs::faulty::FaultyDisk;

const DIR: &str = "/store";
const FILE: &str = "/store/floor.redb";

fn written(rows: &[(&[u8], &[u8])]) -> FaultyDisk {
    let disk = FaultyDisk::new();
    disk.create_dir(Path::new(DIR)).unwrap();
    write_redb(&disk, Path::new(DIR), rows.iter().copied());
    disk
}

fn open(disk: &FaultyDisk) -> Result<RedbReader> {
    RedbReader::open(disk, Path::new(FILE), 1 << 20)
}

#[test]
fn values_of_all_lengths_are_found_and_the_file_stays_as_it_is() {
    let values: Vec<Vec<u8>> = [0, 1, 3_000, 3_001, 40_009, 90_000, 1 << 20].map(|bytes| vec![7; bytes]).into();
    let keys: Vec<Vec<u8>> = (0..values.len()).map(|number| vec![b'a', number as u8]).collect();
    let rows: Vec<(&[u8], &[u8])> = keys.iter().zip(&values).map(|(key, value)| (&**key, &**value)).collect();
    let disk = written(&rows);
    let file = disk.open(Path::new(FILE)).unwrap();
    let content = || {
        let mut content = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(&mut content, 0).unwrap();
        content
    };
    let before = content();
    for _ in 0..2 {
        let reader = open(&disk).unwrap();
        let found = Vec::from_iter(reader.rows(b"a\x01").unwrap().map(Result::unwrap));
        assert!(found.iter().map(|(key, value)| (&**key, &**value)).eq(rows[1..].iter().copied()));
    }
    assert!(content() == before);
}

#[test]
fn damage_is_told_with_the_file() {
    let value = vec![7; 100_000];
    let disk = written(&[(b"key", &value)]);
    let file = disk.open(Path::new(FILE)).unwrap();
    let mut content = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut content, 0).unwrap();
    let place = content.windows(100).position(|bytes| *bytes == value[..100]).unwrap();
    file.write_all_at(b"8", place as u64 + 50).unwrap();
    assert!(matches!(open(&disk), Err(Error::Corrupt { path, .. }) if path == FILE));
}

proptest! {
    #[test]
    fn a_row_opens_as_what_it_was_sealed_as(key in vec(any::<u8>(), 0..40), bytes in vec(any::<u8>(), 0..60)) {
        let whole = sealed(&key, &bytes);
        prop_assert_eq!(row::open(&key, &whole), Some(Opened::Whole(&bytes)));
        let value = [&[9; 100], &bytes[..]].concat();
        let mut cut = sealed_cut(&key, &value, 2, &bytes);
        let checksum = row::checksum(&key, &value);
        let head = Cut { pieces: 2, value_bytes: value.len() as u64, checksum, tail: &bytes };
        prop_assert_eq!(row::open(&key, &cut), Some(Opened::Cut(head)));
        // Store the body of a cut row as a whole value. It must not be decoded as a cut row.
        let forged = cut.split_off(4);
        let whole = sealed(&key, &forged);
        prop_assert_eq!(row::open(&key, &whole), Some(Opened::Whole(&forged)));
    }

    #[test]
    fn a_row_with_a_wrong_bit_does_not_open(
        key in vec(any::<u8>(), 0..9), bytes in vec(any::<u8>(), 0..60), at: prop::sample::Index, is_cut: bool,
    ) {
        let mut row = if is_cut { sealed_cut(&key, &bytes, 3, &bytes) } else { sealed(&key, &bytes) };
        let bit = at.index(row.len() * 8);
        row[bit / 8] ^= 1 << (bit % 8);
        prop_assert_eq!(row::open(&key, &row), None);
        prop_assert_eq!(row::open(&key, &row[..at.index(row.len())]), None);
    }
}

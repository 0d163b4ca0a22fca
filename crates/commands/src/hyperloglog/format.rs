//! Redis's format of a HyperLogLog: `HYLL`, the encoding, three unused bytes, a cached count of eight bytes, and the registers.
//!
//! - *Dense* (0): six bits for each register, from the lowest bit of each byte on.
//! - *Sparse* (1): runs of equal registers. `00nnnnnn` and `01nnnnnn nnnnnnnn` are n + 1 zeros. `1vvvvvnn` is n + 1 times v + 1.
//!
//! A count only reads, so the cached count is never used, and is always written as invalid.

use crate::error::{Error, ErrorKind};

pub(super) const INDEX_BITS: usize = 14;
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;

const DENSE_HEADER: &[u8; 16] = b"HYLL\0\0\0\0\0\0\0\0\0\0\0\x80";
const SPARSE_HEADER: &[u8; 16] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80";
/// A longer string becomes dense, as with Redis's default of `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;

const NOT_ONE: Error = Error::new(ErrorKind::WrongType, "Key is not a valid HyperLogLog string value.");
const DAMAGED: Error = Error::new(ErrorKind::InvalidObject, "Corrupted HLL object detected");

/// A decoded HyperLogLog.
pub(super) struct Sketch {
    pub(super) registers: Vec<u8>,
    is_dense: bool,
}

impl Sketch {
    pub(super) fn new() -> Self {
        Self { registers: vec![0; REGISTERS], is_dense: false }
    }

    /// Raises each register to that of a stored HyperLogLog.
    pub(super) fn merge(&mut self, string: &[u8]) -> Result<(), Error> {
        match string.split_at_checked(DENSE_HEADER.len()).ok_or(NOT_ONE)? {
            (header, runs) if header[..5] == SPARSE_HEADER[..5] => self.merge_runs(runs).ok_or(DAMAGED),
            (header, packed) if header[..5] == DENSE_HEADER[..5] && packed.len() == REGISTERS * 6 / 8 => {
                self.is_dense = true;
                for (registers, &[a, b, c]) in
                    self.registers.as_chunks_mut::<4>().0.iter_mut().zip(packed.as_chunks().0)
                {
                    let bits = u32::from_le_bytes([a, b, c, 0]);
                    *registers = std::array::from_fn(|at| registers[at].max((bits >> (6 * at)) as u8 & 63));
                }
                Ok(())
            }
            _ => Err(NOT_ONE),
        }
    }

    fn merge_runs(&mut self, mut runs: &[u8]) -> Option<()> {
        let mut registers = &mut self.registers[..];
        while let Some(&code) = runs.split_off_first() {
            let (last, rank) = match code >> 6 {
                0 => (code.into(), 0),
                1 => (usize::from(code & 63) << 8 | usize::from(*runs.split_off_first()?), 0),
                _ => ((code & 3).into(), (code >> 2 & 31) + 1),
            };
            registers.split_off_mut(..=last)?.iter_mut().for_each(|register| *register = rank.max(*register));
        }
        registers.is_empty().then_some(())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        (!self.is_dense).then(|| self.sparse()).flatten().unwrap_or_else(|| {
            let pack = |&[a, b, c, d]: &[u8; 4]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
            [DENSE_HEADER, Vec::from_iter(self.registers.as_chunks().0.iter().map(pack)).as_flattened()].concat()
        })
    }

    fn sparse(&self) -> Option<Vec<u8>> {
        let mut string = SPARSE_HEADER.to_vec();
        for run in self.registers.chunk_by(|one, next| one == next) {
            match (run[0], run.len() as u16 - 1) {
                (0, last @ ..64) => string.push(last as u8),
                (0, last) => string.extend((0x4000 | last).to_be_bytes()),
                (rank @ ..=32, _) => {
                    string.extend(run.chunks(4).map(|part| 0x80 | (rank - 1) << 2 | (part.len() as u8 - 1)))
                }
                _ => return None,
            }
        }
        (string.len() <= SPARSE_BYTES_MAX).then_some(string)
    }
}

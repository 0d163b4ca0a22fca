//! An owned copy of a command's arguments.

use serde::{Deserialize, Serialize};

/// A command's arguments in one buffer. Each is preceded by its length.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Words(#[serde(with = "serde_bytes")] Vec<u8>);

impl Words {
    pub(super) fn new(args: &[&[u8]]) -> Self {
        let mut bytes = Vec::with_capacity(args.iter().map(|arg| size_of::<u32>() + arg.len()).sum());
        for arg in args {
            let length = u32::try_from(arg.len()).expect("a command is far smaller than 4 GiB");
            bytes.extend_from_slice(&length.to_le_bytes());
            bytes.extend_from_slice(arg);
        }
        Self(bytes)
    }

    pub(super) fn args(&self) -> Vec<&[u8]> {
        let (mut args, mut rest) = (Vec::with_capacity(8), &self.0[..]);
        while let Some((length, tail)) = rest.split_first_chunk()
            && let Some((arg, tail)) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)
        {
            args.push(arg);
            rest = tail;
        }
        args
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

//! Allocates Lua's memory. A thread keeps the small blocks that a collection frees, because the next scripts need the same again.
//!
//! Unit tests keep only a few, so that valgrind sees most blocks end.

use std::{
    alloc::{self, Layout},
    cell::RefCell,
    ptr,
};

/// A small block has 24, 40, 56 and so on bytes, as those of glibc have.
const GRAIN_BYTES: usize = 16;
const SMALLEST_BYTES: usize = 24;
const SIZES: usize = 6;
/// About the garbage of one collection.
const SPARE_BYTES_MAX: usize = if cfg!(test) { 256 } else { 128 * 1024 };

/// The free blocks of each small size.
struct Spare {
    blocks: [Vec<*mut u8>; SIZES],
    bytes: usize,
}

thread_local!(static SPARE: RefCell<Spare> = const { RefCell::new(Spare { blocks: [const { Vec::new() }; SIZES], bytes: 0 }) });

impl Drop for Spare {
    fn drop(&mut self) {
        for (size, blocks) in self.blocks.iter().enumerate() {
            // SAFETY: only this list has the blocks, which were allocated for its size.
            blocks
                .iter()
                .for_each(|block| unsafe { alloc::dealloc(*block, layout(SMALLEST_BYTES + size * GRAIN_BYTES)) });
        }
    }
}

/// The number of the small size that holds so many bytes.
fn small_size(bytes: usize) -> Option<usize> {
    Some(bytes.saturating_sub(SMALLEST_BYTES).div_ceil(GRAIN_BYTES)).filter(|size| *size < SIZES)
}

fn layout(bytes: usize) -> Layout {
    let bytes = small_size(bytes).map_or(bytes, |size| SMALLEST_BYTES + size * GRAIN_BYTES);
    Layout::from_size_align(bytes, align_of::<f64>()).expect("the caller refuses a block of that size")
}

/// As Lua's `lua_Alloc`, except that it never fails. A null block has no bytes.
///
/// # Safety
/// `block` is null, or this function has returned it for `old_bytes`. It is not used again. `new_bytes` fits a [`Layout`].
pub(super) unsafe fn resize(block: *mut u8, old_bytes: usize, new_bytes: usize) -> *mut u8 {
    // SAFETY: by the caller. Each block has at least the bytes that it was asked for.
    unsafe {
        if !block.is_null() && small_size(old_bytes).or(small_size(new_bytes)).is_none() {
            return checked(alloc::realloc(block, layout(old_bytes), new_bytes), new_bytes);
        }
        let new = if new_bytes == 0 { ptr::null_mut() } else { take(new_bytes) };
        if !block.is_null() {
            if !new.is_null() {
                ptr::copy_nonoverlapping(block, new, old_bytes.min(new_bytes));
            }
            if keep(block, old_bytes).is_none() {
                alloc::dealloc(block, layout(old_bytes));
            }
        }
        new
    }
}

fn take(bytes: usize) -> *mut u8 {
    let spare = with_spare(bytes, |blocks, kept| blocks.pop().inspect(|_| *kept -= layout(bytes).size()));
    // SAFETY: no layout is empty.
    spare.unwrap_or_else(|| checked(unsafe { alloc::alloc(layout(bytes)) }, bytes))
}

/// Returns `None` if the caller must free the block.
fn keep(block: *mut u8, bytes: usize) -> Option<()> {
    with_spare(bytes, |blocks, kept| {
        *kept = Some(*kept + layout(bytes).size()).filter(|kept| *kept <= SPARE_BYTES_MAX)?;
        blocks.push(block);
        Some(())
    })
}

fn with_spare<T>(bytes: usize, change: impl FnOnce(&mut Vec<*mut u8>, &mut usize) -> Option<T>) -> Option<T> {
    let size = small_size(bytes)?;
    let changed = SPARE.try_with(|spare| {
        let Spare { blocks, bytes } = &mut *spare.borrow_mut();
        change(&mut blocks[size], bytes)
    });
    changed.ok()?
}

fn checked(block: *mut u8, bytes: usize) -> *mut u8 {
    if block.is_null() { alloc::handle_alloc_error(layout(bytes)) } else { block }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_between_any_two_sizes_and_a_small_one_is_used_again() {
        // SAFETY: each block is used within its size, until it is resized.
        unsafe {
            for (old_bytes, new_bytes) in (1..200).flat_map(|old| (1..200).map(move |new| (old, new))) {
                let old = resize(ptr::null_mut(), 0, old_bytes);
                old.write_bytes(new_bytes as u8, old_bytes);
                let new = resize(old, old_bytes, new_bytes);
                assert!(
                    slice::from_raw_parts(new, old_bytes.min(new_bytes)).iter().all(|byte| *byte == new_bytes as u8)
                );
                assert!(resize(new, new_bytes, 0).is_null());
            }
            let first = resize(ptr::null_mut(), 0, 1);
            resize(first, 1, 0);
            assert!(SPARE.with_borrow(|spare| spare.blocks[0].contains(&first) && spare.bytes <= SPARE_BYTES_MAX));
            assert_eq!(resize(ptr::null_mut(), 0, SMALLEST_BYTES), first);
            resize(first, SMALLEST_BYTES, 0);
        }
    }
}

//! The system's allocator, with a count of what each thread has allocated. That count tells what a running command holds.

#![allow(unsafe_code)]

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    marker::PhantomData,
};

// It has no destructor, so the allocator can use it at any time. The sum wraps.
thread_local!(static NET_BYTES: Cell<usize> = const { Cell::new(0) });

/// An allocator that counts for [`Meter`].
pub struct Counting<A>(pub A);

#[inline(always)]
fn count(allocated: usize, freed: usize) {
    NET_BYTES.with(|net| net.set(net.get().wrapping_add(allocated).wrapping_sub(freed)));
}

// SAFETY: each method passes its arguments to the same method of `A`, and returns that result.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Counting<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller has the same contract.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller has the same contract.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes, layout.size());
        // SAFETY: the caller has the same contract.
        unsafe { self.0.realloc(block, layout, bytes) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: the caller has the same contract.
        unsafe { self.0.dealloc(block, layout) }
    }
}

/// Measures a computation that stays on one thread. It reads zero unless the program's allocator is [`Counting`].
pub struct Meter(usize, PhantomData<*const ()>);

impl Meter {
    /// Starts at zero.
    #[inline]
    pub fn start() -> Self {
        Self(NET_BYTES.get(), PhantomData)
    }

    /// The bytes that this thread has allocated since, less those that it has freed.
    #[inline]
    pub fn bytes(&self) -> isize {
        NET_BYTES.get().wrapping_sub(self.0).cast_signed()
    }
}

/// Makes glibc use at most so many arenas, and return large blocks to the system when they are freed. Call it before any other thread
/// starts. glibc's own variables in the environment win.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables))]
pub fn make_lean(arenas: u64) {
    #[cfg(target_env = "gnu")]
    for (variable, parameter, value) in [
        ("MALLOC_ARENA_MAX", libc::M_ARENA_MAX, arenas.try_into().unwrap_or(i32::MAX)),
        ("MALLOC_MMAP_THRESHOLD_", libc::M_MMAP_THRESHOLD, 256 << 10),
        ("MALLOC_TRIM_THRESHOLD_", libc::M_TRIM_THRESHOLD, 2 << 20),
    ] {
        if std::env::var_os(variable).is_none() {
            // SAFETY: it takes no pointer, and ignores a value that is out of range.
            unsafe { libc::mallopt(parameter, value) };
        }
    }
}

/// Returns the allocator's free pages to the system. Other threads' allocations may wait meanwhile.
pub fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes no pointer, and locks each arena.
    unsafe {
        libc::malloc_trim(0);
    }
}

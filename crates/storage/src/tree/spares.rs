//! Keeps a few buffers of pages that have slack, for the thread's next ones. A leaf passes through each size between two splits.

use std::{cell::RefCell, sync::Arc};

/// The buffers that are kept have a multiple of this size.
pub(super) const STEP_BYTES: usize = 1024;
/// The most steps of such a buffer, and the most buffers of one size.
const STEPS_MAX: usize = 5;
const BUFFERS_MAX: usize = 8;

thread_local!(static SPARE: RefCell<[Vec<Arc<[u8]>>; STEPS_MAX]> = const { RefCell::new([const { Vec::new() }; STEPS_MAX]) });

/// An unshared buffer of exactly this size, with any content.
#[inline]
pub(super) fn take(bytes: usize) -> Option<Arc<[u8]>> {
    with_size(bytes, Vec::pop)
}

/// Takes the buffer, if it is unshared and of use.
#[inline]
pub(super) fn keep(buffer: &mut Arc<[u8]>) {
    with_size(buffer.len(), |spare| {
        (spare.len() < BUFFERS_MAX && Arc::get_mut(buffer).is_some()).then(|| spare.push(std::mem::take(buffer)))
    });
}

#[inline]
fn with_size<T>(bytes: usize, change: impl FnOnce(&mut Vec<Arc<[u8]>>) -> Option<T>) -> Option<T> {
    let at = bytes.is_multiple_of(STEP_BYTES).then_some(bytes / STEP_BYTES)?.checked_sub(1)?;
    SPARE.try_with(|spare| spare.borrow_mut().get_mut(at).and_then(change)).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unshared_buffer_is_used_again() {
        let mut buffer: Arc<[u8]> = [7; STEP_BYTES].into();
        let reader = buffer.clone();
        keep(&mut buffer);
        assert_eq!(take(STEP_BYTES), None);
        drop(reader);
        keep(&mut buffer);
        assert_eq!([2, 1, 1].map(|steps| take(steps * STEP_BYTES).is_some()), [false, true, false]);
    }
}

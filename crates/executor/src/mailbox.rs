//! What a job and its submitter share: whether the job may take effect, and its response.
//!
//! The submitter must answer its client in time, and must say truthfully whether the request may have taken effect. So the
//! worker *claims* a job before its writes leave the node or enter the log, and a submitter that gives up *withdraws* it.
//! Only one of the two succeeds.
//!
//! A connection uses one mailbox, and the buffers of one response, for request after request.

use std::{
    future::poll_fn,
    mem,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU32, AtomicU64, Ordering},
    },
    task::{Poll, Waker},
};

use parking_lot::Mutex;

use crate::request::Response;

const WAITING: u8 = 0;
const CLAIMED: u8 = 1;
const WITHDRAWN: u8 = 2;

/// Larger buffers are not used again.
const KEPT_BYTES_MAX: usize = 2_048;

#[derive(Default)]
pub(crate) struct Mailbox {
    stage: AtomicU8,
    /// How long the job's new worker has waited for a thread.
    pub(crate) delay_ms: AtomicU32,
    /// The term of the leader to which the job was forwarded, or 0.
    pub(crate) forwarded_in: AtomicU64,
    slot: Mutex<Slot>,
}

#[derive(Default)]
struct Slot {
    /// Until it is delivered, it is empty and has the buffers of an earlier one.
    response: Response,
    is_delivered: bool,
    /// Whether the job has ended, with a response or without.
    is_closed: bool,
    waker: Option<Waker>,
}

/// Where an attempt is that has no response yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    /// It can still be withdrawn.
    Queued,
    /// It has left the node, or entered the log.
    Sent,
    /// It was forwarded to a leader that has been replaced since. That node may still answer.
    Stranded,
}

impl Mailbox {
    /// `term` is that of the store's leader, if one is known.
    pub(crate) fn whereabouts(&self, term: Option<u64>) -> Whereabouts {
        match self.forwarded_in.load(Ordering::Acquire) {
            _ if self.stage.load(Ordering::Acquire) == WAITING => Whereabouts::Queued,
            forwarded_in @ 1.. if term.is_some_and(|term| term != forwarded_in) => Whereabouts::Stranded,
            _ => Whereabouts::Sent,
        }
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.stage.load(Ordering::Acquire) == WITHDRAWN
    }

    pub(crate) fn claim(&self) -> bool {
        self.change(WAITING, CLAIMED)
    }

    pub(crate) fn release(&self) {
        self.change(CLAIMED, WAITING);
    }

    pub(crate) fn withdraw(&self) -> bool {
        self.change(WAITING, WITHDRAWN) || self.is_withdrawn()
    }

    fn change(&self, from: u8, to: u8) -> bool {
        self.stage.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Waits until the job has ended. It is safe to cancel.
    pub(crate) fn closed(&self) -> impl Future<Output = ()> + Unpin {
        poll_fn(|context| {
            let slot = &mut *self.slot.lock();
            if slot.is_closed {
                return Poll::Ready(());
            }
            slot.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }

    /// The response, if it has been delivered.
    pub(crate) fn take(&self) -> Option<Response> {
        let slot = &mut *self.slot.lock();
        mem::take(&mut slot.is_delivered).then(|| mem::take(&mut slot.response))
    }

    /// Makes it as new, with the buffers of a response that has been read.
    pub(crate) fn reset(&mut self, Response { mut replies, mut ended, .. }: Response) {
        *self = Self::default();
        if replies.capacity() + ended.capacity() * size_of::<crate::Ended>() <= KEPT_BYTES_MAX {
            replies.clear();
            ended.clear();
            let response = &mut self.slot.get_mut().response;
            (response.replies, response.ended) = (replies, ended);
        }
    }
}

/// The job's end of a mailbox. Dropping it wakes the submitter.
pub(crate) struct Sender(Option<Arc<Mailbox>>);

impl Sender {
    pub(crate) fn new(mailbox: Arc<Mailbox>) -> Self {
        Self(Some(mailbox))
    }

    pub(crate) fn mailbox(&self) -> &Mailbox {
        self.0.as_deref().expect("only closing takes it")
    }

    /// An empty response.
    pub(crate) fn draft(&self) -> Response {
        mem::take(&mut self.mailbox().slot.lock().response)
    }

    pub(crate) fn close(&mut self, response: Option<Response>) {
        let Some(mailbox) = self.0.take() else { return };
        let mut slot = mailbox.slot.lock();
        (slot.is_closed, slot.is_delivered) = (true, response.is_some());
        response.into_iter().for_each(|response| slot.response = response);
        let waker = slot.waker.take();
        // The submitter can use the mailbox again only as its sole owner.
        drop(slot);
        drop(mailbox);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.close(None);
    }
}

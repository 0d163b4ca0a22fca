//! Lets one of the connections that wait for more input finish first. The [budget](super::Budget) says when.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::task;

/// Names a connection's task.
type Holder = Option<task::Id>;

/// A reservation's hold on the precedence within its tenant, and within the node. Each lasts while a reservation of its connection has it.
pub(super) type Turns = [Option<Arc<Holder>>; 2];

#[derive(Debug, Default)]
pub(super) struct Precedence(Mutex<Weak<Holder>>);

impl Precedence {
    /// Gives this task the precedence and returns true, unless another has it.
    pub(super) fn take(&self, turn: &mut Option<Arc<Holder>>) -> bool {
        let mut last = self.0.lock();
        let holder = last.upgrade().unwrap_or_else(|| Arc::new(task::try_id()));
        *last = Arc::downgrade(&holder);
        *turn = Some(holder).filter(|holder| **holder == task::try_id());
        turn.is_some()
    }
}

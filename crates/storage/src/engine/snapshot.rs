//! The rows of one moment, for a reader that takes long and reads them in order.

use super::{KeyRange, Result, Row, View};

/// The rows of an engine at one moment.
pub trait Snapshot: Send + Sync {
    /// Shows the rows of `range` to `visit` in ascending order, until that returns false.
    ///
    /// # Errors
    /// [`Cancelled`](super::Error::Cancelled) once it is [abandoned](Snapshot::abandon).
    fn visit_rows(&self, range: KeyRange, visit: &mut dyn FnMut(Row) -> bool) -> Result<()>;

    /// The memory of the rows that it keeps after the engine has replaced them.
    fn retained_bytes(&self) -> u64 {
        0
    }

    /// Frees that memory.
    fn abandon(&self) {}
}

impl<V: View> Snapshot for V {
    fn visit_rows(&self, range: KeyRange, visit: &mut dyn FnMut(Row) -> bool) -> Result<()> {
        for row in self.scan(range) {
            if !visit(row?) {
                break;
            }
        }
        Ok(())
    }
}

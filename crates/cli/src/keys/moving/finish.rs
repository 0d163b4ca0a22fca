//! The last step of a move.

use insidb_client::moves::{Move, MoveStatus, MoveStep};

use super::Mover;
use crate::{failure::Failure, output::Output};

impl Mover {
    /// Refers clients to the target, and warns if the tenant has not kept its label there.
    pub(super) async fn finish(&self, id: String, out: &mut Output) -> Result<MoveStatus, Failure> {
        let finish = |step: &mut Move| (step.move_id, step.urls) = (Some(id), self.urls.clone());
        let finished = self.source.step(MoveStep::Finish, finish).await?;
        let here = self.source.account().await?;
        let Some(own) = here.label.or(here.carried_label) else { return Ok(finished) };
        let there = match self.target.account().await {
            Err(gone) if gone.has_status(404) => return Ok(finished),
            there => there?,
        };
        match there.label.or(there.carried_label) {
            None => out.warn(&format!(
                "the target has given the label {own} to another tenant. Give this one's entry there another label, and its `uuid`"
            ))?,
            Some(other) if own != other => out.warn(&format!("its label at the target is {other}, not {own}"))?,
            Some(_) => {}
        }
        Ok(finished)
    }
}

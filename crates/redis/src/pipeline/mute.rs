//! `CLIENT REPLY`
//!
//! Muted commands are executed like any others, and their replies are dropped in place of being sent. So the buffer is emptied at each
//! change of the mode. Messages, and the confirmations of subscriptions, are sent in every mode.

use commands::connection::Replying;
use executor::{Client, Error};

use super::Pipeline;

impl Pipeline<'_> {
    /// Changes the mode. The earlier commands must be settled.
    pub(super) async fn set_replying(&mut self, mode: Replying) -> Result<(), Error> {
        match (self.replies.replying, mode) {
            (Replying::Off, Replying::On) if let Some(refusal) = self.recorder.first_refusal.take() => {
                // Redis has no such refusals, so the client expects that all its commands were executed.
                self.replies.unmute();
                let text = format!("replies are on again, but not all commands were executed meanwhile: {refusal}");
                return Err(commands::Error::invalid(text).into());
            }
            (_, Replying::On) => {
                self.replies.unmute();
                self.reply().simple("OK");
            }
            (Replying::Off, _) => {}
            _ => {
                self.mute(mode).await;
                self.recorder.first_refusal = None;
            }
        }
        Ok(())
    }

    /// Sends the replies so far, and no later ones.
    pub(super) async fn mute(&mut self, mode: Replying) {
        if mode != Replying::On {
            self.send_replies().await;
            self.replies.replying = mode;
        }
    }

    /// Ends a command of a muted connection.
    pub(super) async fn count_muted(&mut self) {
        match self.replies.replying {
            Replying::On | Replying::Off => {}
            Replying::SkipsNext => self.replies.replying = Replying::Skips,
            Replying::Skips => {
                self.settle().await;
                self.replies.unmute();
            }
        }
    }
}

//! The commands that change what the connection does with later commands.

use commands::connection::Control;
use executor::Error;

use super::{Pipeline, handshake::Login};

impl Pipeline<'_> {
    pub(super) async fn control(&mut self, control: Control<'_>) -> Result<(), Error> {
        use Control::{
            Auth, Caching, Discard, Exec, Hello, Multi, Quit, Reply, Reset, Subscribe, Track, Unsubscribe, Watch,
        };
        if self.session.queue.is_some()
            && matches!(
                control,
                Auth(_) | Hello(_) | Track(_) | Caching(_) | Reply(_) | Subscribe(..) | Unsubscribe(..)
            )
        {
            self.session.spoil_queue();
            return Err(commands::Error::text("Command not allowed inside a transaction").into());
        }
        if !matches!(control, Multi | Exec | Discard | Watch(_) | Caching(_)) {
            self.settle().await;
            // The command may change the caller.
            self.recorder.flush(&self.session);
            self.recorder.publish_traffic(&self.session);
        }
        let status = match control {
            Hello(hello) => return self.hello(hello?).await,
            Exec => return self.exec().await,
            Watch(keys) => return self.watch(keys).await,
            Reply(mode) => return self.set_replying(mode).await,
            Subscribe(kind, names) => return self.subscribe(kind, names).await,
            Unsubscribe(kind, names) => {
                let mode = self.replies.unmute();
                self.unsubscribe(kind, names).await;
                self.mute(mode).await;
                return Ok(());
            }
            Auth(key) => match self.log_in(key?).await? {
                Login::Here => "OK",
                Login::Relayed => return Ok(()),
            },
            Track(tracking) => self.set_tracking(tracking).await.map(|()| "OK")?,
            Caching(caches) => self.session.set_caching(caches).map(|()| "OK")?,
            Multi => self.session.multi().map(|()| "OK")?,
            Discard => self.session.discard().map(|()| "OK")?,
            Reset => {
                self.session.reset(&self.redis.service);
                self.replies.unmute();
                "RESET"
            }
            Quit => {
                // The socket lingers, and must not count as the target of a `REDIRECT` meanwhile.
                (self.session.subscriptions, self.replies.are_last) = (None, true);
                "OK"
            }
        };
        self.reply().simple(status);
        Ok(())
    }
}

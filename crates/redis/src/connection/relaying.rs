//! Turns a connection whose tenant has moved into a [relayed](crate::relay) one.

use std::{io, mem};

use executor::Error;
use host::listen::Slots;
use service::{
    journal::WaitsFor,
    ledger::{Reservation, Resource},
    stats::Refusal,
};

use super::Serving;
use crate::{link::Transport, relay::Moved};

impl Serving<'_> {
    /// Relays the connection until it ends. `slots` are the listener's.
    pub(super) async fn relay(&mut self, moved: &Moved, slots: Slots) -> io::Result<()> {
        let (in_flight, tenant) = (&self.redis.service.in_flight, moved.caller.scope_in_flight());
        // The socket to the target needs a file descriptor too.
        let slot = slots.take();
        let mut reserved = Reservation::new(&in_flight.reserve_connections, tenant.cloned());
        let mut counted = Reservation::new(&in_flight.relayed_connections, tenant.cloned());
        if (slot.is_none() && reserved.add(1).is_err()) || counted.add(1).is_err() {
            self.pipeline.refuse(&Error::Service(service::Error::Exhausted(Resource::Connections)));
            return self.pipeline.send().await;
        }
        let session = &self.pipeline.session;
        session.connection.wait_for(WaitsFor::Relay);
        let client = (session.peer, session.relayed.map_or(0, |relayed| relayed.hops));
        let target = match moved.connect(self.redis, client, session.connection.id).await {
            Ok(target) => target,
            Err(cause) => {
                let text =
                    format!("the API key has moved, and its new cluster cannot be reached; nothing was done. {cause}");
                moved.caller.refuse_login(
                    &*self.redis.service.env,
                    (Refusal::Unavailable, &text),
                    client.0.to_string(),
                );
                self.pipeline.replies.writer(self.pipeline.session.version).error("MASTERDOWN", text);
                return self.pipeline.send().await;
            }
        };
        let Transport::Socket { stream, write_stall_max } = &mut self.pipeline.link.transport else {
            unreachable!("a client has a socket")
        };
        let streams = (mem::replace(stream, Box::new(tokio::io::empty())), target);
        moved.pass(self.redis, streams, mem::take(&mut self.input), (*write_stall_max, self.shutdown.clone())).await
    }
}

//! The parts of a [relay](crate::relay) that concern a connection's commands, at the source and at the target.

use std::{net::SocketAddr, str::FromStr};

use commands::Args;
use executor::Error;
use service::{
    Class,
    admission::{addresses::Client, callers::KnownCaller},
};
use state::{
    ids::{ApiKeyId, Store},
    moves::Absence,
};

use super::Pipeline;
use crate::{relay::Moved, session::Relayed};

/// The most relays that a connection passes, when a tenant has moved on several times.
const HOPS_MAX: u8 = 4;

impl Pipeline<'_> {
    /// At the source: the tenant of an API key, if a connection that logs in with it must be relayed.
    pub(super) fn moved(&self, key: &str) -> Option<Moved> {
        let caller = self.redis.service.callers.identify(key).filter(|caller| self.session.may_serve(caller))?;
        match self.redis.service.relay_of((caller.caller.entity.id, caller.scope()))? {
            // A connection that has logged in before has state that the target would lack.
            (relay, Absence::Moved(_)) if self.session.caller.is_none() => Some(Moved { caller, relay }),
            _ => None,
        }
    }

    /// At the source: whether the tenant has a relay. This does not ask whether it is frozen, because the leader knows that before
    /// this node.
    pub(super) fn has_relay(&self) -> bool {
        let has_relay = |it: &KnownCaller| self.redis.service.has_relay(it.caller.entity.id);
        !self.session.is_http && self.session.caller.as_deref().is_some_and(has_relay)
    }

    /// At the target: answers `RELAY`, which must be a connection's first command.
    pub(crate) async fn answer_relay(&mut self, args: Args<'_>) {
        self.recorder.count_command(&self.session);
        match self.admit_relay(args).await {
            Ok(status) => self.reply().simple(status),
            Err(error) => {
                self.refuse(&error);
                self.replies.are_last = true;
            }
        }
    }

    async fn admit_relay(&mut self, args: Args<'_>) -> Result<String, Error> {
        let service = &self.redis.service;
        service.addresses.take(self.session.client, Class::System)?;
        let (tenant, token, peer, hops) = match args[1..] {
            [b"CLUSTER"] => {
                return service.callers.check_lease().map(|()| service.cluster_id.to_string()).map_err(Error::from);
            }
            [b"FROM", tenant, token, peer, hops] => {
                (ApiKeyId(parse(tenant)?), parse::<String>(token)?, parse::<SocketAddr>(peer)?, parse(hops)?)
            }
            _ => return Err(commands::Error::SYNTAX.into()),
        };
        if !service.is_in_touch(Store::Values) {
            return Err(service::Error::NoLeader.into());
        } else if !service.admits_relay(tenant, &token)? {
            let text = "this cluster has not admitted that relay: the tenant was deleted here, has not arrived, or has come \
                by another move";
            return Err(commands::Error::text(text).into());
        } else if hops > HOPS_MAX {
            return Err(commands::Error::text("too many relays: connect to the cluster that serves the API key").into());
        }
        let relay = std::mem::replace(&mut self.session.client, Client::At(peer.ip().to_canonical()));
        (self.session.peer, self.session.relayed) = (peer, Some(Relayed { tenant, relay, hops }));
        self.session.check_address(service).map(|()| "OK".to_owned())
    }
}

fn parse<T: FromStr>(text: &[u8]) -> Result<T, commands::Error> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(commands::Error::SYNTAX)
}

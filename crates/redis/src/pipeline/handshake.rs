//! `AUTH` and `HELLO`: authenticate the client and select the protocol version.

use std::sync::Arc;

use commands::connection::Hello;
use executor::{Error, Retry};
use resp::REDIS_VERSION;
use service::{
    Class,
    admission::callers::{Kind, KnownCaller},
    stats::Refusal,
};
use state::moves::Absence;

use super::Pipeline;

/// Where a client has logged in.
pub(super) enum Login {
    Here,
    /// Its tenant has moved, and the target will answer the command.
    Relayed,
}

impl Pipeline<'_> {
    pub(super) async fn hello(&mut self, Hello { version, key, name }: Hello<'_>) -> Result<(), Error> {
        if version == Some(resp::reply::Version::Resp2) && self.session.tracking.is_some() {
            return Err(super::track::NEEDS_RESP3.into());
        }
        match key {
            Some(key) => match self.log_in(key).await? {
                Login::Here => {}
                Login::Relayed => return Ok(()),
            },
            None => self.check_caller()?,
        }
        if let Some(name) = name {
            name.clone_into(&mut self.session.name);
        }
        if let Some(version) = version {
            self.session.version = version;
        }
        self.describe_server();
        Ok(())
    }

    pub(super) async fn log_in(&mut self, key: &[u8]) -> Result<Login, Error> {
        self.redis.service.addresses.take(self.client, Class::System)?;
        let key = &String::from_utf8_lossy(key);
        let found = match self.authenticate(key).await {
            Ok(caller) => Ok((caller, None)),
            Err(error) => self.moved(key).map(|moved| (moved.caller.clone(), Some(Box::new(moved)))).ok_or(error),
        };
        if matches!(found, Err(Error::WrongPass)) {
            self.redis.service.log_invalid_key(self.client, "redis");
        }
        let (caller, moved) = found?;
        if self.session.subscriptions.as_ref().is_some_and(|subscriptions| subscriptions.scope() != caller.scope()) {
            let text =
                "this API key has another scope than the subscriptions: unsubscribe first, and turn tracking off";
            return Err(commands::Error::text(text).into());
        }
        if let Err(error) =
            self.seat.take(&self.redis.service.in_flight, &caller, &self.session.connection).map_err(Error::from)
        {
            let cause = (Refusal::Overloaded, &*error.to_text());
            caller.refuse_login(&*self.redis.service.env, cause, self.session.peer.to_string());
            self.is_over = true;
            return Err(error);
        }
        // Commands that came with the handshake wait for their share too.
        fair::work_for(&caller.meter.share).await;
        if moved.is_some() {
            self.moved = moved;
            return Ok(Login::Relayed);
        }
        self.dismissal = Some(self.redis.dismissal(&caller.caller.entity, self.session.relayed.is_some()));
        // A view is valid only for the scope that has asked for it.
        self.views.clear();
        self.session.meter.attach(&self.redis.clients.statistics, &caller);
        self.session.caller = Some(caller);
        Ok(Login::Here)
    }

    /// Finds the owner of an API key, and refuses operators' keys. Retries until the deadline while the node has no
    /// lease.
    async fn authenticate(&mut self, key: &str) -> Result<Arc<KnownCaller>, Error> {
        let service = &self.redis.service;
        let (deadline, mut retry) = (self.budget.deadline(), Retry::default());
        loop {
            match service.callers.authenticate(key) {
                Ok(caller) if matches!(caller.kind, Kind::Operator(_)) || !self.may_serve(&caller) => {
                    return Err(Error::WrongPass);
                }
                Ok(caller) => return Ok(caller),
                Err(service::Error::Unauthorized) => return Err(Error::WrongPass),
                // The tenant is about to be taken over, and its client is told the same as at the source.
                Err(service::Error::Absent(Absence::Arriving)) => {
                    retry.after(service::Error::Absent(Absence::Frozen).into(), deadline).await?;
                }
                Err(error) => retry.after(error.into(), deadline).await?,
            }
        }
    }

    fn describe_server(&mut self) {
        let (id, protocol, mut reply) = (self.session.connection.id, self.session.protocol(), self.reply());
        reply.map(7);
        reply.bytes(b"server");
        reply.bytes(b"redis");
        reply.bytes(b"version");
        reply.bytes(REDIS_VERSION.as_bytes());
        reply.bytes(b"proto");
        reply.integer(protocol);
        reply.bytes(b"id");
        reply.integer(i64::try_from(id).unwrap_or(i64::MAX));
        reply.bytes(b"mode");
        reply.bytes(b"standalone");
        reply.bytes(b"role");
        reply.bytes(b"master");
        reply.bytes(b"modules");
        reply.array(0);
    }
}

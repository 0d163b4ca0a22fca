//! `AUTH` and `HELLO`: authenticate the client and select the protocol version.

use std::{
    future::ready,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use commands::{cluster, connection::Hello};
use executor::{Attempt, Client, Error, Policy};
use resp::reply::Version;
use service::{
    Class,
    admission::{
        callers::{Kind, KnownCaller},
        password::Presented,
    },
    stats::Refusal,
};

use super::Pipeline;
use crate::session::{Counted, NEEDS_RESP3, patience_of};

/// Where a client has logged in.
pub(super) enum Login {
    Here,
    /// Its tenant has moved, and the target will answer the command.
    Relayed,
}

impl Pipeline<'_> {
    pub(super) async fn hello(&mut self, Hello { version, key, name }: Hello<'_>) -> Result<(), Error> {
        if version == Some(Version::Resp2) && self.session.redirect() == 0 {
            return Err(NEEDS_RESP3.into());
        }
        match key {
            Some(key) => match self.log_in(key).await? {
                Login::Here => {}
                Login::Relayed => return Ok(()),
            },
            None => self.redis.executor.check_caller(self.caller()?)?,
        }
        if let Some(name) = name {
            name.clone_into(&mut self.session.name);
        }
        if let Some(version) = version {
            self.session.version = version;
        }
        self.describe_server(cluster::mode(&self.session.caller()?.caller.entity));
        Ok(())
    }

    pub(super) async fn log_in(&mut self, key: &[u8]) -> Result<Login, Error> {
        self.redis.service.addresses.take(self.session.client, Class::System)?;
        let (key, callers) = (&*String::from_utf8_lossy(key), &self.redis.service.callers);
        let presented = Box::pin(self.redis.service.exchange(key, self.session.client)).await;
        let key = match &presented {
            Presented::Other => key,
            Presented::Password(key) => key,
            Presented::Refused => "",
            Presented::Unverified => return Err(service::Error::Overloaded.into()),
            Presented::Pending => return Err(service::Error::NoLeader.into()),
        };
        let found = match self.authenticate(key).await {
            Ok(caller) => Ok((caller, None)),
            Err(error) => self.moved(key).map(|moved| (moved.caller.clone(), Some(Box::new(moved)))).ok_or(error),
        };
        if matches!(found, Err(Error::WrongPass)) {
            self.redis.service.log_invalid_key(self.session.client, "redis");
            callers.lockout(self.session.client).map_or(Ok(()), |text| Err(commands::Error::text(text)))?;
        }
        let (caller, moved) = found?;
        if self.session.subscriptions.as_ref().is_some_and(|subscriptions| subscriptions.scope() != caller.scope()) {
            let text =
                "this API key has another scope than the subscriptions: unsubscribe first, and turn tracking off";
            return Err(commands::Error::text(text).into());
        }
        if let Err(error) = self
            .session
            .seat
            .take(&self.redis.service.in_flight, &caller, &self.session.connection)
            .map_err(Error::from)
        {
            caller.meter.redis.rejected_connections.fetch_add(1, Relaxed);
            let cause = (Refusal::Overloaded, &*error.to_text());
            caller.refuse_login(&*self.redis.service.env, cause, self.session.peer.to_string());
            self.replies.are_last = true;
            return Err(error);
        }
        // Commands that came with the handshake wait for their share too.
        fair::work_for(&caller.meter.share, self.session.share_wait_max(&caller)).await;
        if moved.is_some() {
            self.moved = moved;
            return Ok(Login::Relayed);
        }
        self.session.dismissal = Some(self.redis.dismissal(&caller.caller.entity, self.session.relayed.is_some()));
        if cluster::is_shown(&caller.caller.entity) {
            self.redis.roster.start();
        }
        // A view is valid only for the scope that has asked for it.
        self.views.clear();
        (self.gathered.scripts, self.has_all_scripts) = Default::default();
        if !self.session.counted.as_ref().is_some_and(|counted| Arc::ptr_eq(&counted.0, &caller.meter)) {
            caller.meter.redis.connections.fetch_add(1, Relaxed);
            self.session.counted = Some(Counted::new(&caller, |meter| &meter.redis.connected));
        }
        self.session.caller = Some(caller);
        self.session.select_again();
        Ok(Login::Here)
    }

    /// Finds the owner of an API key, and refuses operators' keys. Waits while the node has no lease.
    async fn authenticate(&mut self, key: &str) -> Result<Arc<KnownCaller>, Error> {
        let callers = &self.redis.service.callers;
        let policy = Policy { patience: patience_of(callers.identify(key).as_deref()), ..self.policy() };
        match self.submit(&mut |_: &Attempt| ready(callers.authenticate(key)), policy).await {
            Ok(caller) if !matches!(caller.kind, Kind::Operator(_)) && self.session.may_serve(&caller) => Ok(caller),
            Ok(_) | Err(Error::NoAuth) => Err(Error::WrongPass),
            Err(error) => Err(error),
        }
    }

    fn describe_server(&mut self, mode: &str) {
        let server = resp::REDIS_VERSION;
        let (id, version, mut reply) = (self.session.connection.id, self.session.version, self.reply());
        reply.map(7);
        reply.bytes(b"server");
        reply.bytes(b"redis");
        reply.bytes(b"version");
        reply.bytes(server.as_bytes());
        reply.bytes(b"proto");
        reply.integer(if version == Version::Resp3 { 3 } else { 2 });
        reply.bytes(b"id");
        reply.integer(i64::try_from(id).unwrap_or(i64::MAX));
        reply.bytes(b"mode");
        reply.bytes(mode.as_bytes());
        reply.bytes(b"role");
        reply.bytes(b"master");
        reply.bytes(b"modules");
        reply.array(0);
    }
}

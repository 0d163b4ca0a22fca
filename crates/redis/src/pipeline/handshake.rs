//! `AUTH` and `HELLO`: authenticate the client and select the protocol version.

use std::sync::Arc;

use resp::{
    REDIS_VERSION,
    reply::{Version, Writer},
};
use service::{
    Class,
    admission::callers::{Kind, KnownCaller},
};
use state::moves::Absence;
use tokio::time::{Instant, sleep};

use super::{Args, Error, PAUSE, Pipeline};
use crate::{commands::client_name, integer};

/// The options of `HELLO`. All of them are validated before the session changes.
struct Hello<'a> {
    version: Option<Version>,
    key: Option<&'a [u8]>,
    name: Option<String>,
}

impl<'a> Hello<'a> {
    fn parse(args: Args<'a>) -> Result<Self, Error> {
        let mut hello = Self { version: None, key: None, name: None };
        let Some(version) = args.get(1) else { return Ok(hello) };
        let not_an_integer = || Error::invalid("Protocol version is not an integer or out of range".to_owned());
        hello.version = Some(match integer::parse(version).ok_or_else(not_an_integer)? {
            2 => Version::Resp2,
            3 => Version::Resp3,
            _ => return Err(Error::Invalid("NOPROTO", "unsupported protocol version".into())),
        });
        let mut options = &args[2..];
        while let [option, rest @ ..] = options {
            options = match rest {
                [_user, key, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                    hello.key = Some(key);
                    rest
                }
                [name, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                    hello.name = Some(client_name(name)?);
                    rest
                }
                _ => {
                    let option = String::from_utf8_lossy(option);
                    return Err(Error::invalid(format!("Syntax error in HELLO option '{option}'")));
                }
            };
        }
        Ok(hello)
    }
}

impl Pipeline<'_> {
    /// `AUTH [username] key`. The username is ignored.
    pub(super) async fn auth(&mut self, args: Args<'_>) -> Result<(), Error> {
        let ([_, key] | [_, _, key]) = args else { return Err(Error::SYNTAX) };
        self.log_in(key).await?;
        Writer::new(&mut self.out, self.session.version).simple("OK");
        Ok(())
    }

    pub(super) async fn hello(&mut self, args: Args<'_>) -> Result<(), Error> {
        let Hello { version, key, name } = Hello::parse(args)?;
        match key {
            Some(key) => self.log_in(key).await?,
            None => self.check_caller()?,
        }
        if let Some(name) = name {
            self.session.name = name;
        }
        if let Some(version) = version {
            self.session.version = version;
        }
        self.describe_server();
        Ok(())
    }

    async fn log_in(&mut self, key: &[u8]) -> Result<(), Error> {
        let caller = self.authenticate(key).await?;
        if self.session.subscriptions.as_ref().is_some_and(|subscriptions| subscriptions.scope() != caller.scope()) {
            return Err(Error::invalid(
                "this API key has another scope than the subscriptions: unsubscribe first".to_owned(),
            ));
        }
        self.session.meter.attach(&self.redis.statistics, &caller);
        self.session.caller = Some(caller);
        Ok(())
    }

    /// Finds the owner of an API key, and refuses operators' keys. Retries until the deadline while the node has no
    /// lease.
    async fn authenticate(&mut self, key: &[u8]) -> Result<Arc<KnownCaller>, Error> {
        let service = &self.redis.service;
        service.addresses.take(self.client, Class::System)?;
        let key = std::str::from_utf8(key).map_err(|_| Error::WrongPass)?;
        let deadline = self.budget.deadline();
        loop {
            match service.callers.authenticate(key) {
                Ok(caller) if matches!(caller.kind, Kind::Operator(_)) => return Err(Error::WrongPass),
                Ok(caller) => return Ok(caller),
                Err(service::Error::Unauthorized) => return Err(Error::WrongPass),
                Err(moved @ service::Error::Absent(Absence::Moved(_))) => return Err(moved.into()),
                Err(error) if Instant::now() + PAUSE >= deadline => return Err(error.into()),
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    fn describe_server(&mut self) {
        let Self { session, out, .. } = self;
        let mut reply = Writer::new(out, session.version);
        reply.map(7);
        reply.bytes(b"server");
        reply.bytes(b"redis");
        reply.bytes(b"version");
        reply.bytes(REDIS_VERSION.as_bytes());
        reply.bytes(b"proto");
        reply.integer(match session.version {
            Version::Resp2 => 2,
            Version::Resp3 => 3,
        });
        reply.bytes(b"id");
        reply.integer(i64::try_from(session.id).unwrap_or(i64::MAX));
        reply.bytes(b"mode");
        reply.bytes(b"standalone");
        reply.bytes(b"role");
        reply.bytes(b"master");
        reply.bytes(b"modules");
        reply.array(0);
    }
}

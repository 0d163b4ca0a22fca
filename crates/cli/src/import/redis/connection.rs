//! A connection to the Redis server that is imported. No message repeats its URL, which may hold a password.

use std::{io, path::Path, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use insidb_client::Reply;
use percent_encoding::percent_decode_str;
use resp::answer::{Answer, Parser};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use url::{Host, Url};

use crate::failure::{Exit, Failure};
use crate::settings::{environment, read_ca};
use crate::socket::{Stream, server_name, tls_config};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const READ_BYTES: usize = 64 * 1024;
const DEFAULT_PORT: u16 = 6379;

const URL_HINT: &str = "write it as redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or with rediss:// for TLS. \
    Put a password with special characters into REDISCLI_AUTH";
const PASSWORD_HINT: &str = "check the user in the URL, and the password in the URL or in REDISCLI_AUTH";

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// The host and the port, for messages.
    server: String,
    unsent: Vec<u8>,
    received: BytesMut,
    parser: Parser,
    read_bytes: u64,
}

impl Connection {
    /// Connects, authenticates, and selects the database.
    pub(super) async fn open(url: &str, ca: Option<&Path>) -> Result<Self, Failure> {
        let wrong = |cause: &str| Failure::usage(format!("the source's URL {cause}"), URL_HINT);
        let url = Url::parse(url).map_err(|_| wrong("is malformed"))?;
        let has_tls = match url.scheme() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(wrong("is not one of Redis")),
        };
        let host = url.host().filter(|_| url.query().is_none() && url.fragment().is_none());
        let host = host.ok_or_else(|| wrong("has no host, or has a query or a fragment"))?;
        let database = Some(url.path().trim_matches('/')).filter(|number| !number.is_empty()).map(str::parse::<u32>);
        let database = database.transpose().map_err(|_| wrong("must end with the number of a database"))?;
        if ca.is_some() && !has_tls {
            return Err(Failure::usage("--source-ca needs a URL with TLS", "begin it with rediss://"));
        }
        let server = format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT));
        let stream = connect(&server, has_tls.then_some((&host, ca))).await?;
        let (unsent, received) = (Vec::new(), BytesMut::new());
        let mut connection = Self { stream, server, unsent, received, parser: Parser::default(), read_bytes: 0 };

        let decoded = |text| percent_decode_str(text).collect::<Vec<u8>>();
        let from_environment =
            || environment("REDISCLI_AUTH").or_else(|| environment("VALKEYCLI_AUTH")).map(String::into_bytes);
        let (user, password) = (decoded(url.username()), url.password().map(decoded).or_else(from_environment));
        // As in redis-cli, a user without any password is the password.
        let words: Vec<&[u8]> = [Some(&user).filter(|user| !user.is_empty()), password.as_ref()]
            .into_iter()
            .flatten()
            .map(|word| &word[..])
            .collect();
        if !words.is_empty() {
            connection.expect_ok("AUTH", &words).await?;
        }
        if let Some(database @ 1..) = database {
            connection.expect_ok("SELECT", &[database.to_string().as_bytes()]).await?;
        }
        Ok(connection)
    }

    /// Queues a command. It is sent when a reply is needed.
    pub(super) fn send(&mut self, command: &[&[u8]]) {
        resp::request::write(&mut self.unsent, command);
    }

    pub(super) async fn ask(&mut self, command: &[&[u8]]) -> Result<Reply, Failure> {
        self.send(command);
        self.reply().await
    }

    /// The next reply.
    pub(super) async fn reply(&mut self) -> Result<Reply, Failure> {
        self.receive().await.map_err(|error| {
            let hint = "check the server, and whether it needs TLS (rediss://). The import can be run again";
            broken(format!("the connection to {} has ended: {error}", self.server), hint)
        })
    }

    /// The size of all replies so far.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    async fn receive(&mut self) -> io::Result<Reply> {
        if !self.unsent.is_empty() {
            timeout(SILENCE_MAX, self.stream.write_all(&std::mem::take(&mut self.unsent))).await??;
            timeout(SILENCE_MAX, self.stream.flush()).await??;
        }
        loop {
            let mut rest = &self.received[..];
            if let Some(reply) = self.parser.next(&mut rest).map_err(io::Error::other)?.map(owned) {
                let length = self.received.len() - rest.len();
                self.received.advance(length);
                self.read_bytes += length as u64;
                return Ok(reply);
            }
            self.received.reserve(READ_BYTES);
            if timeout(SILENCE_MAX, self.stream.read_buf(&mut self.received)).await?? == 0 {
                return Err(io::Error::other("the server has closed it"));
            }
        }
    }

    async fn expect_ok(&mut self, name: &str, arguments: &[&[u8]]) -> Result<(), Failure> {
        match self.ask(&[&[name.as_bytes()], arguments].concat()).await? {
            Reply::Bytes(_) => Ok(()),
            reply => Err(refused(name, &reply)),
        }
    }
}

async fn connect(server: &str, tls: Option<(&Host<&str>, Option<&Path>)>) -> Result<Box<dyn Stream>, Failure> {
    let tls = tls.map(|(host, ca)| {
        let config = tls_config(ca.map(read_ca).transpose()?.as_deref())?;
        Ok::<_, Failure>((TlsConnector::from(Arc::new(config)), server_name(host)?))
    });
    let tls = tls.transpose()?;
    let hint = match tls {
        Some(_) => "check the host and the port, and that the server uses TLS. For a private CA, pass --source-ca FILE",
        None => "check the host and the port of the source",
    };
    let connected = timeout(CONNECT_TIMEOUT, async {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        io::Result::<Box<dyn Stream>>::Ok(match tls {
            Some((connector, name)) => Box::new(connector.connect(name, stream).await?),
            None => Box::new(stream),
        })
    });
    let connected = connected.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    connected.map_err(|error| broken(format!("cannot reach the source {server}: {error}"), hint))
}

/// The failure for an error reply, or for a reply of the wrong form.
pub(super) fn refused(asked: &str, reply: &Reply) -> Failure {
    let error = if let Reply::Error(error) = reply { error } else { "the reply has an unexpected form" };
    let hint = match error.split(' ').next().unwrap_or_default() {
        code if asked == "AUTH" || code == "NOAUTH" => PASSWORD_HINT,
        "NOPERM" => "the user needs `~* +@read +select +info`, or a narrower pattern of keys together with --match",
        "WRONGTYPE" => "a key changed its type during the import. Stop the writers, and import again",
        "MOVED" | "ASK" => "import from each primary of the cluster, while no slots are migrating",
        _ if asked == "SELECT" => "check the number of the database in the URL",
        _ => "the source must be a Redis or Valkey server of version 6 or later that is ready",
    };
    let message = format!("the source refuses {asked}: {error}");
    Failure::Unserved { message, hint: Some(hint.to_owned()), exit: Exit::Refused }
}

fn broken(message: String, hint: &str) -> Failure {
    Failure::Unserved { message, hint: Some(hint.to_owned()), exit: Exit::Unknown }
}

fn owned(answer: Answer<'_>) -> Reply {
    match answer {
        Answer::Error(error) => Reply::Error(String::from_utf8_lossy(error).into_owned()),
        Answer::Null => Reply::Null,
        Answer::Integer(number) => Reply::Integer(number),
        Answer::Bytes(bytes) => Reply::Bytes(bytes.to_vec()),
        Answer::Aggregate(answers) => Reply::Array(answers.into_iter().map(owned).collect()),
    }
}

//! Opens connections to the Redis ports that an admin has named. Errors are sentences for that admin.

use std::{io, time::Duration};

use futures_util::future::select_ok;
use host::{
    listen::{Stream, tune},
    tls::connector::Connector,
};
use state::moves::Relay;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::{sleep, timeout},
};

/// The time for one node to accept a connection and answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);
/// The next node is tried after this long, while the attempts before go on (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const REPLY_BYTES_MAX: u64 = 512;

/// A connection to a node of the target.
pub(crate) struct Target {
    pub(super) url: String,
    pub(super) stream: Box<dyn Stream>,
}

/// The URLs of a relay, which all use TLS or all do not.
pub(super) struct Dialer<'a> {
    urls: &'a [String],
    tls: Option<Connector>,
}

impl<'a> Dialer<'a> {
    /// `needs_tls` is whether the clients reach this node over TLS.
    pub(super) fn new(relay: &'a Relay, needs_tls: bool) -> Result<Self, String> {
        let uses_tls = needs_tls || relay.urls.iter().any(|url| url.starts_with("rediss://"));
        for url in &relay.urls {
            if !parse(url)?.0 && uses_tls {
                let other = if needs_tls { "the source's Redis port" } else { "another of the URLs" };
                return Err(format!(
                    "{url} has no TLS, but {other} has: give the target a certificate, and use rediss://"
                ));
            }
        }
        let tls = uses_tls.then(|| Connector::new(relay.ca_pem.as_deref())).transpose();
        Ok(Self { urls: &relay.urls, tls: tls.map_err(|error| format!("No certificate is trusted: {error:#}"))? })
    }

    /// The first connection on which a node accepts the command. `turn` selects the node that is tried first.
    pub(super) async fn ask_any(&self, command: &[&str], turn: u64) -> Result<Target, String> {
        let urls = self.urls.iter().cycle().skip(turn as usize % self.urls.len()).take(self.urls.len());
        let attempts = (0..).zip(urls).map(|(earlier, url)| {
            Box::pin(async move {
                if earlier > 0 {
                    sleep(ATTEMPT_DELAY * earlier).await;
                }
                self.ask(url, command).await.map(|(stream, _)| Target { url: url.clone(), stream })
            })
        });
        let attempts: Vec<_> = attempts.collect();
        select_ok(attempts).await.map(|(target, _)| target)
    }

    /// Whether a node gives no sign of life. A refusal is one, and a node that refuses connections closes those that it has.
    pub(super) async fn is_silent(&self, url: &str) -> bool {
        let Ok((_, host, port)) = parse(url) else { return false };
        let answer = timeout(ANSWER_TIME_MAX, self.exchange((host, port), &[super::COMMAND, "CLUSTER"])).await;
        let is_unreachable = |error: io::Error| error.kind() == io::ErrorKind::HostUnreachable;
        answer.map_or(true, |answer| answer.is_err_and(is_unreachable))
    }

    /// Connects, and sends a command whose reply is a status. Returns the connection and that status.
    pub(super) async fn ask(&self, url: &str, command: &[&str]) -> Result<(Box<dyn Stream>, String), String> {
        let (_, host, port) = parse(url)?;
        let asked = timeout(ANSWER_TIME_MAX, self.exchange((host, port), command)).await;
        let (stream, line) = asked.unwrap_or_else(|late| Err(late.into())).map_err(|error| explain(url, &error))?;
        match line.trim_end().split_at_checked(1) {
            Some(("+", status)) => Ok((stream, status.to_owned())),
            Some(("-", error)) if error.starts_with("ERR unknown command") => Err(format!(
                "{url} accepts no relay: it must be a Redis port, not a Sentinel's, of this release of InsiDB"
            )),
            Some(("-", error)) => Err(format!("{url} refuses the source: {error}")),
            _ => Err(format!(
                "{url} does not answer as a Redis port does: check the port, and whether it needs rediss://"
            )),
        }
    }

    async fn exchange(&self, (host, port): (&str, u16), command: &[&str]) -> io::Result<(Box<dyn Stream>, String)> {
        let socket = TcpStream::connect((host, port)).await?;
        tune(&socket)?;
        let mut stream: Box<dyn Stream> = match &self.tls {
            Some(tls) => Box::new(tls.connect(host, socket).await?),
            None => Box::new(socket),
        };
        let (mut request, mut line) = (Vec::new(), Vec::new());
        resp::request::write(&mut request, command);
        stream.write_all(&request).await?;
        stream.flush().await?;
        // Nothing follows the reply, so the buffer takes no other bytes.
        BufReader::with_capacity(128, (&mut stream).take(REPLY_BYTES_MAX)).read_until(b'\n', &mut line).await?;
        Ok((stream, String::from_utf8_lossy(&line).into_owned()))
    }
}

/// Whether a URL has TLS, and its host and port.
fn parse(url: &str) -> Result<(bool, &str, u16), String> {
    let parts = url.split_once("://").filter(|(scheme, _)| matches!(*scheme, "redis" | "rediss"));
    let parts = parts.and_then(|(scheme, rest)| Some((scheme, host::address::split(rest.trim_end_matches('/'))?)));
    // The text is not repeated, because it may hold a password.
    let (scheme, (host, port)) =
        parts.ok_or("A Redis URL must be redis://HOST:PORT or rediss://HOST:PORT, without a password or a database")?;
    Ok((scheme == "rediss", host, port))
}

fn explain(url: &str, error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::InvalidData if error.to_string().contains("certificate") => {
            "The certificate must be valid for that host, and signed by the CA in --to-redis-ca"
        }
        io::ErrorKind::InvalidData => "Check that the port has TLS",
        _ => "Check the target's resp_address, and that the source's nodes can reach it",
    };
    format!("The source cannot connect to {url}: {error}. {advice}")
}

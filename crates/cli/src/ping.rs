//! `insic ping`.

use insidb_client::account::Ping;

use crate::failure::{Exit, Failure};
use crate::session::Session;

pub(crate) async fn run(session: &mut Session) -> Result<Exit, Failure> {
    let ping = session.settings.client(&mut session.stdin)?.ping().await?;
    let Ping { status, entity, node, leader, uptime, .. } = &ping;
    let leader = if leader.is_empty() { "unknown" } else { leader };
    let line = format!("{status}: {entity} on node {node}, up {uptime}; the leader is {leader}");
    session.out.json_or_line(&ping, &line)?;
    Ok(Exit::Done)
}

//! `insic reload`: makes a node reload its settings and certificates.

use crate::failure::{Exit, Failure};
use crate::session::Session;

pub(crate) async fn run(session: &mut Session) -> Result<Exit, Failure> {
    let reloaded = session.settings.client(&mut session.stdin)?.admin().reload().await?;
    let out = &mut session.out;
    if out.json {
        out.json(&reloaded)?;
        return Ok(Exit::Done);
    }
    let list = |names: &[String]| if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
    out.line(&format!("node             {}", reloaded.node))?;
    out.line(&format!("applied          {}", list(&reloaded.applied)))?;
    out.line(&format!("needs a restart  {}", list(&reloaded.needs_restart)))?;
    Ok(Exit::Done)
}

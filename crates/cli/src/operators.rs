//! `insic operators`: named keys for the cluster's administrators.

use clap::{Subcommand, ValueEnum};
use insidb_client::access::{self, Operator};

use crate::failure::{Exit, Failure};
use crate::keys::Once;
use crate::session::Session;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create an operator, and print its key once; needs the root key
    Create {
        /// The name that the audit log shows
        name: String,
        /// The operator's role
        #[arg(long, ignore_case = true)]
        role: Role,
        /// When the key expires, in RFC 3339, such as 2030-12-31T00:00:00Z
        #[arg(long, value_name = "TIME")]
        expires_at: Option<String>,
        #[command(flatten)]
        once: Once,
    },

    /// Delete an operator's key; needs the root key
    Delete {
        /// The operator's name
        name: String,
    },

    /// List all operators
    List,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Role {
    /// May view the cluster, its API keys and their usage
    Observer,
    /// May also change them, and take backups
    Admin,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let admin = session.settings.client(&mut session.stdin)?.admin();
    let out = &mut session.out;
    match command {
        Command::Create { name, role, expires_at, once } => {
            let role = match role {
                Role::Observer => access::Role::Observer,
                Role::Admin => access::Role::Admin,
            };
            let created = once.apply(admin).create_operator(name, role, expires_at).await?;
            out.json_or_line(&created, &created.key)?;
            out.remark("The key is shown this once: keep it now.")?;
        }
        Command::Delete { name } => {
            admin.delete_operator(name).await?;
            out.ok()?;
        }
        Command::List if out.json => out.json(&admin.operators().await?)?,
        Command::List => {
            let rows = admin.operators().await?.into_iter().map(row).collect();
            out.table(["NAME", "UUID", "ROLE", "EXPIRES"], rows)?;
        }
    }
    Ok(Exit::Done)
}

fn row(operator: Operator) -> [String; 4] {
    let role = format!("{:?}", operator.role).to_lowercase();
    [operator.name, operator.key_uuid, role, operator.expires_at.unwrap_or_else(|| "never".to_owned())]
}

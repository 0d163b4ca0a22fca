//! `insic alias`: manages additional API keys for the caller's scope.

use clap::Subcommand;
use insidb_client::{access::Rights, response};

use crate::failure::{Exit, Failure};
use crate::rights::{self, Restriction};
use crate::session::Session;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create an alias, and print its secret once. Without options it has all rights
    Create {
        /// A name that no other alias of this API key has, such as `worker`
        name: Option<String>,
        #[command(flatten)]
        restriction: Restriction,
    },

    /// Delete an alias. It stops working at once
    Delete {
        /// The alias's id, name or secret; `-` reads it from standard input
        #[arg(value_name = "ID|NAME|ALIAS")]
        alias: String,
    },

    /// List the ids of all aliases, one per line. A terminal also shows their names
    List,

    /// Show the rights of the API key in use, and the id, name and rights of each alias
    Rights,
}

pub(crate) async fn run(command: Command, session: &mut Session) -> Result<Exit, Failure> {
    let client = session.settings.client(&mut session.stdin)?;
    let Session { stdin, out, .. } = session;
    match command {
        Command::Rights => rights::print(&client.rights().await?, out)?,
        Command::Create { name, restriction } => {
            let alias = match (name, restriction.rights(out)?) {
                (None, None) => client.create_alias().await?,
                (name, rights) => client.grant_alias(name, &rights.unwrap_or_else(Rights::all)).await?.alias,
            };
            let created = response::Alias { alias };
            out.json_or_line(&created, &created.alias)?;
            out.remark("The alias is shown this once: keep it now.")?;
        }
        Command::Delete { alias } => {
            client.delete_alias(stdin.secret(alias)?).await?;
            out.ok()?;
        }
        Command::List => {
            let aliases = client.aliases().await?;
            if out.json {
                out.json(&response::Aliases { aliases })?;
            } else {
                // Scripts get only the ids.
                let details = if out.is_terminal { Some(client.rights().await?) } else { None };
                for id in aliases {
                    let alias = details.iter().flat_map(|key| &key.aliases).find(|alias| alias.alias_uuid == id);
                    out.line(&alias.map_or(id, rights::label))?;
                }
            }
        }
    }
    Ok(Exit::Done)
}

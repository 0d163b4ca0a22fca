//! The numbers by which commands name a tenant's [databases](state::databases), and the errors for those that lead nowhere.

use state::databases::{DATABASES_MAX, Database, Databases, Missing};

use crate::error::{Error, ErrorKind, MORE_DATABASES};

/// The database that `SELECT` or `COPY` names.
///
/// # Errors
/// If the tenant has no such number.
pub fn select(databases: &Databases, number: i64) -> Result<Database, Error> {
    let selected = u8::try_from(number).ok().and_then(|number| databases.select(number));
    selected.ok_or_else(|| {
        let is_in_redis = (0..DATABASES_MAX.into()).contains(&number);
        let cause = match databases.chosen {
            Some(layout) => format!("this API key has the databases 0 to {}", layout.count() - 1),
            None => {
                "the databases are 0 (the Value Store) and 1 (the Cache). A further application takes a further API key"
                    .into()
            }
        };
        let advice = if is_in_redis { MORE_DATABASES } else { "" };
        let kind = if is_in_redis { ErrorKind::Unsupported } else { ErrorKind::Invalid };
        Error::of(kind, format!("DB index is out of range: {cause}{advice}"))
    })
}

impl From<Missing> for Error {
    fn from(missing: Missing) -> Self {
        match missing {
            Missing::Closed => Self::new(
                ErrorKind::Overloaded,
                "an admin is changing this database; nothing was done, try again shortly. If this lasts, repeat that insic \
                 limits set",
            ),
            Missing::Changed => Self::new(
                ErrorKind::Stopped,
                "this database was removed or has changed its store; nothing was done, connect again",
            ),
        }
    }
}

//! Checks that the archive holds the present, before a restore in place replaces it.

use std::io;

use backup::archive::{Archive, Choice, Error, Files};

use crate::{Remote, keeper::Keeper, past::Stop};

/// Blocks for as long as it reads. Returns the loss that would make the undo fail.
pub(crate) fn find_loss(keeper: &Keeper, source: &Remote, is_over: impl Fn() -> bool) -> Result<Option<Error>, Stop> {
    let (state, identities) = (keeper.values.local(), keeper.identities()?);
    let (bases, lineage, archived) = (state.bases()?, state.lineage()?, state.history()?.map_or(0, |it| it.archived()));
    drop(state);
    let files = Files::new(source, &identities, &keeper.backups.cluster_id.to_string());
    let watch = |_| if is_over() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) };
    match Archive::open(files, Choice::Own(&lineage, &bases)).and_then(|it| it.check_newest(archived, &watch)) {
        // Whoever has the key can still undo it.
        Ok(()) | Err(Error::File { error: backup::Error::Encrypted { .. }, .. }) => Ok(None),
        Err(Error::Stopped(_)) => Err(Stop::Over),
        Err(error) if error.may_pass() => Err(Stop::Failed(error.to_string())),
        Err(loss) => {
            keeper.damaged.lock().extend(loss.damaged().iter().cloned());
            Ok(Some(loss))
        }
    }
}

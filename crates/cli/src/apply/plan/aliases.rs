//! Plans the aliases of one tenant. An entry matches an alias by its name, or renames an unlisted one that has its secret.

use std::collections::HashMap;

use insidb_client::{
    access::{AliasRights, Rights},
    labels::DeclareAlias,
};
use state::bounds::ALIASES_MAX;

use super::{Action, Change, Planner, changed};
use crate::{
    apply::{
        file::{Alias, Entry},
        settings::{self, normal, rights_fields},
        survey::look_up,
    },
    failure::Failure,
};

const OF_TENANT: &str =
    "the tenant has made an alias of this name, with another secret; a new secret in the entry replaces it";

impl Planner<'_> {
    pub(super) async fn aliases(&mut self, entry: &Entry, id: &str, present: &[AliasRights]) -> Result<(), Failure> {
        let subject = |name: &str| format!("{} alias {name}", entry.key);
        let is_unlisted = |alias: &&AliasRights| entry.aliases.iter().all(|it| Some(&it.name) != alias.name.as_ref());
        let (mut dropped, own): (Vec<_>, Vec<_>) = present.iter().filter(is_unlisted).partition(|it| it.is_declared);
        let renamed = self.take_renamed(entry, &mut dropped).await?;
        let staying = own.len() + if self.options.prunes { 0 } else { dropped.len() };
        if entry.aliases.len() + staying > ALIASES_MAX {
            let cause = format!(
                "`{}` has {} aliases in the file and {staying} others, and a tenant has at most {ALIASES_MAX}",
                entry.key,
                entry.aliases.len()
            );
            return Err(self.file.error(entry.line, cause, "delete some with --prune or `insic alias delete`"));
        }
        let deletion = |it: &AliasRights| {
            self.deletion(&subject(name_of(it)), Vec::new(), Change::DeleteAlias(it.alias_uuid.clone()))
        };
        let (mut deletions, mut count) = (Vec::from_iter(dropped.into_iter().map(deletion)), present.len());
        for alias in &entry.aliases {
            let (mut declared, fields) = (DeclareAlias::default(), rights_fields(&alias.rights));
            (declared.key_uuid, declared.name, declared.rights) =
                (id.to_owned(), alias.name.clone(), alias.rights.clone());
            let changes_of = |old: &AliasRights| changed(rights_fields(&normal(old.rights.clone())), fields.clone());
            let namesake = present.iter().find(|it| it.name.as_ref() == Some(&alias.name));
            let mut former = renamed.get(&alias.name).copied();
            // If two entries have swapped their names, each secret would get the other's rights.
            if let Some(old) = namesake.filter(|old| !changes_of(old).is_empty()) {
                let holder = self.holder(entry, alias).await?.filter(|uuid| *uuid != old.alias_uuid);
                former = present.iter().find(|it| Some(&it.alias_uuid) == holder.as_ref());
            }
            let secret = if namesake.is_some() { self.new_secret(entry, Some(alias), id).await? } else { None };
            let (action, details, change) = match (namesake, former) {
                (Some(old), None) if let Some(secret) = secret => {
                    let note = "its secret is new: the present one ends now".to_owned();
                    let action = if old.is_declared { Action::Change } else { Action::Adopt };
                    (action, [changes_of(old), vec![note]].concat(), Change::AliasSecret(declared, secret))
                }
                (None, None) => {
                    let mut details = settings::lines(rights_fields(&Rights::all()), fields.clone());
                    let secret = self.secret(entry, Some(alias), &mut details)?;
                    count += 1;
                    if count > ALIASES_MAX {
                        // The new alias needs the place.
                        self.steps.extend(deletions.pop());
                    }
                    (Action::Create, details, Change::CreateAlias(declared, secret))
                }
                (None, Some(old)) => {
                    declared.alias_uuid = Some(old.alias_uuid.clone());
                    let note = format!("its name was {}, and it keeps its secret", name_of(old));
                    (Action::Change, [vec![note], changes_of(old)].concat(), Change::Alias(declared))
                }
                (Some(_), Some(old)) => {
                    let cause = format!("`{}` exists, and its entry has the secret of `{}`", alias.name, name_of(old));
                    let hint = "nothing was changed. Free the name in a run of its own, or correct the secret";
                    return Err(self.file.error(alias.line, cause, hint));
                }
                // Whoever has the tenant's secret can replace an alias by one of the same name.
                (Some(old), None) if !old.is_declared && self.has_other_secret(entry, alias, old).await? => {
                    self.skip(&subject(&alias.name), Some(alias.line), OF_TENANT);
                    continue;
                }
                (Some(old), None) if old.is_declared && normal(old.rights.clone()) == alias.rights => continue,
                (Some(old), None) => (
                    if old.is_declared { Action::Change } else { Action::Adopt },
                    changes_of(old),
                    Change::Alias(declared),
                ),
            };
            self.push(action, &subject(&alias.name), Some(alias.line), details, vec![change]);
        }
        self.deletions.extend(deletions);
        Ok(())
    }

    /// Takes the aliases whose secrets the entry still has out of `dropped`, and returns them by their new names.
    async fn take_renamed<'p>(
        &self,
        entry: &Entry,
        dropped: &mut Vec<&'p AliasRights>,
    ) -> Result<HashMap<String, &'p AliasRights>, Failure> {
        let mut renamed = HashMap::new();
        for alias in &entry.aliases {
            if !dropped.is_empty()
                && let Some(holder) = self.holder(entry, alias).await?
                && let Some(at) = dropped.iter().position(|it| it.alias_uuid == holder)
            {
                renamed.insert(alias.name.clone(), dropped.remove(at));
            }
        }
        Ok(renamed)
    }

    async fn has_other_secret(&self, entry: &Entry, alias: &Alias, old: &AliasRights) -> Result<bool, Failure> {
        let has_secret = matches!(self.source(entry, Some(alias)).known_hash(), Ok(Some(_)));
        Ok(has_secret && self.holder(entry, alias).await?.as_ref() != Some(&old.alias_uuid))
    }

    /// The UUID of the alias that has this entry's secret.
    async fn holder(&self, entry: &Entry, alias: &Alias) -> Result<Option<String>, Failure> {
        // An unreadable file matters only to a new alias, whose step reports it.
        let Ok(Some(hash)) = self.source(entry, Some(alias)).known_hash() else { return Ok(None) };
        Ok(look_up(self.admin, hash).await?.and_then(|found| found.alias_uuid))
    }
}

fn name_of(alias: &AliasRights) -> &str {
    alias.name.as_deref().unwrap_or_default()
}

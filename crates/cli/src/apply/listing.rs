//! `insic keys list --format toml`: writes the file for the tenants that a cluster has.

use std::collections::{BTreeSet, HashSet};

use insidb_client::{
    Admin,
    access::{KeyRights, Rights},
    account::{Entity, MaxLimits},
    limits::{AutoQuotas, Limit},
    moves::MoveState,
};

pub(crate) use super::file::word as parse_owner;
use super::{
    file::{WORD_BYTES_MAX, is_in_word, split_label},
    settings::{self, Settings, normal, quoted, rights_fields},
    survey::Survey,
};
use crate::{failure::Failure, output::Output};

/// The owner of a cluster's first file.
const OWNER_DEFAULT: &str = "main";

pub(crate) async fn print(
    listed: Vec<Entity>,
    owner: Option<String>,
    admin: &Admin,
    out: &mut Output,
) -> Result<(), Failure> {
    let owner = owner.map_or_else(|| only_owner(&listed), Ok)?;
    let is_own = |entity: &Entity| split_label(entity).map_or(entity.label.is_none(), |(of, _)| of == owner);
    let is_here = |entity: &Entity| matches!(entity.move_state, None | Some(MoveState::Leaving | MoveState::Frozen));
    let (mut entities, others): (Vec<_>, Vec<_>) =
        listed.into_iter().partition(|entity| is_own(entity) && is_here(entity));
    entities.sort_by_cached_key(|entity| (entity.key_name.clone(), entity.key_uuid.clone()));
    let Survey { entities, rights } = Survey::of(entities, admin, |_| true).await?;
    let own_labels = entities.iter().chain(&others).filter_map(split_label).filter(|(of, _)| *of == owner);
    let mut keys: HashSet<_> = own_labels.map(|(_, key)| key.to_owned()).collect();
    out.line(&format!("owner = {}", quoted(&owner)))?;
    for entity in &entities {
        let key = split_label(entity).map_or_else(|| new_key(&entity.key_name, &mut keys), |(_, key)| key.to_owned());
        entry(&key, entity, &rights[&entity.key_uuid]).iter().try_for_each(|line| out.line(line))?;
    }
    if !others.is_empty() {
        out.notice(&format!(
            "left out {} tenants that have another owner, or are served by another cluster",
            others.len()
        ))?;
    }
    Ok(())
}

fn only_owner(entities: &[Entity]) -> Result<String, Failure> {
    let owners: BTreeSet<_> = entities.iter().filter_map(split_label).map(|(owner, _)| owner).collect();
    match Vec::from_iter(owners)[..] {
        [] => Ok(OWNER_DEFAULT.to_owned()),
        [owner] => Ok(owner.to_owned()),
        ref owners => Err(Failure::usage(
            format!("the tenants have several owners: {}", owners.join(", ")),
            "choose one with --owner",
        )),
    }
}

/// A word like the name that is not `taken` yet.
fn new_key(name: &str, taken: &mut HashSet<String>) -> String {
    let word =
        String::from_iter(name.chars().map(|char| if is_in_word(char) { char } else { '-' }).take(WORD_BYTES_MAX - 8));
    let word = if word.contains(char::is_alphanumeric) { word } else { "tenant".to_owned() };
    let numbered = (2..).map(|number| format!("{word}-{number}"));
    [word.clone()].into_iter().chain(numbered).find(|key| taken.insert(key.clone())).expect("the numbers have no end")
}

fn entry(key: &str, entity: &Entity, rights: &KeyRights) -> Vec<String> {
    // The quotas and the rate are always written, so that the file does not depend on a node's defaults.
    // One that follows the nodes is never written, since that would end it.
    let (mut plain, mut fields) =
        (Settings::new(key, &MaxLimits::default()).fields(), Settings::of(entity, &rights.rights).fields());
    let auto = entity.usage.max_limits.get(Limit::AutoQuotas).unwrap_or(0);
    for (limit, bit) in AutoQuotas::BITS.into_iter().chain([(Limit::RatePerSecond, 0)]) {
        let at = plain.iter().position(|(name, _)| *name == limit.spec().option).expect("each limit is a field");
        plain[at].1.clear();
        if auto & bit != 0 {
            fields[at].1.clear();
        }
    }
    let mut lines =
        vec![String::new(), format!("[tenants.{}]", toml_key(key)), format!("uuid = {}", quoted(&entity.key_uuid))];
    lines.extend(settings::lines(plain, fields));
    for alias in &rights.aliases {
        let Some(name) = &alias.name else {
            lines.push(format!("# The alias {} has no name, and stays as it is.", alias.alias_uuid));
            continue;
        };
        lines.extend([String::new(), format!("[tenants.{}.aliases.{}]", toml_key(key), toml_key(name))]);
        lines.extend(settings::lines(rights_fields(&Rights::all()), rights_fields(&normal(alias.rights.clone()))));
    }
    lines
}

fn toml_key(text: &str) -> String {
    if text.chars().all(is_in_word) { text.to_owned() } else { quoted(text) }
}

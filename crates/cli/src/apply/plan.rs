//! Compares a file with a cluster, and lists the steps from one to the other.

mod access;
mod aliases;

use std::{
    collections::{HashMap, HashSet},
    io,
    path::Path,
};

use insidb_client::{
    Admin,
    access::Rights,
    account::{Entity, LimitsPatch},
    labels::{DeclareAlias, DeclareKey, Labels, SetLabel},
    moves::MoveState,
};
use serde::{Serialize, Serializer};

use super::{
    file::{Alias, Entry, File},
    secrets::Secret,
    settings::{self, Fields, Settings, differences},
    survey::Survey,
};
use crate::{failure::Failure, output::Output, size};

#[derive(Serialize)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The labels that have come with a move, and match the file. Setting them again lets a later run prune their tenants.
    #[serde(skip)]
    pub(super) arrivals: Vec<SetLabel>,
    /// The labels with the grants that the cluster does not remember yet. They change no access.
    #[serde(skip)]
    pub(super) grants: Vec<SetLabel>,
}

/// All that happens to one tenant or alias.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) subject: String,
    details: Vec<String>,
    pub(super) line: Option<usize>,
    #[serde(skip)]
    pub(super) changes: Vec<Change>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Create,
    Adopt,
    /// Adopts a tenant of another owner.
    Take,
    Change,
    Delete,
    Skip,
}

/// One request. A bare text is the UUID of its tenant or alias.
#[derive(Clone)]
pub(super) enum Change {
    Create(DeclareKey, Secret),
    Label(SetLabel),
    /// Replaces the secret of the tenant that has this label.
    Secret(SetLabel, Secret),
    Limits(String, LimitsPatch),
    Rights(String, Rights),
    Expiry(String, Option<String>),
    Delete {
        id: String,
        label: String,
    },
    /// The UUID of its tenant is empty if the plan creates that too.
    CreateAlias(DeclareAlias, Secret),
    Alias(DeclareAlias),
    AliasSecret(DeclareAlias, Secret),
    DeleteAlias(String),
}

#[derive(Clone, Copy)]
pub(super) struct Options<'a> {
    pub(super) secrets: Option<&'a Path>,
    pub(super) prunes: bool,
    /// The entries that may give back what was taken by hand.
    pub(super) reinstated: &'a [String],
    pub(super) is_dry: bool,
}

impl Action {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Adopt => "adopt",
            Self::Take => "take",
            Self::Change => "change",
            Self::Delete => "delete",
            Self::Skip => "skip",
        }
    }
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Step {
    /// The failure of this step, with its line.
    pub(super) fn failure(&self, file: &File, cause: &Failure, hint: &str) -> Failure {
        let place = self.line.map(|line| format!("{}:{line}: ", file.path.display())).unwrap_or_default();
        Failure::new(format!("{place}cannot {} `{}`: {cause}", self.action.name(), self.subject), hint, cause.exit())
    }
}

impl Plan {
    pub(super) async fn make(
        admin: &Admin,
        file: &File,
        survey: &Survey,
        options: Options<'_>,
    ) -> Result<Self, Failure> {
        let labels = &admin.labels().await?;
        if let Some(word) = options.reinstated.iter().find(|word| file.entries.iter().all(|entry| entry.key != **word))
        {
            return Err(Failure::usage(
                format!("--reinstate: the file has no entry `{word}`"),
                "give the NAME of [tenants.NAME]",
            ));
        }
        let (steps, deletions, arrivals, grants) = Default::default();
        let mut planner = Planner { admin, file, survey, labels, options, steps, deletions, arrivals, grants };
        let matched = planner.match_entries()?;
        let taken: HashSet<_> = matched.iter().flatten().map(|entity| &entity.key_uuid).collect();
        let others = Vec::from_iter(survey.entities.iter().filter(|entity| !taken.contains(&entity.key_uuid)));
        for (entry, entity) in file.entries.iter().zip(matched) {
            match entity {
                Some(entity) => planner.update(entry, entity).await?,
                None => planner.create(entry, &others).await?,
            }
        }
        others.into_iter().for_each(|entity| planner.prune(entity));
        planner.steps.append(&mut planner.deletions);
        Ok(Self { steps: planner.steps, arrivals: planner.arrivals, grants: planner.grants })
    }

    pub(super) fn changes(&self) -> usize {
        self.steps.iter().map(|step| step.changes.len()).sum()
    }

    pub(super) fn has(&self, action: Action) -> bool {
        self.steps.iter().any(|step| step.action == action)
    }

    pub(super) fn print(&self, out: &mut Output) -> io::Result<()> {
        if out.json {
            out.json(self)?;
        } else {
            for step in &self.steps {
                out.line(&format!("{:7} {}", step.action.name(), step.subject))?;
                step.details.iter().try_for_each(|detail| out.line(&format!("          {detail}")))?;
            }
        }
        out.flush()
    }
}

struct Planner<'a> {
    admin: &'a Admin,
    file: &'a File,
    survey: &'a Survey,
    labels: &'a Labels,
    options: Options<'a>,
    steps: Vec<Step>,
    /// These follow all other steps, so that a run that breaks off has destroyed nothing.
    deletions: Vec<Step>,
    arrivals: Vec<SetLabel>,
    grants: Vec<SetLabel>,
}

impl<'a> Planner<'a> {
    /// The tenant of each entry: the one with its label, or else the one with its UUID.
    fn match_entries(&self) -> Result<Vec<Option<&'a Entity>>, Failure> {
        let (file, entities) = (self.file, &self.survey.entities);
        let by_key: HashMap<_, _> = entities.iter().filter_map(|it| Some((file.key_of(it)?, it))).collect();
        let by_uuid: HashMap<_, _> = entities.iter().map(|entity| (&entity.key_uuid, entity)).collect();
        let (mut matched, mut lines) = (Vec::new(), HashMap::new());
        for entry in &file.entries {
            let entity = by_key.get(&*entry.key).or_else(|| by_uuid.get(entry.uuid.as_ref()?)).copied();
            if let Some(Entity { key_uuid, .. }) = entity {
                if entry.uuid.as_ref().is_some_and(|uuid| uuid != key_uuid) {
                    let cause = format!("the label `{}` belongs to the tenant {key_uuid}", file.label(entry));
                    return Err(file.error(entry.line, cause, "correct the `uuid`, or give the entry another label"));
                }
                if let Some(line) = lines.insert(key_uuid, entry.line) {
                    let cause = format!("the entry at line {line} is for the same tenant, {key_uuid}");
                    return Err(file.error(entry.line, cause, "remove one of them, and apply the other first"));
                }
            }
            matched.push(entity);
        }
        Ok(matched)
    }

    async fn create(&mut self, entry: &Entry, others: &[&Entity]) -> Result<(), Failure> {
        let (label, defaults) = (self.file.label(entry), &self.labels.default_limits);
        if self.labels.departed.contains(&label) {
            self.skip(&entry.key, Some(entry.line), MOVED);
            return Ok(());
        }
        self.check_new(entry, others)?;
        let (wanted, plain) = (entry.settings.completed(defaults, defaults), Settings::new(&entry.key, defaults));
        let mut details = settings::lines(plain.fields(), wanted.fields());
        let secret = self.secret(entry, None, &mut details)?;
        let mut key = DeclareKey::default();
        (key.label, key.limits) = (label, wanted.patch_for(&plain));
        (key.key_name, key.expires_at, key.rights) = (wanted.name, wanted.expires_at, wanted.rights);
        self.push(Action::Create, &entry.key, Some(entry.line), details, vec![Change::Create(key, secret)]);
        self.aliases(entry, "", &[]).await
    }

    /// Refuses to create a tenant if the entry may mean one that exists.
    fn check_new(&self, entry: &Entry, others: &[&Entity]) -> Result<(), Failure> {
        if let Some(uuid) = &entry.uuid {
            let hint = "is this the right cluster? To create a new tenant, remove the `uuid`";
            return Err(self.file.error(entry.line, format!("no tenant has the UUID {uuid}"), hint));
        }
        let name = &entry.settings.name;
        let describe = |it: &&Entity| {
            it.label.as_ref().map_or_else(|| it.key_uuid.clone(), |label| format!("{} ({label})", it.key_uuid))
        };
        let namesakes = Vec::from_iter(others.iter().filter(|it| it.key_name == *name).map(describe).take(8));
        if namesakes.is_empty() {
            return Ok(());
        }
        let cause = format!("the name `{name}` would be ambiguous: it is in use by {}", namesakes.join(", "));
        Err(self.file.error(entry.line, cause, "adopt that tenant with uuid = \"…\", or give the entry another `name`"))
    }

    async fn update(&mut self, entry: &Entry, entity: &Entity) -> Result<(), Failure> {
        if let Some(why) = absence(entity) {
            self.skip(&entry.key, Some(entry.line), why);
            return Ok(());
        }
        let (id, label, rights) = (&entity.key_uuid, self.file.label(entry), &self.survey.rights[&entity.key_uuid]);
        let present = Settings::of(entity, &rights.rights);
        let wanted = entry
            .settings
            .completed(&self.labels.default_limits, &entity.usage.max_limits)
            .with_auto_quotas_of(&present);
        let (grant, in_file) = (access::grant(&wanted), wanted.fields());
        let is_reinstated = self.options.reinstated.contains(&entry.key);
        let wanted = if is_reinstated { wanted } else { access::restrained(&wanted, &present, rights.grant.as_ref()) };
        let kept = differences(in_file, wanted.fields())
            .map(|(name, kept, asked)| format!("{name} = {kept} stays (the file has {asked})"));
        let mut kept = Vec::from_iter(kept);
        let (mut details, mut changes) = (changed(present.fields(), wanted.fields()), Vec::new());
        if entity.suspension.is_some() && wanted.expires_at != present.expires_at {
            details.push("this ends its suspension".to_owned());
        }
        let former = entity.label.as_ref().or(entity.carried_label.as_ref());
        let action = match former {
            Some(former) if *former == label => Action::Change,
            Some(_) if self.file.key_of(entity).is_none() && entity.label.is_some() => Action::Take,
            _ => Action::Adopt,
        };
        if let Some(former) = former.filter(|_| action != Action::Change) {
            details.insert(0, format!("its label was {former}"));
        }
        let mut set = SetLabel::default();
        (set.key_uuid, set.label, set.key_name) = (id.clone(), label, wanted.name.clone());
        if rights.grant.as_ref() != Some(&grant) {
            let mut noted = set.clone();
            noted.grant = Some(grant);
            self.grants.push(noted);
        }
        if action != Action::Change || wanted.name != present.name {
            changes.push(Change::Label(set.clone()));
        } else if entity.carried_label.is_some() {
            self.arrivals.push(set.clone());
        }
        // The secret comes before all that may widen its access.
        if let Some(secret) = self.new_secret(entry, None, id).await? {
            details.push(
                "its secret is new: the present one ends now, with the aliases that the tenant has made".to_owned(),
            );
            changes.push(Change::Secret(set, secret));
        }
        changes
            .extend((wanted.limits != present.limits).then(|| Change::Limits(id.clone(), wanted.patch_for(&present))));
        changes.extend((wanted.rights != present.rights).then(|| Change::Rights(id.clone(), wanted.rights)));
        changes
            .extend((wanted.expires_at != present.expires_at).then(|| Change::Expiry(id.clone(), wanted.expires_at)));
        if !changes.is_empty() {
            self.push(action, &entry.key, Some(entry.line), details, changes);
        }
        if !kept.is_empty() {
            kept.push(format!("that may have been set by hand; --reinstate {} undoes it", entry.key));
            self.push(Action::Skip, &entry.key, Some(entry.line), kept, Vec::new());
        }
        self.aliases(entry, id, &rights.aliases).await
    }

    /// Plans for a tenant that has no entry.
    fn prune(&mut self, entity: &Entity) {
        let Some(key) = self.file.key_of(entity) else { return };
        if entity.move_state.is_some() {
            return self.skip(key, None, absence(entity).unwrap_or(MOVING));
        }
        let (Some(label), None) = (entity.label.clone(), &entity.carried_label) else {
            return self.skip(key, None, ARRIVED);
        };
        let [disk, memory] = [entity.usage.usage.bytes_on_disk, entity.usage.usage.bytes_in_memory].map(size::round);
        let id = entity.key_uuid.clone();
        let details = vec![format!("{id}, with {disk} in the Value Store and {memory} in the Cache")];
        self.deletions.push(self.deletion(key, details, Change::Delete { id, label }));
    }

    fn deletion(&self, subject: &str, details: Vec<String>, change: Change) -> Step {
        let (action, details, changes) = if self.options.prunes {
            (Action::Delete, details, vec![change])
        } else {
            (Action::Skip, vec!["it is no longer in the file; --prune deletes it".to_owned()], Vec::new())
        };
        Step { action, subject: subject.to_owned(), details, line: None, changes }
    }

    fn source(&self, entry: &Entry, alias: Option<&Alias>) -> Secret {
        let hash = alias.map_or(&entry.hash, |alias| &alias.hash).as_ref();
        Secret::choose(hash, self.options.secrets, &self.file.label(entry), alias.map(|alias| &*alias.name))
    }

    /// Chooses the secret of a new tenant or alias, and says so in `details`.
    fn secret(&self, entry: &Entry, alias: Option<&Alias>, details: &mut Vec<String>) -> Result<Secret, Failure> {
        let secret = self.source(entry, alias);
        details.push(match &secret {
            Secret::Hash(_) => return Ok(secret),
            Secret::File(path) if secret.known_hash()?.is_some() => {
                format!("its secret is the one in {}", path.display())
            }
            Secret::File(path) => format!("its secret goes to {}", path.display()),
            Secret::Missing if self.options.is_dry => "it needs --secrets DIR, or a secret_sha256".to_owned(),
            Secret::Missing => {
                let hint = "pass --secrets DIR, or give the entry the secret_sha256 of `insic keys secret`";
                let line = alias.map_or(entry.line, |alias| alias.line);
                return Err(self.file.error(line, "the new entry needs a secret", hint));
            }
        });
        Ok(secret)
    }

    fn skip(&mut self, subject: &str, line: Option<usize>, why: &str) {
        self.push(Action::Skip, subject, line, vec![why.to_owned()], Vec::new());
    }

    fn push(&mut self, action: Action, subject: &str, line: Option<usize>, details: Vec<String>, changes: Vec<Change>) {
        self.steps.push(Step { action, subject: subject.to_owned(), details, line, changes });
    }
}

const MOVED: &str = "it has moved to another cluster";
const ARRIVED: &str = "it has moved here, and the file lacks it; add its entry, or use `insic keys delete`";
const MOVING: &str = "it is being moved; apply the file again after `insic keys move`";

/// Why the cluster cannot change a tenant.
fn absence(entity: &Entity) -> Option<&'static str> {
    match entity.move_state? {
        MoveState::Leaving => None,
        MoveState::Moved => Some(MOVED),
        _ => Some(MOVING),
    }
}

fn changed(old: Fields, new: Fields) -> Vec<String> {
    differences(old, new).map(|(name, new, old)| format!("{name} = {new} (was {old})")).collect()
}

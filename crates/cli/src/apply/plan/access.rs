//! Keeps a file from giving back what an admin has taken by hand, and finds the secrets that it replaces.

use insidb_client::{
    access::{Grant, Rights},
    limits::Limit,
};
use text::rfc3339;

use super::Planner;
use crate::{
    apply::{
        file::{Alias, Entry},
        secrets::Secret,
        settings::{Settings, normal},
        survey::look_up,
    },
    failure::Failure,
};

/// The access that complete settings give.
pub(super) fn grant(settings: &Settings) -> Grant {
    let mut grant = Grant::default();
    (grant.expires_at, grant.rights) = (settings.expires_at.clone(), settings.rights.clone());
    grant.scripts = settings.limits.scripts != Some(false);
    grant
}

/// The settings that a tenant gets from its entry. A field that is as it was at the `last` run, or may be, gives no more access than
/// the tenant has.
pub(super) fn restrained(entry: &Settings, present: &Settings, last: Option<&Grant>) -> Settings {
    let (mut wanted, now) = (entry.clone(), grant(entry));
    let end = |at: &Option<String>| at.as_deref().and_then(rfc3339::parse).unwrap_or(u64::MAX);
    if last.is_none_or(|last| last.expires_at == now.expires_at) && end(&present.expires_at) < end(&now.expires_at) {
        wanted.expires_at.clone_from(&present.expires_at);
    }
    if last.is_none_or(|last| normal(last.rights.clone()) == now.rights) {
        wanted.rights = common(&now.rights, &present.rights);
    }
    if last.is_none_or(|last| last.scripts == now.scripts) && !grant(present).scripts {
        wanted.limits.set(Limit::Scripts, present.limits.get(Limit::Scripts));
    }
    wanted
}

/// The rights that both allow. No API key can have none, so those are the `present` ones if the two share nothing.
fn common(wanted: &Rights, present: &Rights) -> Rights {
    let [one, other] = [wanted, present].map(|it| state::rights::Rights::new(it.read.clone(), it.write.clone()));
    match one.within(&other) {
        _ if other.covers(&one) => wanted.clone(),
        state::rights::Rights::Prefixes { read, write } if !one.covers(&other) && !read.is_empty() => {
            let read = read.into_iter().filter(|it| !write.contains(it)).fold(Rights::default(), Rights::read);
            normal(write.into_iter().fold(read, Rights::write))
        }
        _ => present.clone(),
    }
}

impl Planner<'_> {
    /// The secret of an entry whose tenant or alias exists, unless that tenant has or has had it.
    pub(super) async fn new_secret(
        &self,
        entry: &Entry,
        alias: Option<&Alias>,
        id: &str,
    ) -> Result<Option<Secret>, Failure> {
        let secret = self.source(entry, alias);
        let Some(hash) = secret.lasting_hash()? else { return Ok(None) };
        let Some(found) = look_up(self.admin, hash).await? else { return Ok(None) };
        if let Some(other) = found.key_uuid.filter(|holder| holder != id) {
            let cause = format!("the entry's secret is or was that of another tenant, {other}; nothing was changed");
            let line = alias.map_or(entry.line, |alias| alias.line);
            return Err(self.file.error(line, cause, "give the entry a secret of its own, from `insic keys secret`"));
        }
        Ok((!found.is_secret_used).then_some(secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_rights_allow_nothing_that_either_forbids() {
        let (none, jobs) = (Rights::default, Rights::default().write("jobs/"));
        assert_eq!(common(&Rights::all(), &Rights::read_only()), Rights::read_only());
        assert_eq!(common(&jobs, &Rights::all()), jobs);
        assert_eq!(common(&jobs, &Rights::read_only()), none().read("jobs/"));
        assert_eq!(common(&jobs, &none().write("jobs/a").write("b")), none().write("jobs/a"));
        assert_eq!(common(&jobs, &none().read("b")), none().read("b"));
    }
}

//! Checks a whole plan before its first step: the files of its secrets, and all that the cluster would refuse.

use std::collections::HashMap;

use insidb_client::{Admin, labels::Precheck};
use state::feature::Feature;

use super::{
    file::File,
    plan::{Change, Plan, Step},
    secrets::Secret,
    survey::look_up,
};
use crate::failure::Failure;

const HINT: &str = "nothing was changed. Remove the cause, and run the command again";
const KEEP_SECRET: &str = "nothing was changed. To rename a tenant's entry, give it its `uuid`. To rename an alias, \
    take its old name out of the file";

pub(super) async fn run(admin: &Admin, file: &File, plan: &Plan) -> Result<(), Failure> {
    let mut checker = Checker { admin, subjects: HashMap::new(), label: None };
    for step in &plan.steps {
        for change in &step.changes {
            if let Err(failure) = checker.check(step, change).await {
                return Err(step.failure(
                    file,
                    &failure,
                    if has_used_secret(admin, change).await { KEEP_SECRET } else { HINT },
                ));
            }
        }
    }
    Ok(())
}

async fn has_used_secret(admin: &Admin, change: &Change) -> bool {
    let (Change::Create(_, secret) | Change::CreateAlias(_, secret)) = change else { return false };
    let Ok(Some(hash)) = secret.known_hash() else { return false };
    matches!(look_up(admin, hash).await, Ok(Some(found)) if found.is_secret_used)
}

struct Checker<'a> {
    admin: &'a Admin,
    /// The step that takes each hash.
    subjects: HashMap<String, &'a str>,
    /// The label of the last new tenant. The steps of its aliases follow its own.
    label: Option<String>,
}

impl<'a> Checker<'a> {
    async fn check(&mut self, step: &'a Step, change: &Change) -> Result<(), Failure> {
        let mut request = Precheck::default();
        match change {
            Change::Create(key, secret) => {
                self.label = Some(key.label.clone());
                (request.label, request.limits) = (self.label.clone(), Some(key.limits));
                self.check_new(step, request, secret).await?;
            }
            Change::CreateAlias(alias, secret) => {
                request.key_uuid = Some(alias.key_uuid.clone()).filter(|id| !id.is_empty());
                request.label = self.label.clone().filter(|_| request.key_uuid.is_none());
                request.alias_name = Some(alias.name.clone());
                self.check_new(step, request, secret).await?;
            }
            Change::Limits(id, limits) => {
                (request.key_uuid, request.limits) = (Some(id.clone()), Some(*limits));
                self.admin.precheck(&request).await?;
            }
            Change::Secret(_, secret) | Change::AliasSecret(_, secret) => {
                self.admin.require_level(Feature::Credentials.level()).await?;
                self.check_new(step, request, secret).await?;
            }
            // Reading the file and planning have checked these.
            Change::Label(_)
            | Change::Rights(..)
            | Change::Expiry(..)
            | Change::Alias(_)
            | Change::DeleteAlias(_)
            | Change::Delete { .. } => {}
        }
        Ok(())
    }

    async fn check_new(&mut self, step: &'a Step, mut request: Precheck, secret: &Secret) -> Result<(), Failure> {
        secret.check_writable()?;
        request.secret_sha256 = secret.known_hash()?;
        if let Some(other) = request.secret_sha256.clone().and_then(|hash| self.subjects.insert(hash, &step.subject)) {
            return Err(secret.explain(Failure::usage(format!("`{other}` has the same secret"), "")));
        }
        self.admin.precheck(&request).await.map_err(|error| secret.explain(error.into()))?;
        Ok(())
    }
}

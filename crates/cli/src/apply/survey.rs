//! Reads a cluster's tenants.

use std::collections::HashMap;

use insidb_client::{
    Admin, ApiKey, Code, Error,
    access::KeyRights,
    account::Entity,
    labels::{Precheck, Prechecked},
};

use crate::failure::Failure;

pub(super) struct Survey {
    pub(super) entities: Vec<Entity>,
    /// The rights and aliases of the tenants that were asked for, by UUID.
    pub(super) rights: HashMap<String, KeyRights>,
}

impl Survey {
    pub(super) async fn take(admin: &Admin, is_wanted: impl Fn(&Entity) -> bool) -> Result<Self, Failure> {
        Self::of(all(admin).await?, admin, is_wanted).await
    }

    /// Adds the rights, and drops the tenants that were deleted meanwhile.
    pub(super) async fn of(
        listed: Vec<Entity>,
        admin: &Admin,
        is_wanted: impl Fn(&Entity) -> bool,
    ) -> Result<Self, Failure> {
        let mut survey = Self { entities: Vec::new(), rights: HashMap::new() };
        for entity in listed {
            if is_wanted(&entity) {
                let id = entity.key_uuid.clone();
                let Some(rights) = super::unless_gone(admin.rights(ApiKey::Uuid(id.clone())).await)? else { continue };
                survey.rights.insert(id, rights);
            }
            survey.entities.push(entity);
        }
        Ok(survey)
    }
}

/// Finds out whether the secret with this hash is used. `None` if the hash is invalid.
pub(super) async fn look_up(admin: &Admin, hash: String) -> Result<Option<Prechecked>, Error> {
    let mut request = Precheck::default();
    request.secret_sha256 = Some(hash);
    match admin.precheck(&request).await {
        // The check of the plan reports an invalid hash, with its line.
        Err(error) if error.code() == Some(Code::InvalidParameter) => Ok(None),
        answer => answer.map(Some),
    }
}

/// All API keys.
pub(crate) async fn all(admin: &Admin) -> Result<Vec<Entity>, Failure> {
    const PAGE: u64 = 1000;
    let mut entities = Vec::new();
    loop {
        let page = admin.entities(entities.len() as u64, Some(PAGE)).await?;
        let is_last = (page.len() as u64) < PAGE;
        entities.extend(page);
        if is_last {
            return Ok(entities);
        }
    }
}

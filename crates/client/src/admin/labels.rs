//! Tenants with labels, as `insic apply` keeps them. The declarations may be repeated, so they are retried like reads.

use api::labels::{DeclareAlias, DeclareKey, Declared, Labels, Precheck, Prechecked, SetLabel, WhichAlias};
use api::path;

use super::{Admin, call, get};
use crate::call::Effect;
use crate::error::Error;

impl Admin {
    /// Returns the limits of a new API key, and the labels of the tenants that have moved away.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn labels(&self) -> Result<Labels, Error> {
        self.client.read_json(&get(path::ADMIN_LABELS)).await
    }

    /// Checks a declaration or a change of limits, and changes nothing.
    ///
    /// # Errors
    /// Those of the step itself; see [`Error`].
    pub async fn precheck(&self, step: &Precheck) -> Result<Prechecked, Error> {
        self.client.read_json(&call(Effect::Read, path::ADMIN_PRECHECK).json(step)).await
    }

    /// Creates an API key with all its settings, unless one has its label.
    ///
    /// # Errors
    /// `invalid_parameter` for a hash that was used before, status 409 if the label's tenant has moved away; see [`Error`].
    pub async fn declare_key(&self, key: &DeclareKey) -> Result<Declared, Error> {
        self.client.read_json(&call(Effect::Read, path::ADMIN_DECLARE).json(key)).await
    }

    /// Gives an API key a label and a name.
    ///
    /// # Errors
    /// `api_key_not_found`, `invalid_parameter` if another API key has the label; see [`Error`].
    pub async fn set_label(&self, label: &SetLabel) -> Result<(), Error> {
        self.client.send(&call(Effect::Read, path::ADMIN_LABEL).json(label)).await.map(drop)
    }

    /// Creates a named alias of any API key, or changes the rights of the alias that has the name.
    ///
    /// # Errors
    /// `api_key_not_found`, `too_many_aliases`, `invalid_parameter` for a hash that was used before; see [`Error`].
    pub async fn declare_alias(&self, alias: &DeclareAlias) -> Result<Declared, Error> {
        self.client.read_json(&call(Effect::Read, path::ADMIN_ALIAS_DECLARE).json(alias)).await
    }

    /// Deletes an alias of any API key, by its public id or its secret.
    ///
    /// # Errors
    /// `api_key_not_found`; see [`Error`].
    pub async fn delete_alias(&self, alias: impl Into<String>) -> Result<(), Error> {
        let mut which = WhichAlias::default();
        which.alias = alias.into();
        self.client.send(&call(Effect::Write, path::ADMIN_ALIAS_DELETE).json(&which)).await.map(drop)
    }
}

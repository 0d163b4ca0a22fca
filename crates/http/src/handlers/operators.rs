//! Operators' keys: each has a name, a role, and perhaps an expiry.

use api::access::{self, CreateOperator, CreatedOperator, Operators, WhichOperator};
use axum::{body::Body, response::Response};
use state::{
    api_keys::{Operator, Role},
    command::Admin,
};

use super::secrets::{API_KEY_PREFIX, Issued, issue};
use crate::{KnownCall, error::Error, response::json::json, timestamp};

/// The most bytes of an operator's name.
const NAME_BYTES_MAX: usize = 64;

/// `POST /admin/operators/create`.
pub(crate) async fn create(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let body: CreateOperator = call.call.json().await?;
    check_name(&body.name)?;
    let role = if body.role == access::Role::Admin { Role::Admin } else { Role::Observer };
    let env = &*call.call.app.service.env;
    let expires_at_unix_ms = body.expires_at.as_deref().map(timestamp::parse).transpose()?;
    if expires_at_unix_ms.is_some_and(|at_unix_ms| at_unix_ms <= env.unix_ms()) {
        return Err(Error::invalid("Field `expires_at` is in the past"));
    }
    let operator = |new: &Issued| Operator { id: new.id, name: body.name.clone(), role, expires_at_unix_ms };
    let issued = issue(&mut call, &body, |new| Admin::CreateOperator(new.hash, operator(new))).await?;
    Ok(issued.respond(&CreatedOperator::new(describe(operator(&issued)), issued.secret.clone())))
}

/// `POST /admin/operators/delete`.
pub(crate) async fn delete(mut call: KnownCall<'_>) -> Result<Response, Error> {
    let WhichOperator { name, .. } = call.call.json().await?;
    check_name(&name)?;
    call.administer(Admin::DeleteOperator(name)).await?;
    Ok(Response::new(Body::empty()))
}

/// `GET /admin/operators/list`.
pub(crate) async fn list(call: KnownCall<'_>) -> Result<Response, Error> {
    let state = call.call.app.service.values().read(call.call.deadline()).await.map_err(service::Error::from)?;
    Ok(json(&Operators::new(state.operators()?.into_iter().map(describe).collect())))
}

/// Checks the name of an operator or an alias. Names appear in the audit log, so a name must not be `root`, or a secret
/// that was pasted by mistake.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    if name == "root" || name.starts_with(API_KEY_PREFIX) {
        return Err(Error::invalid("Field `name` must not be `root` or an API key"));
    }
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.trim() != name || name.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "Field `name` must have 1 to {NAME_BYTES_MAX} bytes, without control characters or blanks around it"
        )));
    }
    Ok(())
}

fn describe(operator: Operator) -> access::Operator {
    let role = match operator.role {
        Role::Observer => access::Role::Observer,
        Role::Admin => access::Role::Admin,
    };
    access::Operator::new(
        operator.name,
        operator.id.to_string(),
        role,
        operator.expires_at_unix_ms.map(timestamp::format),
    )
}

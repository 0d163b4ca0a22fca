//! The summary, the body and the responses of each operation.

use api::{access, account, header, many, moves, operating, redis, request, response, stats, watch, write};
use schemars::JsonSchema;
use serde_json::{Value, json};

use super::{Schemas, parameters::header_references};
use crate::{
    handlers::kv::KeyOrKeys,
    routes::{CommandsForm, IterateForm, Operation},
};

const READ_HEADERS: [&str; 6] =
    [header::REVISION, header::LEFT_OUT, header::TTL_MS, header::STALENESS_MS, header::CACHE_GENERATION, "etag"];
const WRITE_HEADERS: [&str; 3] = [header::REVISION, header::IDEMPOTENT_REPLAYED, header::CACHE_GENERATION];

/// The parts of an operation's description that the routing table does not have.
pub(super) struct Described<'a> {
    pub(super) summary: &'static str,
    pub(super) body: Option<Value>,
    pub(super) responses: Vec<(u16, Value)>,
    /// The statuses of errors that not every route has.
    pub(super) errors: Vec<u16>,
    headers: &'static [&'static str],
    schemas: &'a mut Schemas,
}

impl Described<'_> {
    fn with_summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    fn takes<T: JsonSchema>(self) -> Self {
        self.json_body::<T>(true)
    }

    fn may_take<T: JsonSchema>(self) -> Self {
        self.json_body::<T>(false)
    }

    fn json_body<T: JsonSchema>(self, is_required: bool) -> Self {
        let content = json!({"application/json": {"schema": self.schemas.request::<T>()}});
        Self { body: Some(json!({"required": is_required, "content": content})), ..self }
    }

    /// Replaces the body's schema by one that `rules.rs` derives from it.
    fn narrowed_to(mut self, name: &str) -> Self {
        let schema = json!({"$ref": format!("#/components/schemas/{name}Request")});
        self.body.as_mut().unwrap()["content"]["application/json"]["schema"] = schema;
        self
    }

    fn takes_bytes(self) -> Self {
        let content = json!({"application/octet-stream": bytes()});
        Self { body: Some(json!({"content": content})), ..self }
    }

    fn gives<T: JsonSchema>(self) -> Self {
        let schema = self.schemas.response::<T>();
        self.gives_media("application/json", json!({"schema": schema}))
    }

    fn gives_either<A: JsonSchema, B: JsonSchema>(self) -> Self {
        let schema = json!({"oneOf": [self.schemas.response::<A>(), self.schemas.response::<B>()]});
        self.gives_media("application/json", json!({"schema": schema}))
    }

    fn gives_media(mut self, media_type: &str, media: Value) -> Self {
        self = self.status(200, "Success");
        self.responses.last_mut().unwrap().1["content"][media_type] = media;
        self
    }

    fn gives_events(self) -> Self {
        let data = self.schemas.response::<watch::Change>();
        self.gives_media("text/event-stream", json!({"x-event-data": data}))
    }

    fn gives_nothing(self) -> Self {
        self.status(200, "Success")
    }

    fn status(mut self, status: u16, description: &str) -> Self {
        self.responses.push((status, json!({"description": description, "headers": header_references(self.headers)})));
        self
    }

    fn fails(mut self, statuses: &[u16]) -> Self {
        self.errors.extend(statuses);
        self
    }

    fn reads(self) -> Self {
        Self { headers: &READ_HEADERS, ..self }
            .status(304, "The key has the revision in `If-None-Match`")
            .fails(&[404, 412])
    }

    fn writes(self) -> Self {
        Self { headers: &WRITE_HEADERS, ..self }.fails(&[307, 409, 412, 422])
    }

    fn lists(self, form: IterateForm) -> Self {
        match form {
            IterateForm::Plain => {
                Self { headers: &[header::LEFT_OUT], ..self }.gives_either::<Vec<String>, many::Page>()
            }
            IterateForm::LegacyArray => self.gives::<Vec<String>>(),
            IterateForm::LegacyData => self.gives::<response::Keys>(),
        }
    }

    /// An operation on one API key, which may not exist.
    fn about<T: JsonSchema>(self) -> Self {
        self.takes::<T>().fails(&[404])
    }

    /// An operation that returns a new secret, and honours `Idempotency-Key`.
    fn issues<T: JsonSchema>(self) -> Self {
        Self { headers: &[header::IDEMPOTENT_REPLAYED], ..self }.gives::<T>().fails(&[422])
    }

    fn changes_cluster(self) -> Self {
        self.gives::<response::Status>().fails(&[409])
    }
}

/// A body of any bytes. Generated clients return a body only if it has a schema.
fn bytes() -> Value {
    json!({"schema": {"type": "string", "format": "binary"}})
}

fn text() -> Value {
    json!({"schema": {"type": "string"}})
}

pub(super) fn describe(operation: Operation, schemas: &mut Schemas) -> Described<'_> {
    use Operation::*;
    let blank = Described { summary: "", body: None, responses: Vec::new(), errors: Vec::new(), headers: &[], schemas };
    let to = |summary| blank.with_summary(summary);
    match operation {
        Get(_) => to("Get a value").reads().gives::<response::Data>(),
        GetByBody(_) => {
            to("Get one or many keys").may_take::<KeyOrKeys>().reads().gives_either::<response::Data, many::Entries>()
        }
        Set(_) => to("Set a value").takes::<write::Set>().writes().gives_nothing(),
        SetIfAbsent(_) => to("Set a value if the key does not exist")
            .takes::<write::Set>()
            .narrowed_to("SetIfAbsent")
            .writes()
            .gives_nothing(),
        CompareAndSwap(_) => to("Compare and swap").takes::<write::CompareAndSwap>().writes().gives_nothing(),
        Delete(_) => to("Delete a key").may_take::<write::Delete>().writes().gives_nothing(),
        Touch(_) => to("Change a key's expiry").takes::<write::Touch>().writes().gives_nothing().fails(&[404]),
        Bump => to("Add to a counter").takes::<write::Bump>().writes().gives::<response::Data>(),
        Batch(_) => {
            to("Apply writes atomically").takes::<write::Batch>().writes().gives::<many::Written>().fails(&[404])
        }
        GetRaw(_) => to("Get a value as bytes").reads().gives_media("application/octet-stream", bytes()),
        PutRaw(_) => to("Set a value from bytes").takes_bytes().writes().status(201, "Created").status(204, "Replaced"),
        DeleteRaw(_) => to("Delete a key").writes().status(204, "Success"),
        Clear(_) => to("Delete the keys with a prefix").takes::<write::Clear>().writes().gives::<many::Cleared>(),
        Watch(_) => to("Stream the changes under a prefix").gives_events(),
        Iterate(_, form) => to("List keys").lists(form),
        IterateByBody(_, form) => {
            let listing = to("List keys, with the parameters in the body").may_take::<many::Iterate>().lists(form);
            if form == IterateForm::Plain { listing } else { listing.narrowed_to("LegacyIterate") }
        }
        Commands(_, CommandsForm::Single) => {
            to("Execute a Redis command").takes::<Vec<redis::Argument>>().gives::<redis::Executed>()
        }
        Commands(_, form) => {
            let is_atomic = form == CommandsForm::Transaction;
            to(if is_atomic { "Execute Redis commands as one transaction" } else { "Execute Redis commands in order" })
                .takes::<Vec<Vec<redis::Argument>>>()
                .gives::<Vec<redis::Executed>>()
        }
        Limits => to("Get the caller's usage and limits").gives::<account::Limits>(),
        Stats => to("Get the caller's statistics").gives::<stats::OwnStats>(),
        Ping => to("Check the connection and the API key").gives::<account::Ping>(),
        AliasCreate => to("Create an alias with all rights").issues::<response::Alias>(),
        AliasGrant => {
            to("Create an alias with some rights").takes::<access::GrantAlias>().issues::<access::GrantedAlias>()
        }
        AliasDelete => to("Delete an alias").about::<request::Alias>().gives::<response::Status>(),
        AliasList => to("List the caller's aliases").gives::<response::Aliases>(),
        Rights => to("Get the caller's rights").gives::<access::KeyRights>(),
        AdminCreate => to("Create an API key").takes::<request::CreateKey>().issues::<response::CreatedKey>(),
        AdminDelete => to("Delete an API key and its data").about::<request::WhichKey>().gives::<response::Deleted>(),
        AdminRotate => to("Give an API key a new secret").about::<access::Rotate>().issues::<access::Rotated>(),
        AdminExpiry => to("Change when an API key expires").about::<access::SetExpiry>().gives_nothing(),
        AdminMove => {
            to("Perform a step of a tenant's move").about::<moves::Move>().gives::<moves::MoveStatus>().fails(&[409])
        }
        AdminRightsSet => to("Change an API key's rights").about::<access::SetRights>().gives_nothing(),
        AdminRightsGet => to("Get an API key's rights").about::<request::WhichKey>().gives::<access::KeyRights>(),
        AdminLimitsSet => to("Change an API key's limits").about::<account::SetLimits>().gives_nothing(),
        AdminLimitsGet => {
            to("Get an API key's usage and limits").about::<request::WhichKey>().gives::<account::Limits>()
        }
        AdminEntity => to("Get an API key").about::<request::WhichKey>().gives::<account::OneEntity>(),
        AdminEntities => to("List the API keys").may_take::<request::Entities>().gives::<account::Entities>(),
        AdminEntityByAlias => to("Get the API key of an alias").about::<request::Alias>().gives::<account::OneEntity>(),
        AdminStats => to("Get the tenants' statistics").gives::<stats::Stats>(),
        AdminOps => to("Get the node's operations per second").gives::<response::Ops>(),
        Backup => to("Stream a backup of the Value Store").gives_media("application/zstd", bytes()),
        Reload => to("Reload the node's settings and certificates").gives::<operating::Reloaded>(),
        OperatorsCreate => {
            to("Create an operator").takes::<access::CreateOperator>().issues::<access::CreatedOperator>()
        }
        OperatorsDelete => to("Delete an operator").about::<access::WhichOperator>().gives_nothing(),
        OperatorsList => to("List the operators").gives::<access::Operators>(),
        ClusterStatus => to("Get the cluster's status").gives::<operating::ClusterStatus>(),
        ClusterAdd => to("Add a node").takes::<request::ClusterAdd>().changes_cluster(),
        ClusterRemove => to("Remove a node").takes::<request::ClusterRemove>().changes_cluster(),
        ClusterTransfer => to("Transfer the leadership").may_take::<request::ClusterTransfer>().changes_cluster(),
        Live => to("Check that the process runs").gives_media("text/plain", text()),
        Ready => to("Check that the node serves").gives_media("text/plain", text()),
        Metrics => to("Get the metrics for Prometheus").gives_media("application/openmetrics-text", text()),
        OpenApi => to("Get this description").gives_media("application/json", json!({})),
        ConsoleFile(_) => unreachable!("the console is not part of the API"),
    }
}

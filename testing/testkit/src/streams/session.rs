//! A Redis client that sends one request at a time, moves from node to node, and classifies each outcome.

use insidb_oracle::jobs::Call;
use serde_json::Value;

use super::{
    Clients, Cluster,
    wire::{Connection, TIMEOUT_MS},
};

/// Parts of the errors after which a command may have been applied.
const UNKNOWN: [&str; 2] = ["ERR outcome unknown", "ERR internal error"];
/// Parts of the errors after which it was not.
const REFUSED: [&str; 3] = ["nothing was done", "ERR rate limit", "EXECABORT"];

/// A client of the first tenant's Value Store.
pub(super) struct Session<'a, C: Cluster> {
    clients: &'a Clients<'a, C>,
    connection: Option<Connection<'a, C>>,
}

impl<'a, C: Cluster> Session<'a, C> {
    pub(super) fn new(clients: &'a Clients<'a, C>) -> Self {
        Self { clients, connection: None }
    }

    /// Sends commands that are separated by semicolons, and parses the last reply. An error that no fault explains goes
    /// to `parse` as a string. A reply that cannot be parsed is a violation.
    pub(super) async fn call<T>(&mut self, request: &str, parse: impl FnOnce(&Value) -> Option<T>) -> Call<T> {
        let clients = self.clients;
        if self.connection.is_none() || clients.between(0, 7) == 0 {
            self.connection = clients.log_in(&clients.tenants[0]).await;
        }
        let Some(mut connection) = self.connection.take() else { return Call::Refused };
        let commands: Vec<_> = request.split(';').map(str::to_owned).collect();
        let (called_ns, mut last) = (clients.cluster.now_ns(), Value::Null);
        connection.until_ns = clients.after(TIMEOUT_MS);
        connection.commands(&commands).await;
        for _ in &commands {
            let Some(reply) = connection.reply().await else { return Call::Unknown };
            last = reply.into_json();
        }
        let says = |part| last.as_str().is_some_and(|text| text.contains(part));
        if UNKNOWN.into_iter().any(says) {
            Call::Unknown
        } else if REFUSED.into_iter().any(says) {
            Call::Refused
        } else if let Some(reply) = parse(&last) {
            self.connection = Some(connection);
            Call::Answered { called_ns, returned_ns: clients.cluster.now_ns(), reply }
        } else {
            clients.violation(format!("{request:.100} was answered {last}"));
            Call::Unknown
        }
    }

    /// Repeats a request until it is answered, or until the time after the last fault is used up.
    pub(super) async fn insist<T: Default>(&mut self, request: &str, parse: impl Fn(&Value) -> Option<T>) -> T {
        while !self.clients.is_late() {
            if let Call::Answered { reply, .. } = self.call(request, &parse).await {
                return reply;
            }
            self.clients.cluster.sleep(100).await;
        }
        self.clients.violation(format!("{request:.100} is not answered after the last fault"));
        T::default()
    }
}

/// Parses each item of an array.
pub(super) fn each<T, All: FromIterator<T>>(array: &Value, parse: impl Fn(&Value) -> Option<T>) -> Option<All> {
    array.as_array()?.iter().map(parse).collect()
}

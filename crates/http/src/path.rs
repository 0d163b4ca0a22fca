//! One path of the routing table, with its routes for all methods.

use axum::http::Method;
use service::Class;

use crate::routes::{Listener, Operation, Permission, Route};

/// All rows of one path on one listener.
#[derive(Debug, Default)]
pub(crate) struct Path {
    rows: Vec<Route>,
}

impl Path {
    /// Adds a row of this path.
    pub(crate) fn add(&mut self, row: Route) {
        self.rows.push(row);
    }

    /// The class under which the path is rate-limited and counted.
    pub(crate) fn class(&self) -> Class {
        self.rows[0].class
    }

    /// Whether the path is a health check or `/metrics`, which need no API key.
    pub(crate) fn is_probe(&self) -> bool {
        matches!(self.rows[0].operation, Operation::Live | Operation::Ready | Operation::Metrics)
    }

    /// Whether the path takes Redis commands, whose executor takes their tokens and counts them.
    pub(crate) fn takes_commands(&self) -> bool {
        matches!(self.rows[0].operation, Operation::Commands(..))
    }

    /// Whether the path belongs to the private listener, and is not a tenant's route for the console.
    pub(crate) fn is_private(&self) -> bool {
        self.rows[0].listener == Listener::Private && self.rows[0].permission != Permission::Tenant
    }

    /// The path's text.
    pub(crate) fn text(&self) -> &str {
        &self.rows[0].path
    }

    /// The row for the method.
    pub(crate) fn row(&self, method: &Method) -> Option<&Route> {
        self.rows.iter().find(|row| row.serves(method))
    }

    /// The path's methods, as `Allow` lists them.
    pub(crate) fn allow(&self) -> String {
        let mut methods: Vec<&str> = self.rows.iter().map(|row| row.method.as_str()).collect();
        if self.rows.iter().any(Route::has_head) {
            methods.push("HEAD");
        }
        methods.sort_unstable();
        methods.join(", ")
    }
}

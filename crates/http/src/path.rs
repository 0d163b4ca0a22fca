//! One path of the routing table, with its routes for all methods.

use axum::http::Method;
use service::Class;

use crate::{
    declaration::{Permission, Route},
    listener::Listener,
    routes::Row,
};

/// All rows of one path on one listener.
#[derive(Default)]
pub(crate) struct Path {
    rows: Vec<Row>,
}

impl Path {
    /// Adds a row of this path.
    pub(crate) fn add(&mut self, row: Row) {
        self.rows.push(row);
    }

    /// The class under which the path is rate-limited and counted.
    pub(crate) fn class(&self) -> Class {
        self.rows[0].route.class
    }

    /// Whether the path is a health check or `/metrics`, which need no API key.
    pub(crate) fn is_probe(&self) -> bool {
        self.rows[0].route.is_probe
    }

    /// Whether the path takes Redis commands, whose executor takes their tokens and counts them.
    pub(crate) fn takes_commands(&self) -> bool {
        self.rows[0].route.handler.takes_commands()
    }

    /// Whether the path belongs to the private listener, and is not a tenant's route for the console.
    pub(crate) fn is_private(&self) -> bool {
        self.rows[0].listener == Listener::Private && self.rows[0].route.permission != Permission::Tenant
    }

    /// The path's text.
    pub(crate) fn text(&self) -> &str {
        &self.rows[0].path
    }

    /// The route for the method.
    pub(crate) fn route(&self, method: &Method) -> Option<&Route> {
        self.rows.iter().find(|row| row.serves(method)).map(|row| &*row.route)
    }

    /// The path's methods, as `Allow` lists them.
    pub(crate) fn allow(&self) -> String {
        let mut methods: Vec<&str> = self.rows.iter().map(|row| row.method.as_str()).collect();
        if self.rows.iter().any(Row::has_head) {
            methods.push("HEAD");
        }
        methods.sort_unstable();
        methods.join(", ")
    }
}

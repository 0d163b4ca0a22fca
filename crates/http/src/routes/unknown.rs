//! The message of a 404 for an unknown path. It names the route that the client probably meant.
//!
//! Every path in a message comes from the routing table. The request's own path is never repeated, since it may contain a
//! stored key.

use std::{collections::BTreeMap, sync::LazyLock};

use api::path::{BASE, CACHE, LIVEZ, READYZ, VS};

use super::{Listener, rows};

const NO_ROUTE: &str = "There is no such route";
/// Only this many characters of a path are compared with the routes. Every route is shorter.
const COMPARED_CHARS_MAX: usize = 96;
/// Paths at which other servers have their health checks.
const HEALTH_PATHS: [&str; 6] = ["/health", "/healthz", "/healthcheck", "/ready", "/live", "/status"];

/// The listeners of every path, without the base path.
static LISTENERS: LazyLock<BTreeMap<String, Vec<Listener>>> = LazyLock::new(|| {
    let mut listeners = BTreeMap::<_, Vec<_>>::new();
    for row in rows() {
        listeners.entry(without_base(&row.path)).or_default().push(row.listener);
    }
    listeners
});

/// Explains why `listener` has no route for `path`, and what to request instead.
pub(crate) fn explain(listener: Listener, path: &str) -> String {
    advice(listener, path).map_or_else(|| NO_ROUTE.to_owned(), |advice| format!("{NO_ROUTE}. {advice}"))
}

fn advice(listener: Listener, path: &str) -> Option<String> {
    let route = without_base(path);
    if route.is_empty() {
        return Some(introduction(listener));
    }
    if route == "/console" && listener == Listener::Public {
        return Some(format!("The console is on {}. `public_console` serves it here too", describe(Listener::Private)));
    }
    if HEALTH_PATHS.contains(&route.as_str()) {
        return Some(format!("The health checks are {LIVEZ} and {READYZ}"));
    }
    if route == "/cache/bump" {
        return Some(format!("Only the Value Store has bump: use POST {BASE}{VS}/bump, or count with {CACHE}/cas"));
    }
    let (advice, served_by) = if let Some((meant, listeners)) = most_similar(&route) {
        let is_same = *meant == route && (path.strip_prefix(BASE) == Some(meant) || meant == api::path::METRICS);
        let advice = (!is_same || listeners.contains(&listener)).then(|| format!("Did you mean {BASE}{meant}?"));
        (advice, if listeners.contains(&listener) { listener } else { listeners[0] })
    } else if let Some(store) = [VS, CACHE].into_iter().find(|store| route.starts_with(&format!("{store}/"))) {
        let advice = format!(
            "The key is not part of the path. Use GET or DELETE {BASE}{store}?key=KEY, or POST {BASE}{store} with the \
             body {{\"key\":\"KEY\",\"value\":\"VALUE\"}}."
        );
        (Some(advice), Listener::Public)
    } else {
        let advice = (!path.starts_with(BASE)).then(|| format!("Routes begin with {BASE}."));
        (advice, if route.starts_with("/admin") { Listener::Private } else { listener })
    };
    let other_port = (served_by != listener).then(|| format!("Send this request to {}.", describe(served_by)));
    advice.into_iter().chain(other_port).reduce(|advice, other_port| format!("{advice} {other_port}"))
}

/// The answer at `/`, where people look with a browser.
fn introduction(listener: Listener) -> String {
    match listener {
        Listener::Public => format!(
            "This is the public port of InsiDB, and its console is at /console on the private port. Try GET {BASE}/ping \
             with the header Authorization: Bearer <API key>"
        ),
        Listener::Private => format!(
            "This is the private port of InsiDB, which serves /console, {READYZ}, /metrics and the routes under {BASE}/admin. \
             For data, use {}",
            describe(Listener::Public)
        ),
    }
}

/// Names the setting and not its value, since the client has not authenticated.
fn describe(listener: Listener) -> &'static str {
    match listener {
        Listener::Public => "the public port (`public_address`, 8080 by default)",
        Listener::Private => "the private port (`private_address`, 8081 by default)",
    }
}

/// The path in lower case, without empty segments, and without any variant of the base path, such as `/api/v2`.
fn without_base(path: &str) -> String {
    let path: String = path.chars().take(COMPARED_CHARS_MAX).map(|letter| letter.to_ascii_lowercase()).collect();
    let is_of_base = |segment: &&str| matches!(segment.as_bytes(), b"db" | b"api" | [b'v', b'0'..=b'9']);
    let segments = path.split('/').filter(|segment| !segment.is_empty()).skip_while(is_of_base);
    segments.flat_map(|segment| ["/", segment]).collect()
}

/// The route that differs from `route` by at most one typing error.
fn most_similar(route: &str) -> Option<(&'static String, &'static Vec<Listener>)> {
    // Short names are too similar to other words: `/vs/set` does not mean `/vs/get`, nor `/vs/cat` `/vs/cas`.
    let is_typo = |known: &str| known.len() > "/vs/get".len() && strsim::osa_distance(known, route) == 1;
    LISTENERS.get_key_value(route).or_else(|| LISTENERS.iter().find(|(known, _)| is_typo(known)))
}

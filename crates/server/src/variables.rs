//! Finds the environment variables that a node would ignore.
//!
//! The prefix `INSIDB_` is shared with `insic`, with the links of Kubernetes and Docker, and with the operator's own scripts. So an
//! unknown variable stops the start if it [`resembles`] one of the node's, and otherwise gets a warning.

use strsim::osa_distance;

use crate::{
    config::{Config, ConfigError, ENVIRONMENT_PREFIX, Environment, RETIRED},
    password::{self, history},
    secret,
};

/// The node's variables that are no settings.
const OWN: [&str; 6] = [
    password::VARIABLE,
    password::FILE_VARIABLE,
    password::CACHE_VARIABLE,
    password::CLUSTER_VARIABLE,
    history::VARIABLE,
    secret::VARIABLE,
];
const OF_INSIC: [&str; 4] = ["URL", "ADMIN_URL", "API_KEY", "CONFIG"];
/// The words of other programs, and the node's variable for each.
const SYNONYMS: [(&str, &str); 7] = [
    ("PASS", "PASSWORD"),
    ("PWD", "PASSWORD"),
    ("REQUIREPASS", "PASSWORD"),
    ("ALLOWED_IPS", "PERMITTED_IPS"),
    ("DATA_DIRECTORY", "DATA_DIR"),
    ("TLS_CERT", "PUBLIC_TLS_CERTIFICATE"),
    ("TLS_CERTIFICATE", "PUBLIC_TLS_CERTIFICATE"),
];

/// Refuses a variable that was meant for the node, and would have no effect.
///
/// # Errors
/// The first such variable, with the nearest right one. It never shows a value, which may be a secret.
pub(crate) fn check(config: &Config, environment: &Environment) -> Result<(), ConfigError> {
    let refuse = |variable: &str, message| Err(ConfigError { origin: variable.to_owned(), message });
    if let Some(variable) = unknown(environment).find(|variable| is_misspelled(variable)) {
        return refuse(variable, format!("there is no such variable; the nearest is {}", nearest(variable)));
    }
    if !password::is_given(environment) && config.backup_history.is_none() && history::is_asked_for(environment) {
        let message = format!("it keeps no history without {}; set INSIDB_BACKUP_HISTORY instead", password::VARIABLE);
        return refuse(history::VARIABLE, message);
    }
    Ok(())
}

/// One sentence for each variable that passes [`check`], and has no effect.
pub(crate) fn warnings(environment: &Environment) -> impl Iterator<Item = String> {
    let of_password = [password::CACHE_VARIABLE, password::CLUSTER_VARIABLE, history::VARIABLE]
        .into_iter()
        .filter(|variable| environment.get(variable).is_some() && !password::is_given(environment))
        .map(|variable| format!("{variable} has no effect without {}", password::VARIABLE));
    let others = unknown(environment)
        .filter(|variable| variable.starts_with(ENVIRONMENT_PREFIX))
        .map(|variable| format!("{variable} is no setting, and has no effect"));
    of_password.chain(others)
}

/// The variables that neither the node nor a known other program reads or sets.
fn unknown(environment: &Environment) -> impl Iterator<Item = &str> {
    let is_known = |variable: &str, value| {
        variable.strip_prefix(ENVIRONMENT_PREFIX).is_some_and(|name| {
            let setting = name.to_lowercase();
            OWN.contains(&variable)
                || Config::NAMES.iter().chain(&RETIRED).any(|known| *known == setting)
                || is_of_others(name, value)
        })
    };
    environment.near_prefix().filter(move |(variable, value)| !is_known(variable, value)).map(|(variable, _)| variable)
}

/// Whether `insic` reads or sets the variable, or Kubernetes or Docker sets it for a service whose name begins with `insidb`.
fn is_of_others(name: &str, value: &str) -> bool {
    let name = format!("_{name}");
    let is_of_port = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
        || (name.ends_with("_PORT") && value.contains("://"));
    let is_of_service = name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT");
    let is_of_link = name.contains("_ENV_") || (name.ends_with("_NAME") && value.starts_with('/'));
    OF_INSIC.contains(&&name[1..]) || name.starts_with("_WATCH_") || is_of_port || is_of_service || is_of_link
}

/// The node's variables, without their prefix.
fn names() -> impl Iterator<Item = String> {
    OWN.into_iter().map(name_of).chain(Config::NAMES.iter().map(|name| name.to_uppercase()))
}

/// The variable after its first word, in upper case and in the node's words.
fn name_of(variable: &str) -> String {
    let name = variable.split_once('_').map_or("", |(_, name)| name).trim_start_matches('_').to_uppercase();
    SYNONYMS.iter().find(|(other, _)| *other == name).map_or(name, |(_, own)| (*own).to_owned())
}

fn is_misspelled(variable: &str) -> bool {
    let (name, has_prefix) = (name_of(variable), variable.starts_with(ENVIRONMENT_PREFIX));
    names().any(|known| name == known || (has_prefix && resembles(&name, &known)))
}

/// Whether a name has a typo, is in the table of a known one, such as `BACKUP_…`, has a word more, or lacks its table.
fn resembles(name: &str, known: &str) -> bool {
    let [table, known_table] = [name, known].map(|it| it.split('_').next().unwrap_or(it));
    osa_distance(name, known) <= 2
        || osa_distance(table, known_table) <= usize::from(known_table.len() > 3)
        || name.contains(known)
        || lacks_table(name, known)
}

fn lacks_table(name: &str, known: &str) -> bool {
    known.split_once('_').is_some_and(|(_, rest)| osa_distance(name, rest) <= usize::from(rest.len() > 5))
}

/// The node's variable that is nearest in its spelling or in its words.
fn nearest(variable: &str) -> String {
    let name = name_of(variable);
    let key = |known: &String| {
        let distance = osa_distance(&name, known);
        let unshared = name.split('_').filter(|word| !known.split('_').any(|it| osa_distance(word, it) <= 1)).count();
        (distance > 2, unshared, distance)
    };
    format!("{ENVIRONMENT_PREFIX}{}", names().min_by_key(key).unwrap_or_default())
}

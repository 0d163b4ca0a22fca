//! The settings that come from environment variables.

use std::ffi::OsString;

use super::ConfigError;

/// The prefix of every setting's environment variable.
pub(crate) const ENVIRONMENT_PREFIX: &str = "INSIDB_";

/// The variable that overrides `log_level`.
const RUST_LOG: &str = "RUST_LOG";

/// The variable in which systemd names its socket for readiness notifications.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// The relevant environment variables, captured at startup.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment(Vec<(String, String)>);

impl Environment {
    /// Captures the process's `INSIDB_…` variables, those with a typo in that prefix, `RUST_LOG` and `NOTIFY_SOCKET`.
    ///
    /// # Errors
    /// When a value is not UTF-8.
    pub(crate) fn of_process() -> Result<Self, ConfigError> {
        Self::new(std::env::vars_os())
    }

    pub(super) fn new(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Self, ConfigError> {
        let named = variables.into_iter().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let own = named.filter(|(name, _)| is_near_prefix(name) || name == RUST_LOG || name == NOTIFY_SOCKET);
        let texts = own.map(|(name, value)| match value.into_string() {
            Ok(value) => Ok((name, value)),
            Err(_) if is_near_prefix(&name) && !name.starts_with(ENVIRONMENT_PREFIX) => Ok((name, String::new())),
            Err(_) => Err(ConfigError { origin: name, message: "its value is not UTF-8 text".to_owned() }),
        });
        texts.collect::<Result<_, _>>().map(Self)
    }

    /// A variable's value.
    pub(crate) fn get(&self, variable: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found == variable).map(|(_, value)| value.as_str())
    }

    /// The service manager's socket.
    pub(crate) fn notify_socket(&self) -> Option<String> {
        self.get(NOTIFY_SOCKET).filter(|socket| !socket.is_empty()).map(str::to_owned)
    }

    /// All variables whose prefix is `INSIDB_` or nearly so, each with its value.
    pub(crate) fn near_prefix(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter(|(variable, _)| is_near_prefix(variable)).map(|(variable, value)| (&**variable, &**value))
    }

    /// All `INSIDB_…` variables, each as its name, the setting that it would set, and its value.
    pub(super) fn settings(&self) -> impl Iterator<Item = (&str, String, &str)> {
        self.0.iter().filter_map(|(variable, value)| {
            let name = variable.strip_prefix(ENVIRONMENT_PREFIX)?.to_lowercase();
            Some((variable.as_str(), name, value.as_str()))
        })
    }

    /// The value of `RUST_LOG`. An empty value counts as unset.
    pub(super) fn log_directives(&self) -> Option<&str> {
        self.get(RUST_LOG).filter(|directives| !directives.trim().is_empty())
    }

    /// The variable that has set this setting.
    pub(crate) fn variable_of(&self, setting: &str) -> Option<&str> {
        if setting == "log_level" && self.log_directives().is_some() {
            return Some(RUST_LOG);
        }
        self.settings().find(|(_, name, _)| name == setting).map(|(variable, ..)| variable)
    }
}

/// Whether the first word is that of [`ENVIRONMENT_PREFIX`], in any case and with at most one typo.
fn is_near_prefix(variable: &str) -> bool {
    let first = variable.split_inclusive('_').next().unwrap_or(variable);
    strsim::osa_distance(&first.to_uppercase(), ENVIRONMENT_PREFIX) <= 1
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn a_value_that_is_no_text_is_named() {
        let latin1 = || OsString::from_vec(b"caf\xe9".to_vec());
        let error = Environment::new([("INSIDB_DATA_DIR".into(), latin1())]).unwrap_err();
        assert_eq!(error.to_string(), "INSIDB_DATA_DIR: its value is not UTF-8 text");
        let others = Environment::new([("PLACE".into(), latin1()), (latin1(), "x".into())]).unwrap();
        assert!(others.0.is_empty());
    }
}

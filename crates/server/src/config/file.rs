//! Reads the TOML file. An error names its line, if one line is at fault.

use std::{
    ops::Range,
    path::{Path, PathBuf},
};

use toml::de::DeTable;

use super::{Config, ConfigError, Raw};

/// The only table in the file. Its keys set the settings that begin with `backup_`. For example, `keep` sets
/// `backup_keep`, and overrides a top-level `backup_keep`.
const BACKUP: &str = "backup";

/// Reads and checks a file.
///
/// # Errors
/// The first error, with its line number.
pub(crate) fn read(path: &Path) -> Result<Config, ConfigError> {
    let origin = path.display().to_string();
    let text =
        text::file::read(path).map_err(|error| ConfigError { origin: origin.clone(), message: error.to_string() })?;
    parse(&text, &origin, &directory(path))
}

/// The directory of a configuration file. Relative paths in the file are resolved from it.
pub(crate) fn directory(file: &Path) -> PathBuf {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned())
}

/// Parses and checks a file's text. `origin` names the file in errors. Relative paths are resolved from `directory`.
///
/// # Errors
/// The first error, with its line number.
pub(crate) fn parse(text: &str, origin: &str, directory: &Path) -> Result<Config, ConfigError> {
    let at = |span: Option<Range<usize>>| match span {
        Some(span) => format!("{origin}:{}", line(text, span.start)),
        None => origin.to_owned(),
    };
    let table = DeTable::parse(text)
        .map_err(|error| ConfigError { origin: at(error.span()), message: error.message().to_owned() })?;
    let mut config = Config::default();
    let backup = table.get_ref().get(BACKUP).and_then(|backup| backup.get_ref().as_table());
    let plain = table.get_ref().iter().filter(|(key, _)| backup.is_none() || key.get_ref() != BACKUP);
    let mut settings: Vec<_> = plain.map(|(key, value)| (key.get_ref().to_string(), key.span(), value)).collect();
    for (key, value) in backup.into_iter().flatten() {
        if Config::NAMES.contains(&key.get_ref().as_ref()) {
            let message = format!("`{key}` stands in the table [{BACKUP}]: move it above that line");
            return Err(ConfigError { origin: at(Some(key.span())), message });
        }
        settings.push((format!("{BACKUP}_{key}"), key.span(), value));
    }
    for (name, span, value) in &settings {
        config.apply(name, &Raw::Toml(value.get_ref(), directory), || at(Some(span.clone())))?;
    }
    config.forget_listed_defaults();
    config.check().map_err(|(name, fault)| {
        let span = settings.iter().rfind(|(found, ..)| found == name).map(|(_, span, _)| span.clone());
        ConfigError { origin: at(span), message: format!("`{name}`: {fault}") }
    })?;
    Ok(config)
}

/// The line number of a byte offset, counted from 1.
fn line(text: &str, position: usize) -> usize {
    text.as_bytes()[..position.min(text.len())].iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, origin: &str) -> Result<Config, ConfigError> {
        super::parse(text, origin, Path::new("/etc/insidb"))
    }

    #[test]
    fn relative_paths_count_from_the_files_directory() {
        let config =
            parse("data_dir = \".\"\npublic_tls_key = \"tls/k.pem\"\npublic_tls_certificate = \"/c.pem\"\n", "f");
        let paths = config.map(|config| (config.data_dir, config.public_tls_key, config.public_tls_certificate));
        let expected = ("/etc/insidb".into(), Some("/etc/insidb/tls/k.pem".into()), Some("/c.pem".into()));
        assert_eq!(paths, Ok(expected));
        // A default path is not relative to the file. It is resolved from the working directory.
        assert_eq!(parse("", "f").map(|config| config.data_dir), Ok("insidb-data".into()));
    }

    #[test]
    fn faults_come_with_their_line() {
        for (text, expected) in [
            (
                "# a comment\nmax_value_sise = 5\n",
                "f:2: there is no setting `max_value_sise`; the nearest is `max_value_size`",
            ),
            ("\n\nscans_max = \"many\"\n", "f:3: `scans_max` must be a whole number, 0 or more"),
            ("scans_max = -1\n", "f:1: `scans_max` must be a whole number, 0 or more"),
            ("scans_max = 0\n", "f:1: `scans_max`: it must be 1 to 256, and is 0"),
            (
                "public_address = \"here\"\n",
                "f:1: `public_address` must be an address with a port, as in \"127.0.0.1:8080\"",
            ),
            (
                "permitted_ips = [\"10.0.0.0/8\", 5]\n",
                "f:1: `permitted_ips` must be a list of networks, as in [\"10.0.0.0/8\"]",
            ),
            ("log_format = \"xml\"\n", "f:1: `log_format` must be \"auto\", \"text\" or \"json\""),
            (
                "public_tls_key = \"k.pem\"\n",
                "f: `public_tls_certificate`: the certificate and its key go together: give both or none",
            ),
            ("max_value_size = 16777217\n", "f:1: `max_value_size`: it must be 1 to 16777216, and is 16777217"),
            ("[table]\nscans_max = 1\n", "f:1: there is no setting `table`; the nearest is `join`"),
        ] {
            let found = parse(text, "f").map(drop).map_err(|error| error.to_string());
            assert_eq!(found, Err(expected.to_owned()), "{text}");
        }
        assert!(parse("a = = 1", "f").is_err_and(|error| error.origin == "f:1"));
        assert!(parse("scans_max = 1\nscans_max = 2\n", "f").is_err_and(|error| error.origin == "f:2"));
    }

    #[test]
    fn whole_numbers_may_be_grouped_and_based() {
        let config = parse("scans_max = 0x10\ncache_bytes_max = 2_000_000\n", "f");
        assert_eq!(config.map(|config| (config.scans_max, config.cache_bytes_max.0)), Ok((16, 2_000_000)));
    }
}

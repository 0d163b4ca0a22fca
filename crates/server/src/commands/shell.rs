//! Command lines and settings to paste, and the link to the console.

use std::io::{self, IsTerminal};

use crate::config::Config;

/// Quotes a path or URL as one word of a POSIX shell, unless it needs no quotes.
pub(crate) fn quoted(word: &str) -> String {
    let plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+@:,".contains(&byte));
    if plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// The line that points `insic` at a node or cluster. It reads the root key from its file, so that the key appears neither
/// on the screen nor in the shell's history.
pub(crate) fn insic_exports(public_urls: &str, private_urls: &str, key_path: &str) -> String {
    let [public, private, key] = [public_urls, private_urls, key_path].map(quoted);
    format!("export INSIDB_URL={public} INSIDB_ADMIN_URL={private} INSIDB_API_KEY=$(cat {key})")
}

/// A paragraph with the settings of a Redis client that uses these Sentinels. Empty without any.
pub(crate) fn sentinel_settings(sentinels: impl IntoIterator<Item = String>, config: &Config) -> String {
    let (sentinels, name) = (Vec::from_iter(sentinels).join(","), &config.sentinel_names[0]);
    let tls = config.public_tls_certificate.as_ref().map_or("none".to_owned(), |file| {
        format!(
            "for the Sentinels and the master. Trust the issuer of {}, which must be valid for these hosts",
            file.display()
        )
    });
    if sentinels.is_empty() {
        return sentinels;
    }
    format!(
        "
Redis clients find the master with these Sentinel settings:

  sentinels     {sentinels}
  service name  {name}
  password      an API key. The Sentinels need none
  TLS           {tls}
"
    )
}

/// The console's URL. On a terminal it has the root key in its fragment, which signs the browser in and is not sent to the
/// server. Other output may end in a log, and does not get the key.
pub(crate) fn console_url(private_url: &str, root_key: &str) -> String {
    if !io::stdout().is_terminal() {
        return format!("{private_url}/console/");
    }
    // Terminals leave a last `=` out of a link.
    format!("{private_url}/console/#key={}", root_key.replace('=', "%3D").replace('+', "%2B"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_quoted_for_the_shell() {
        assert_eq!(quoted("/tmp/a-b/root.key"), "/tmp/a-b/root.key");
        assert_eq!(quoted("/tmp/it's here"), r"'/tmp/it'\''s here'");
    }
}

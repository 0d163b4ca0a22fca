//! Reads a bucket's credentials from an AWS credentials file, or from a file of shell variables.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use object_store::aws::AwsCredential;

/// Reads the file. Errors never quote it, since it holds secrets.
pub(crate) fn read(path: &Path) -> anyhow::Result<AwsCredential> {
    let text = text::file::read(path).map_err(|error| anyhow!("{} {error}", path.display()))?;
    parse(&text).with_context(|| path.display().to_string())
}

fn parse(text: &str) -> anyhow::Result<AwsCredential> {
    let required = |name| value(text, name)?.with_context(|| format!("it has no line `{name} = …`"));
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: value(text, "aws_session_token")?,
    })
}

fn value(text: &str, wanted: &str) -> anyhow::Result<Option<String>> {
    let pairs = text.split(['\r', '\n']).filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    let mut values = pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case(wanted)).map(|(_, value)| value);
    let value = values.next().unwrap_or_default().trim().trim_matches(['"', '\'']);
    ensure!(values.next().is_none(), "it has `{wanted}` twice: keep one profile in it");
    ensure!(value.bytes().all(|byte| byte.is_ascii_graphic()), "`{wanted}` holds blanks, or letters outside ASCII");
    Ok((!value.is_empty()).then(|| value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_and_shell_files_are_read() {
        for text in [
            "[default]\r\naws_access_key_id = id\r\n# aws_access_key_id = old\r\naws_secret_access_key = s/e=\r\n",
            "export AWS_ACCESS_KEY_ID=\"id\"\nAWS_SECRET_ACCESS_KEY='s/e='\nAWS_SESSION_TOKEN=",
        ] {
            let AwsCredential { key_id, secret_key, token } = parse(text).unwrap();
            assert_eq!((&*key_id, &*secret_key, token), ("id", "s/e=", None));
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, expected) in [
            ("id:secret", "no line `aws_access_key_id"),
            ("aws_access_key_id = id\naws_secret_access_key =", "no line `aws_secret_access_key"),
            ("[a]\naws_access_key_id = a\n[b]\naws_access_key_id = b", "twice"),
            ("aws_access_key_id = “id”", "outside ASCII"),
        ] {
            assert!(parse(text).unwrap_err().to_string().contains(expected), "{text}");
        }
    }
}

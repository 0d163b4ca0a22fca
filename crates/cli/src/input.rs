//! Arguments that are `-`, and are read from standard input instead.

use std::io::{self, Read};

use insidb_client::Value;

use crate::failure::Failure;

/// Standard input, which can supply at most one argument.
#[derive(Default)]
pub(crate) struct Stdin {
    is_taken: bool,
}

impl Stdin {
    /// A value. Standard input may give any bytes, and a newline at its end is part of the value.
    pub(crate) fn value(&mut self, argument: String) -> Result<Value, Failure> {
        if argument != "-" {
            return Ok(Value::Text(argument));
        }
        Ok(String::from_utf8(self.read()?).map_or_else(|error| Value::Bytes(error.into_bytes()), Value::Text))
    }

    /// Reads standard input as text in UTF-8 or UTF-16.
    pub(crate) fn text(&mut self) -> Result<String, Failure> {
        text::file::decode(&self.read()?)
            .map_err(|error| Failure::usage(format!("standard input is not text: {error}"), "convert it to UTF-8"))
    }

    /// An API key or alias, as any editor or shell saves it: white space around it is removed.
    pub(crate) fn secret(&mut self, argument: String) -> Result<String, Failure> {
        let text = if argument == "-" { decode(&self.read()?)? } else { argument };
        let secret = text.trim();
        if secret.is_empty() {
            return Err(Failure::usage(
                "an API key, alias or name is empty",
                "check the argument, or what is piped to `-`",
            ));
        }
        Ok(secret.to_owned())
    }

    fn read(&mut self) -> Result<Vec<u8>, Failure> {
        if std::mem::replace(&mut self.is_taken, true) {
            return Err(Failure::usage("two arguments are `-`", "only one argument can come from standard input"));
        }
        let mut bytes = Vec::new();
        io::stdin().lock().read_to_end(&mut bytes).map_err(|error| {
            Failure::usage(format!("cannot read standard input: {error}"), "`-` takes what is piped in")
        })?;
        Ok(bytes)
    }
}

fn decode(bytes: &[u8]) -> Result<String, Failure> {
    text::file::decode(bytes).map_err(|error| {
        Failure::usage(format!("cannot read an API key from standard input: {error}"), "pipe in only the key")
    })
}

//! The cause of a failure, as one line for the log.
//!
//! Each error of the S3 client repeats the text of its source, and a service may answer with a whole page. Cutting the line as
//! a whole would lose its end, which is the cause. So each error of the chain is printed once, and shortened separately.

/// The most characters logged for each error in the chain.
const ERROR_CHARS_MAX: usize = 400;
/// Ends the useful part of an S3 error document. The rest may quote the request, including a session token.
const MESSAGE_END: &str = "</Message>";

pub(crate) fn describe(error: &anyhow::Error) -> String {
    let texts: Vec<String> = error.chain().map(ToString::to_string).collect();
    let sources = texts.iter().skip(1).map(String::as_str).chain([""]);
    let own_texts = texts.iter().zip(sources).map(|(text, source)| shorten(&text.replace(source, "")));
    own_texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": ")
}

fn shorten(text: &str) -> String {
    let text = text.split_inclusive(MESSAGE_END).next().unwrap_or_default().trim_end_matches([' ', ':', '-']);
    match text.char_indices().nth(ERROR_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn the_innermost_cause_survives_long_and_repetitive_wrappers() {
        let cause = "403: <Code>ExpiredToken</Code><Message>Expired.</Message><Token-0>secret</Token-0>";
        let request = format!("PUT {} - {cause}", "é".repeat(1_000));
        let error = anyhow!(cause).context(request.clone()).context(request.clone()).context(format!("S3: {request}"));
        let expected =
            format!("S3: PUT {}…: 403: <Code>ExpiredToken</Code><Message>Expired.</Message>", "é".repeat(396));
        assert_eq!(describe(&error), expected);
    }
}

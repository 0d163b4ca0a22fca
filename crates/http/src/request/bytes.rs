//! Bytes that a request gives either as text in `name`, or in base64 in `name_base64`.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

use crate::error::Error;

/// Accepts base64 with or without padding.
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Decodes whichever form is given.
///
/// # Errors
/// 400 if both are given, or the base64 is invalid.
pub(crate) fn bytes(
    name: &str,
    text: Option<impl Into<Vec<u8>>>,
    base64: Option<impl AsRef<[u8]>>,
) -> Result<Option<Vec<u8>>, Error> {
    match (text, base64) {
        (text, None) => Ok(text.map(Into::into)),
        (None, Some(base64)) => {
            let decoded = BASE64.decode(base64);
            decoded.map(Some).map_err(|_| Error::invalid(format!("Field `{name}_base64` must be base64")))
        }
        (Some(_), Some(_)) => Err(Error::invalid(format!("Give `{name}` or `{name}_base64`, not both"))),
    }
}

//! Option values that can also remove a setting.

use std::str::FromStr;

/// The word that clears a setting. Omitting an option never does.
pub const NONE: &str = "none";

/// The value of an option that also accepts `none`, to clear the setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clearable<T>(pub Option<T>);

impl<T: FromStr> FromStr for Clearable<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_clearable(text, str::parse)
    }
}

pub(super) fn parse_clearable<T, E>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Clearable<T>, E> {
    (text != NONE).then(|| parse(text)).transpose().map(Clearable)
}

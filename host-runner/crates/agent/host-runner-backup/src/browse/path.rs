//! Paths within a guest's volume. They are bytes, and never become a path on the host.

use std::fmt::{self, Write as _};

use super::error::BrowseError;

/// Longer than any name of a supported file system: 255 UTF-16 units take at most 765 bytes.
const NAME_BYTES_MAX: usize = 1024;

/// An absolute path without `.` and `..`. It is displayed in the form that the API uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestPath {
    names: Vec<Vec<u8>>,
}

impl GuestPath {
    /// Parses the API's form, in which `%XX` stands for a byte.
    pub fn parse(text: &str) -> Result<Self, BrowseError> {
        let invalid = |rule| BrowseError::InvalidPath { rule };
        let relative = text.strip_prefix('/').ok_or(invalid("must start with /"))?;
        let mut names = Vec::new();
        for name in relative.split('/').filter(|name| !name.is_empty()) {
            let name = percent_decode(name).ok_or(invalid("must have %25 in place of a percent sign"))?;
            if !is_valid_name(&name) {
                return Err(invalid("must consist of file names other than . and .."));
            }
            names.push(name);
        }
        Ok(Self { names })
    }

    /// Parses a path as a guest writes it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let names = bytes.strip_prefix(b"/")?.split(|byte| *byte == b'/');
        let names = names.filter(|name| !name.is_empty());
        let names = names.map(|name| is_valid_name(name).then(|| name.to_vec()));
        Some(Self {
            names: names.collect::<Option<_>>()?,
        })
    }

    /// Reverses [`from_bytes`](Self::from_bytes).
    pub fn to_bytes(&self) -> Vec<u8> {
        self.below(if self.names.is_empty() { "/" } else { "" })
    }

    pub fn names(&self) -> &[Vec<u8>] {
        &self.names
    }

    /// Returns the folder and the last name, or `None` for the root.
    pub fn split_last(mut self) -> Option<(Self, Vec<u8>)> {
        let name = self.names.pop()?;
        Some((self, name))
    }

    /// Appends some of another path's [`names`](Self::names).
    pub fn join_all(mut self, names: &[Vec<u8>]) -> Self {
        self.names.extend_from_slice(names);
        self
    }

    /// Appends a name for which [`is_valid_name`] holds.
    pub fn join(&self, name: &[u8]) -> Self {
        let mut path = self.clone();
        path.names.push(name.to_owned());
        path
    }

    /// Returns the last name, or `None` for the root.
    pub fn name(&self) -> Option<&[u8]> {
        self.names.last().map(Vec::as_slice)
    }

    /// Returns the path in the appliance, which has mounted the volume at `mount_point`.
    pub fn below(&self, mount_point: &str) -> Vec<u8> {
        let mut bytes = mount_point.as_bytes().to_owned();
        for name in &self.names {
            bytes.push(b'/');
            bytes.extend(name);
        }
        bytes
    }
}

impl fmt::Display for GuestPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escape = |f: &mut fmt::Formatter<'_>, bytes: &[u8]| {
            bytes.iter().try_for_each(|byte| write!(f, "%{byte:02X}"))
        };
        if self.names.is_empty() {
            return f.write_char('/');
        }
        for name in &self.names {
            f.write_char('/')?;
            for chunk in name.utf8_chunks() {
                for character in chunk.valid().chars() {
                    if character == '%' || is_hidden(character) {
                        escape(f, character.encode_utf8(&mut [0; 4]).as_bytes())?;
                    } else {
                        f.write_char(character)?;
                    }
                }
                escape(f, chunk.invalid())?;
            }
        }
        Ok(())
    }
}

/// Returns whether `name` can be the name of a directory entry.
pub fn is_valid_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..")
        && name.len() <= NAME_BYTES_MAX
        && !name.iter().any(|byte| matches!(byte, b'/' | 0))
}

/// Converts untrusted bytes to one line of text, with U+FFFD for what cannot be shown.
pub fn display_text(bytes: &[u8]) -> String {
    let bytes = bytes.get(..NAME_BYTES_MAX).unwrap_or(bytes);
    String::from_utf8_lossy(bytes).replace(is_hidden, "\u{fffd}")
}

/// Includes the characters that reorder text, with which `exe.txt` can pass for `txt.exe`.
fn is_hidden(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut decoded) = (text.bytes(), Vec::new());
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            decoded.push(u8::try_from(digit()? * 16 + digit()?).ok()?);
        } else {
            decoded.push(byte);
        }
    }
    Some(decoded)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_unprintable_bytes_and_percent_are_escaped() {
        let path = GuestPath::default().join("中文 1%".as_bytes()).join(b"a\n\xff");
        assert_eq!(path.to_string(), "/中文 1%25/a%0A%FF");
        assert_eq!(display_text(path.name().unwrap()), "a\u{fffd}\u{fffd}");
        assert_eq!(GuestPath::parse("//etc/").unwrap().below("/v1"), b"/v1/etc");
        assert_eq!(GuestPath::default().to_string(), "/");
    }

    #[test]
    fn path_cannot_leave_its_volume() {
        for text in [
            "", "etc", "/..", "/a/./b", "/%2E%2e", "/a%2Fb", "/a%00", "/100%", "/%zz",
        ] {
            assert!(GuestPath::parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_name_survives_the_api(name in prop::collection::vec(any::<u8>(), 1..24)) {
            prop_assume!(is_valid_name(&name));
            let path = GuestPath::default().join(&name);
            prop_assert_eq!(GuestPath::parse(&path.to_string()).unwrap(), path);
        }
    }
}

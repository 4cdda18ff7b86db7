//! Parser for size arguments such as `4GiB`.

use api::Mib;

use super::Program;

/// Parses "512 MiB", "4GiB", "1.5G" or, for `host-runner`, a plain number of MiB.
///
/// # Errors
/// Fails if the text is not a size, or not a whole number of MiB.
pub(super) fn parse_size(text: &str) -> Result<Mib, String> {
    const EXPECTED: &str = "expected a size such as 512MiB, 4GiB or 1.5TiB";
    let text = text.trim();
    let split = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let mib_per_unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" if Program::current() == Program::Millpondctl && number != "0" => {
            return Err(format!("add a unit, such as {number}MiB or {number}GiB"));
        }
        "" | "m" | "mib" => 1.0,
        "g" | "gib" => 1_024.0,
        "t" | "tib" => 1_024.0 * 1_024.0,
        _ => return Err(EXPECTED.to_owned()),
    };
    let number: f64 = number.parse().map_err(|_| EXPECTED.to_owned())?;
    let mib = number * mib_per_unit;
    if mib.fract() != 0.0 || mib > f64::from(u32::MAX) {
        return Err(format!(
            "{text} must be a whole number of MiB, at most {} MiB",
            u32::MAX
        ));
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "checked above to be a whole number in range"
    )]
    Ok(Mib(mib as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_and_without_units() {
        assert_eq!(
            ["512", "512MiB", "512 m", "0.5GiB"].map(|text| parse_size(text).unwrap()),
            [Mib(512); 4]
        );
        assert_eq!(
            ["4G", "4 GiB", "0.00390625TiB"].map(|text| parse_size(text).unwrap()),
            [Mib(4_096); 3]
        );
    }

    #[test]
    fn invalid_size_error_describes_expected_format() {
        for text in ["", "G", "4 GB", "-1", "1..5", "1e3", "4 GiB x"] {
            assert!(
                parse_size(text).unwrap_err().contains("such as 512MiB"),
                "{text:?}"
            );
        }
        for text in ["0.3", "5000TiB"] {
            assert!(
                parse_size(text).unwrap_err().contains("whole number of MiB"),
                "{text:?}"
            );
        }
    }
}

//! Parses numbers in the locale formats of spreadsheets: `12.5`, `12,5`, `1.234,5`, `1 234,5`.

/// The decimal separator of a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    /// As in `12.5`.
    Point,
    /// As in `12,5`.
    Comma,
}

impl DecimalMark {
    const ALL: [Self; 2] = [Self::Point, Self::Comma];

    fn character(self) -> char {
        match self {
            Self::Point => '.',
            Self::Comma => ',',
        }
    }

    /// Detects the decimal mark of a number. Returns `None` unless exactly one mark fits; both fit `12` and
    /// `1.234`.
    pub fn detect(text: &str) -> Option<Self> {
        let mut possible = Self::ALL.into_iter().filter(|mark| mark.parse(text).is_some());
        match (possible.next(), possible.next()) {
            (Some(only), None) => Some(only),
            _ => None,
        }
    }

    /// Parses a number with this decimal mark and optional thousands separators.
    pub fn parse(self, text: &str) -> Option<f64> {
        let text = text.trim();
        let (integer, fraction) = match text.split_once(self.character()) {
            Some((integer, fraction)) => (integer, Some(fraction)),
            None => (text, None),
        };
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        // The exponent follows the fraction, or the integer part if there is no fraction.
        let (mantissa, exponent) = match fraction.unwrap_or(integer).split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, Some(exponent)),
            None => (fraction.unwrap_or(integer), None),
        };
        let (integer, fraction) = match fraction {
            Some(_) => (integer, Some(mantissa)),
            None => (mantissa, None),
        };
        if fraction.is_some_and(|fraction| !is_digits(fraction)) {
            return None;
        }
        let (sign, integer) = match integer.strip_prefix(['-', '\u{2212}']) {
            Some(integer) => ("-", integer),
            None => ("", integer.strip_prefix('+').unwrap_or(integer)),
        };
        let integer = self.strip_grouping(integer)?;
        let fraction = fraction.unwrap_or("0");
        let exponent = exponent.unwrap_or("0");
        format!("{sign}{integer}.{fraction}e{exponent}").parse().ok()
    }

    /// Validates the thousands separators in the integer part and removes them.
    fn strip_grouping(self, integer: &str) -> Option<String> {
        let other = match self {
            Self::Point => ',',
            Self::Comma => '.',
        };
        let is_separator = |c: char| c == other || matches!(c, ' ' | '\u{a0}' | '\u{202f}' | '\'' | '’');
        let mut groups = integer.split(is_separator);
        let first = groups.next()?;
        let is_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
        let is_grouped = integer.contains(is_separator);
        let first_is_valid = is_digits(first)
            && !first.is_empty()
            && (!is_grouped || (first.len() <= 3 && !first.starts_with('0')));
        let all_are_valid = first_is_valid && groups.all(|group| group.len() == 3 && is_digits(group));
        all_are_valid.then(|| integer.replace(is_separator, ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_mark_is_detected_only_if_unambiguous() {
        use DecimalMark::{Comma, Point};
        for (text, mark, value) in [
            ("12.5", Some(Point), 12.5),
            ("12,5", Some(Comma), 12.5),
            ("0.125", Some(Point), 0.125),
            ("0,125", Some(Comma), 0.125),
            ("1.234,5", Some(Comma), 1_234.5),
            ("1,234,567.25", Some(Point), 1_234_567.25),
            ("1 234,5", Some(Comma), 1_234.5),
            ("1\u{202f}234,5", Some(Comma), 1_234.5),
            ("-7,25", Some(Comma), -7.25),
            ("1.5e3", Some(Point), 1_500.0),
            ("4096.0", Some(Point), 4_096.0),
        ] {
            assert_eq!(DecimalMark::detect(text), mark, "{text}");
            assert_eq!(mark.unwrap().parse(text), Some(value), "{text}");
        }
        for text in [
            "1.234", "1,234", "12", "3e2", "-5", "", "x", "NaN", "inf", "1,2,3", "1.2.3", "0x10", "12 %",
            "１２",
        ] {
            assert_eq!(DecimalMark::detect(text), None, "{text}");
        }
        assert_eq!(
            (Point.parse("1.234"), Comma.parse("1.234")),
            (Some(1.234), Some(1_234.0))
        );
        assert_eq!(
            (Point.parse(" 12 "), Comma.parse("3e2")),
            (Some(12.0), Some(300.0))
        );
    }

    proptest::proptest! {
        #[test]
        fn formatted_floats_round_trip(value in -1e15_f64..1e15) {
            proptest::prop_assert_eq!(DecimalMark::Point.parse(&value.to_string()), Some(value));
            let with_comma = value.to_string().replace('.', ",");
            proptest::prop_assert_eq!(DecimalMark::Comma.parse(&with_comma), Some(value));
        }

        #[test]
        fn parser_never_panics(text in ".{0,12}") {
            for mark in DecimalMark::ALL {
                let _ = mark.parse(&text);
            }
        }
    }
}

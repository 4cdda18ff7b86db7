//! OpenSSH host patterns: `*` matches any sequence, `?` matches one character, and a leading `!` negates the
//! pattern. Source: `ssh_config(5)`, "PATTERNS".

/// Returns whether a single pattern, without its `!`, matches all of `text`, ignoring case.
///
/// The worst case is proportional to the product of the two lengths, because a mismatch only backtracks to
/// the last `*`.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let pattern: Vec<char> = pattern.chars().map(|c| c.to_ascii_lowercase()).collect();
    let text: Vec<char> = text.chars().map(|c| c.to_ascii_lowercase()).collect();
    let (mut pattern_pos, mut text_pos) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    while text_pos < text.len() {
        match pattern.get(pattern_pos) {
            Some('*') => {
                star = Some((pattern_pos, text_pos));
                pattern_pos += 1;
            }
            Some(&c) if c == '?' || c == text[text_pos] => {
                pattern_pos += 1;
                text_pos += 1;
            }
            _ => {
                let Some((star_pattern, star_text)) = star else {
                    return false;
                };
                star = Some((star_pattern, star_text + 1));
                pattern_pos = star_pattern + 1;
                text_pos = star_text + 1;
            }
        }
    }
    pattern[pattern_pos..].iter().all(|&c| c == '*')
}

/// Returns whether a pattern list matches `text`: at least one pattern matches and no negated pattern does.
pub(super) fn matches_list<'a>(patterns: impl IntoIterator<Item = &'a str>, text: &str) -> bool {
    let mut matched = false;
    for pattern in patterns {
        match pattern.strip_prefix('!') {
            Some(negated) if matches(negated, text) => return false,
            Some(_) => {}
            None => matched |= matches(pattern, text),
        }
    }
    matched
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn wildcards_match_as_in_openssh() {
        for (pattern, text) in [
            ("*", ""),
            ("*", "atlas"),
            ("atlas", "ATLAS"),
            ("192.168.0.?", "192.168.0.7"),
            ("*.example.com", "a.b.example.com"),
            ("a*b*c", "aXbXbc"),
        ] {
            assert!(matches(pattern, text), "{pattern} should match {text}");
        }
        for (pattern, text) in [
            ("", "a"),
            ("?", ""),
            ("*.example.com", "example.com"),
            ("a*b", "abc"),
        ] {
            assert!(!matches(pattern, text), "{pattern} should not match {text}");
        }
    }

    #[test]
    fn negated_pattern_wins_in_any_position() {
        assert!(matches_list(["*.lan", "!gate.lan"], "atlas.lan"));
        assert!(!matches_list(["*.lan", "!gate.lan"], "gate.lan"));
        assert!(!matches_list(["!gate.lan", "*.lan"], "gate.lan"));
        assert!(
            !matches_list(["!gate.lan"], "atlas.lan"),
            "a negated pattern alone matches nothing"
        );
    }

    proptest! {
        #[test]
        fn any_text_matches_itself_and_star(text in "[a-zA-Z0-9.:-]{0,40}") {
            prop_assert!(matches(&text, &text));
            prop_assert!(matches("*", &text));
        }

        #[test]
        fn many_stars_do_not_cause_exponential_backtracking(stars in 0_usize..60, text in "a{0,2000}") {
            let pattern = format!("{}b", "*a".repeat(stars));
            prop_assert!(!matches(&pattern, &text));
        }
    }
}

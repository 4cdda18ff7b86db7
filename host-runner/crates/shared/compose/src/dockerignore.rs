//! The patterns of `.dockerignore`, which keep dependencies and secrets of a working copy out of a build context.
//!
//! The guest's Docker applies them again. Sending a file too many is therefore harmless, and in doubt a file is sent.

use glob::{MatchOptions, Pattern};

const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

#[derive(Debug, Default)]
pub(crate) struct IgnoreRules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    pattern: Pattern,
    is_exception: bool,
}

impl IgnoreRules {
    pub(crate) fn parse(text: &str) -> Self {
        let mut rules = Vec::new();
        for line in text
            .trim_start_matches('\u{feff}')
            .lines()
            .filter(|line| !line.starts_with('#'))
        {
            let line = line.trim();
            let is_exception = line.starts_with('!');
            let names = line.strip_prefix('!').unwrap_or(line).trim().split('/');
            let path = names
                .filter(|name| !matches!(*name, "" | "."))
                .collect::<Vec<_>>()
                .join("/");

            // Docker's patterns have escapes, and allow `**` within a name.
            let pattern = Pattern::new(&path.replace("[^", "[!"))
                .ok()
                .filter(|_| !path.contains('\\'));
            match pattern {
                Some(pattern) => rules.push(Rule {
                    pattern,
                    is_exception,
                }),
                None if is_exception => rules.clear(),
                None => {}
            }
        }
        Self(rules)
    }

    /// Returns whether a path is left out. The last rule that matches it or one of its directories decides.
    pub(crate) fn excludes(&self, path: &str) -> bool {
        let matches = |rule: &&Rule| {
            let dirs = path.match_indices('/').map(|(end, _)| &path[..end]);
            dirs.chain([path])
                .any(|path| rule.pattern.matches_with(path, OPTIONS))
        };
        self.0
            .iter()
            .rev()
            .find(matches)
            .is_some_and(|rule| !rule.is_exception)
    }

    /// Returns whether an exception may bring back something inside a directory that is left out.
    pub(crate) fn may_include_below(&self, dir: &str) -> bool {
        let reaches_inside = |pattern: &str| {
            let has_wildcard_dir = pattern
                .rsplit_once('/')
                .is_some_and(|(dirs, _)| dirs.contains(['*', '?', '[']));
            has_wildcard_dir || pattern.contains("**") || pattern.starts_with(&format!("{dir}/"))
        };
        self.0
            .iter()
            .any(|rule| rule.is_exception && reaches_inside(rule.pattern.as_str()))
    }
}

//! Parses restic's standard error: why a command failed, and which repository files a check complained about.
//!
//! Before 0.18, `restic check` has no JSON output. The patterns here match the text of 0.14 and 0.18.

use std::collections::BTreeMap;

use serde_json::Value;

const REASON_CHARS_MAX: usize = 400;
/// The length of an ID as restic abbreviates it.
const SHORT_ID_LEN: usize = 8;
const FULL_ID_LEN: usize = 64;
/// How Go's network library, HTTP servers and S3 services describe an outage, in lower case.
const OUTAGE_PATTERNS: [&str; 12] = [
    "connection refused",
    "connection reset",
    "connection lost",
    "i/o timeout",
    "no route to host",
    "no such host",
    "network is unreachable",
    "bad gateway",
    "gateway timeout",
    "service unavailable",
    "reduce your request rate",
    "try again",
];

/// The kinds of repository file that restic cannot drop on its own when they are damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepositoryFileKind {
    Pack,
    Snapshot,
}

/// How strong the evidence against a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageEvidence {
    /// The file is missing or was read incorrectly. The connection may be at fault rather than the file.
    BadRead,
    /// The file was read correctly, and holds data that does not decrypt.
    BadContent,
}

/// What one restic process wrote to standard error.
#[derive(Debug, Default)]
pub struct ResticDiagnostics {
    /// The first error. It usually names the cause, while the last only counts errors.
    first: Option<String>,
    fatal: Option<String>,
    last_retry: Option<String>,
    /// Whether restic has given up on a file because of an outage.
    has_met_outage: bool,
    /// Files named in errors, by kind and by ID or ID prefix.
    pub suspects: BTreeMap<(RepositoryFileKind, String), DamageEvidence>,
}

impl ResticDiagnostics {
    /// Parses one line of standard error.
    pub fn push(&mut self, line: &str) {
        let line = json_message(line).unwrap_or_else(|| line.to_owned());
        let line = line.lines().next().unwrap_or_default().trim();
        if line.is_empty() {
            return;
        }
        if line.contains("returned error, retrying") {
            self.last_retry = Some(line.to_owned());
        } else if let Some(fatal) = line.strip_prefix("Fatal: ") {
            self.fatal = Some(fatal.to_owned());
        } else if self.fatal.is_none() {
            let lowered = line.to_lowercase();
            self.has_met_outage |= OUTAGE_PATTERNS.iter().any(|pattern| lowered.contains(pattern));

            self.record_suspects(line);
            match &mut self.first {
                None => self.first = Some(line.to_owned()),
                Some(heading) if heading.ends_with(':') => heading.extend([" ", line]),
                Some(_) => {}
            }
        }
    }

    fn record_suspects(&mut self, line: &str) {
        let was_read_correctly = !line.contains("unexpected pack id") && !line.contains("download");
        let evidence = if line.contains("blob") && was_read_correctly {
            DamageEvidence::BadContent
        } else {
            DamageEvidence::BadRead
        };
        let patterns = [
            ("pack ", RepositoryFileKind::Pack, evidence),
            (
                "Pack ID does not match, want ",
                RepositoryFileKind::Pack,
                DamageEvidence::BadRead,
            ),
            (
                "<snapshot/",
                RepositoryFileKind::Snapshot,
                DamageEvidence::BadRead,
            ),
        ];
        for (prefix, kind, evidence) in patterns {
            if let Some(id) = id_after(line, prefix) {
                let strongest = self.suspects.entry((kind, id.to_owned())).or_insert(evidence);
                *strongest = evidence.max(*strongest);
            }
        }
    }

    /// Returns whether `restic check` ran and found errors, as opposed to being unable to run or to read the files.
    pub fn is_failed_check(&self) -> bool {
        let verdicts = ["repository contains errors", "LoadIndex returned errors"];
        !self.has_met_outage && (self.fatal.as_deref()).is_some_and(|fatal| verdicts.contains(&fatal))
    }

    /// Returns the cause of the failure as a single line.
    pub fn reason(&self) -> String {
        let cause = self.first.as_deref().or(self.last_retry.as_deref());
        let parts: Vec<&str> = cause.into_iter().chain(self.fatal.as_deref()).collect();
        if parts.is_empty() {
            return "no error output".to_owned();
        }
        let reason = abbreviate_ids(&parts.join("; "));
        let printable = reason.chars().filter(|character| !character.is_control());
        printable.take(REASON_CHARS_MAX).collect()
    }
}

/// Returns whether a [reason](ResticDiagnostics::reason) points to missing or corrupt data rather than to an
/// unreachable repository.
pub fn indicates_damage(reason: &str) -> bool {
    let patterns = [
        "not found",
        "ciphertext verification failed",
        "invalid data returned",
        "could be damaged",
    ];
    patterns.iter().any(|pattern| reason.contains(pattern))
}

/// Extracts the message from an error that restic printed as JSON.
fn json_message(line: &str) -> Option<String> {
    let json: Value = serde_json::from_str(line).ok()?;
    let message = json.get("message").or_else(|| json.pointer("/error/message"))?;
    Some(message.as_str()?.to_owned())
}

fn id_after<'a>(line: &'a str, prefix: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(prefix)?;
    let id = rest
        .split(|character: char| !character.is_ascii_hexdigit())
        .next()?;
    (id.len() >= SHORT_ID_LEN).then_some(id)
}

fn abbreviate_ids(text: &str) -> String {
    let ids = text.split(|character: char| !character.is_ascii_hexdigit());
    ids.filter(|id| id.len() == FULL_ID_LEN)
        .fold(text.to_owned(), |text, id| text.replace(id, &id[..SHORT_ID_LEN]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACK: &str = "eaa6ee517a53c43c734de091fc83dc6cb904a0a86a35614c2777ad34af482430";
    const OTHER: &str = "460732bbaa50398a131fbc77f6a1221f9a9ff1e8f5e673ad3b4f1670b68f4f72";

    fn parse(stderr: &str) -> ResticDiagnostics {
        let mut diagnostics = ResticDiagnostics::default();
        stderr.lines().for_each(|line| diagnostics.push(line));
        diagnostics
    }

    #[test]
    fn reason_includes_the_root_cause() {
        for (stderr, reason) in [
            (
                "ignoring error for /d/a: ciphertext verification failed\nFatal: There were 1 errors\n\n",
                "ignoring error for /d/a: ciphertext verification failed; There were 1 errors",
            ),
            (
                "error for tree c03740a5:\n  id c03740a5 not found in repository\nFatal: repository contains errors",
                "error for tree c03740a5: id c03740a5 not found in repository; repository contains errors",
            ),
            (
                "Fatal: unable to open config file: no such file\nIs there a repository at the following location?\n/mnt/nas",
                "unable to open config file: no such file",
            ),
            (
                "Save(<data/1a>) returned error, retrying after 1s: disk full\nFatal: unable to save snapshot",
                "Save(<data/1a>) returned error, retrying after 1s: disk full; unable to save snapshot",
            ),
            (
                r#"{"message_type":"exit_error","code":12,"message":"Fatal: wrong password or no key found"}"#,
                "wrong password or no key found",
            ),
            (
                &format!("pack {PACK}: does not exist"),
                "pack eaa6ee51: does not exist",
            ),
            ("", "no error output"),
        ] {
            assert_eq!(parse(stderr).reason(), reason);
        }
    }

    #[test]
    fn suspects_contain_only_damaged_files() {
        use DamageEvidence::{BadContent, BadRead};
        for (line, evidence) in [
            (
                format!("Pack ID does not match, want {PACK}, got {OTHER}"),
                BadRead,
            ),
            (
                format!("pack {PACK}: unexpected file size: got 1, expected 8"),
                BadRead,
            ),
            (
                format!("pack {PACK} failed to download: StreamPack: EOF"),
                BadRead,
            ),
            (
                format!("pack {PACK} contains 2 errors: [blob {OTHER}: failed unexpected pack id {OTHER}]"),
                BadRead,
            ),
            (
                format!("pack {PACK} contains 1 errors: [blob {OTHER}: failed]"),
                BadContent,
            ),
        ] {
            let expected = BTreeMap::from([((RepositoryFileKind::Pack, PACK.to_owned()), evidence)]);
            assert_eq!(parse(&line).suspects, expected, "{line}");
        }
        let snapshot = parse("error: load <snapshot/7d7929f536>: invalid data returned").suspects;
        assert!(snapshot.contains_key(&(RepositoryFileKind::Snapshot, "7d7929f536".to_owned())));
        assert!(
            parse(&format!("tree {PACK}: blob {OTHER} not found in index"))
                .suspects
                .is_empty()
        );
    }

    #[test]
    fn locked_repository_is_not_a_failed_check() {
        assert!(parse("Fatal: repository contains errors").is_failed_check());
        assert!(!parse("Fatal: unable to create lock in backend").is_failed_check());
    }

    #[test]
    fn check_that_cannot_reach_a_file_has_found_no_damage() {
        let retry =
            "Load(<index/1a>, 0, 0) returned error, retrying after 1s: Please reduce your request rate.";

        for (cause, is_damage) in [
            ("dial tcp 192.0.2.7:9000: connect: connection refused", false),
            ("Please reduce your request rate.", false),
            ("We encountered an internal error. Please try again.", false),
            ("unexpected HTTP response (502): 502 Bad Gateway", false),
            ("The specified key does not exist.", true),
            ("read /mnt/backup/index/1a: input/output error", true),
            ("ciphertext verification failed", true),
        ] {
            let stderr =
                format!("{retry}\nerror: error loading index 1a: {cause}\nFatal: LoadIndex returned errors");
            assert_eq!(parse(&stderr).is_failed_check(), is_damage, "{cause}");
        }
    }
}

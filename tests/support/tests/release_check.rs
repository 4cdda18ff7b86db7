//! Tests of the release gate's script, in a repository whose stages only record that they have run.

#![expect(
    clippy::unwrap_used,
    reason = "a setup failure fails the test and reports its location"
)]

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

const STAGES: &str = "\
stage sound 'echo sound >>target/ran'
stage broken 'echo broken >>target/ran; test -e fixed || kill -KILL $$'
stage hanging 'echo hanging >>target/ran; sleep 600 & wait' slow-code
stage solver 'echo solver >>target/ran' solver-code
stage nested 'bash tests/release-check sound' nested-code
";

struct Repository {
    dir: tempfile::TempDir,
    release: String,
}

impl Repository {
    fn new() -> Self {
        let mut repository = Self {
            dir: tempfile::tempdir().unwrap(),
            release: String::new(),
        };
        let root = repository.dir.path();
        for folder in ["tests", ".config", "target"] {
            fs::create_dir(root.join(folder)).unwrap();
        }

        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../release-check");
        fs::copy(script, root.join("tests/release-check")).unwrap();
        fs::write(root.join(".config/release-stages.bash"), STAGES).unwrap();
        fs::write(root.join("Cargo.toml"), "version = \"1.0.0\"\n").unwrap();
        fs::write(root.join(".gitignore"), "/target\n").unwrap();

        repository.git("init");
        repository.release = repository.commit_file("released");
        repository
    }

    fn git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.current_dir(&self.dir)
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
        support::run(git.args(line.split(' '))).unwrap().trim().to_owned()
    }

    /// Returns the new commit.
    fn commit_file(&self, name: &str) -> String {
        fs::write(self.dir.path().join(name), "").unwrap();
        self.git("add --all");
        self.git(&format!("commit --message {name}"));
        self.git("rev-parse --short=8 HEAD")
    }

    fn gate(&self) -> Command {
        let mut bash = Command::new("bash");
        bash.arg(self.dir.path().join("tests/release-check"))
            .env("LAST_RELEASE", &self.release)
            .env_remove("CARGO_TARGET_DIR");
        bash
    }

    fn check(&self, arguments: &[&str]) -> GateRun {
        let output = self
            .gate()
            .args(arguments)
            .env("STAGE_DEADLINE_S", "3")
            .output()
            .unwrap();

        let record = self.dir.path().join("target/ran");
        let ran = fs::read_to_string(&record).unwrap_or_default();
        fs::write(record, "").unwrap();

        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        GateRun {
            is_success: output.status.success(),
            stages: join_words(&ran),
            printed: join_words(&printed),
        }
    }
}

#[derive(Debug)]
struct GateRun {
    is_success: bool,
    /// The stages whose commands ran.
    stages: String,
    printed: String,
}

fn join_words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn lacks_git() -> bool {
    prerequisites::lacks_program("git")
}

#[test]
fn later_commit_reruns_only_what_failed_and_the_summary_names_both() {
    if lacks_git() {
        return;
    }
    let repository = Repository::new();

    let first = repository.commit_file("feature");
    let run = repository.check(&[]);
    assert!(!run.is_success && run.stages == "sound broken", "{run:?}");
    assert!(run.printed.contains("broken failed"), "{run:?}");

    let second = repository.commit_file("fixed");
    let run = repository.check(&[]);
    assert!(run.is_success && run.stages == "broken", "{run:?}");
    for line in [
        format!("sound passed {first}"),
        "later commits: 1".to_owned(),
        format!("broken passed {second}"),
        format!("in part at {first}"),
        "solver not due".to_owned(),
    ] {
        assert!(run.printed.contains(&line), "{line}: {run:?}");
    }
}

/// A background command that outlived its stage would keep the gate's output open, and this test would hang.
#[test]
fn stage_is_due_once_its_code_has_changed_and_ends_at_its_deadline() {
    if lacks_git() {
        return;
    }
    let repository = Repository::new();
    repository.commit_file("fixed");
    assert_eq!(repository.check(&["--list"]).printed, "sound broken");

    repository.commit_file("slow-code");
    repository.commit_file("solver-code");
    let run = repository.check(&[]);
    assert_eq!(run.stages, "sound broken hanging solver");
    assert!(
        !run.is_success && run.printed.contains("hanging timed-out"),
        "{run:?}"
    );
}

#[test]
fn result_holds_neither_on_another_branch_nor_for_uncommitted_files() {
    if lacks_git() {
        return;
    }
    let repository = Repository::new();
    repository.commit_file("feature");
    assert!(repository.check(&["sound"]).is_success);
    assert!(!repository.check(&["--summary"]).is_success);

    repository.git("checkout --detach HEAD~");
    assert_eq!(repository.check(&["sound"]).stages, "sound");

    fs::write(repository.dir.path().join("fixed"), "").unwrap();
    let run = repository.check(&["broken"]);
    assert!(!run.is_success && run.stages.is_empty(), "{run:?}");
    assert!(!repository.check(&["sound"]).is_success);
}

/// Here too, a command that outlived the gate would keep its output open.
#[test]
fn signal_ends_the_running_stage_and_starts_no_other() {
    if lacks_git() {
        return;
    }

    for signal in [Signal::HUP, Signal::TERM] {
        let repository = Repository::new();
        let record = repository.dir.path().join("target/ran");
        let mut gate = repository.gate();
        let gate = gate
            .args(["hanging", "sound"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let has_started = || fs::read_to_string(&record).ok().filter(|ran| !ran.is_empty());
        support::wait_until("the stage runs", Duration::from_secs(60), has_started).unwrap();
        kill_process(Pid::from_child(&gate), signal).unwrap();
        assert_eq!(gate.wait_with_output().unwrap().status.code(), Some(130));

        let summary = repository.check(&["--summary"]);
        assert_eq!(summary.stages, "hanging");
        assert!(summary.printed.contains("hanging interrupted"), "{summary:?}");
    }
}

#[test]
fn second_run_in_a_checkout_is_refused() {
    if lacks_git() {
        return;
    }

    let run = Repository::new().check(&["nested"]);
    assert!(!run.is_success && run.stages.is_empty(), "{run:?}");
    assert!(run.printed.contains("another run is in progress"), "{run:?}");
}

/// A stage would never be due for code that has moved.
#[test]
fn paths_of_the_real_stages_exist() {
    let script = r#"stage() { for path in "${@:3}"; do [ -e "$path" ] || echo "$path"; done; }
        . .config/release-stages.bash"#;
    let mut bash = Command::new("bash");
    bash.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));

    assert_eq!(support::run(bash.args(["-c", script])).unwrap(), "");
}

//! `host-runner lesson check`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::support::AGENT_BINARY;

fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Returns the exit status and the standard output.
fn check(dir: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(AGENT_BINARY);
    let output = command
        .current_dir(dir)
        .args(["lesson", "check"])
        .args(arguments)
        .output()
        .unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn documented_example_gives_the_documented_output() {
    let guide = fs::read_to_string(repository_path("docs/teaching.md")).unwrap();
    let (_, example) = guide.split_once("```markdown\n").unwrap();
    let dir = tempfile::tempdir().unwrap();
    fs::write(
        dir.path().join("make-room.md"),
        example.split_once("```").unwrap().0,
    )
    .unwrap();
    let (status, output) = check(dir.path(), &["make-room.md"]);
    assert_eq!(status, Some(0), "{output}");
    assert!(
        guide.contains(&format!("$ host-runner lesson check make-room.md\n{output}```")),
        "{output}"
    );
}

#[test]
fn translation_is_checked_against_the_lesson_beside_it() {
    let built_in = repository_path("crates/clients/practice/lessons");
    let (status, output) = check(&built_in, &["--json", "01-one-host.zh-CN.md"]);
    let files: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(status, Some(0));
    assert_eq!(files[0]["lesson_file"], "01-one-host.md");
    assert_eq!(files[0]["lesson"]["language"], "zh-CN");

    let dir = tempfile::tempdir().unwrap();
    fs::copy(built_in.join("01-one-host.md"), dir.path().join("a.md")).unwrap();
    fs::copy(built_in.join("01-one-host.zh-CN.md"), dir.path().join("alone.md")).unwrap();
    fs::copy(
        built_in.join("02-reservation.zh-CN.md"),
        dir.path().join("a.zh-CN.md"),
    )
    .unwrap();
    let (status, output) = check(dir.path(), &["a.md", "a.zh-CN.md", "alone.md"]);
    assert_eq!(status, Some(1));
    for line in [
        "a.md: no mistakes",
        "a.zh-CN.md:2: the translation differs",
        "alone.md:2: this file is a translation",
    ] {
        assert!(output.contains(line), "{output}");
    }
}

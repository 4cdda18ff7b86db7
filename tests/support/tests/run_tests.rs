//! Tests of the `run-tests` wrapper that `make test` uses.

#![expect(
    clippy::unwrap_used,
    reason = "a setup failure fails the test and reports its location"
)]

use std::process::{Command, Output};

fn run_tests(script: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_run-tests"));
    command.args(["sh", "-c", script]).output().unwrap()
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn exit_code_and_output_are_passed_through() {
    for code in [0, 3] {
        let output = run_tests(&format!("echo ran; exit {code}"));
        assert_eq!(
            (output.status.code(), stdout_of(&output).as_str()),
            (Some(code), "ran\n")
        );
    }
}

#[test]
fn leaked_process_is_reported_killed_and_fails_the_run() {
    let output = run_tests("setsid sh -c 'sleep 4242 & echo $! is left'; exit 0");
    let stdout = stdout_of(&output);
    assert_eq!(output.status.code(), Some(1), "{stdout}");
    let (pid, rest) = stdout.split_once(" is left\n").unwrap();
    assert!(
        rest.contains(&format!("killed a process leaked by the tests: {pid} sleep 4242")),
        "{stdout}"
    );
    assert!(!std::path::Path::new("/proc").join(pid).exists());
}

#[test]
fn record_reports_are_summarized() {
    let reports = "skipped a.first\\nran b.second: no record\\nskipped c.third\\nskipped c.third\\n";
    let output = run_tests(&format!("printf '{reports}' >> \"$MILLPOND_TEST_RUN/told\""));
    assert_eq!(
        stdout_of(&output),
        "\nran b.second: no record\n\
         long tests skipped: 2 (inputs unchanged); run them with `make test-long LAB=all`\n"
    );
}

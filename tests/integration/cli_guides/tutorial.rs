//! Extracts the commands of one part of the tutorial and runs them section by section.
//!
//! A `sh` block runs on the desktop. An `ash` block is typed into the guest whose console the last line of the
//! block before it has opened. Blocks in other languages are not run.

use std::collections::VecDeque;
use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;

use super::lan::{Desktop, VIRTUAL_IP};
use crate::guest_console::{log_in, run_in_guest};

/// Ends a block that hangs, such as a loop whose condition never comes true.
const BLOCK_TIMEOUT_S: &str = "300";
/// Values that a reader replaces with their own.
const PLACEHOLDERS: [(&str, &str); 2] = [("admin@", "root@"), ("192.168.1.250", VIRTUAL_IP)];
/// Keeps exported variables from one block to the next, as a terminal session does.
const PRELUDE: &str = "set -e\n[ ! -e .exports ] || . ./.exports\n";

struct Block {
    section: String,
    commands: String,
    guest_commands: Option<String>,
}

pub struct Tutorial<'a> {
    desktop: &'a Desktop,
    blocks: VecDeque<Block>,
}

impl<'a> Tutorial<'a> {
    /// Opens the part with this `##` heading. Its sections are the `###` headings.
    pub fn open(title: &str, desktop: &'a Desktop) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../host-runner/docs/tutorial.md");
        let page = std::fs::read_to_string(path).expect("tutorial is readable");
        let mut text = page
            .split("\n## ")
            .find(|part| part.lines().next() == Some(title))
            .expect("tutorial has the part")
            .to_owned();
        for (placeholder, value) in PLACEHOLDERS {
            text = text.replace(placeholder, value);
        }
        let (mut blocks, mut section) = (VecDeque::<Block>::new(), "");
        for (index, part) in text.split("```").enumerate() {
            if index % 2 == 0 {
                let heading = part.lines().rev().find_map(|line| line.strip_prefix("### "));
                section = heading.unwrap_or(section);
            } else if let Some(commands) = part.strip_prefix("sh\n") {
                blocks.push_back(Block {
                    section: section.to_owned(),
                    commands: commands.to_owned(),
                    guest_commands: None,
                });
            } else if let Some(commands) = part.strip_prefix("ash\n") {
                let block = blocks.back_mut().expect("a block opens the console");
                block.guest_commands = Some(commands.to_owned());
            }
        }
        Self { desktop, blocks }
    }

    /// Runs the next section, which must have this title, and returns its stdout.
    pub async fn run(&mut self, section: &str) -> String {
        let next = self.blocks.front().map(|block| block.section.as_str());
        assert_eq!(next, Some(section), "the test skips a section");
        let mut output = String::new();
        while self.blocks.front().is_some_and(|block| block.section == section) {
            let block = self.blocks.pop_front().expect("there is a block");
            let Some(guest_commands) = block.guest_commands else {
                output += &self.run_shell(&block.commands).await;
                continue;
            };
            let commands = block.commands.trim_end();
            let (before, console) = commands.rsplit_once('\n').unwrap_or(("", commands));
            output += &self.run_shell(before).await;
            self.use_console(console, &guest_commands).await;
        }
        println!("## {section}\n{output}");
        output
    }

    /// Asserts that every block has run.
    pub fn finish(self) {
        let next = self.blocks.front().map(|block| block.section.as_str());
        assert_eq!(next, None, "the test stops before the end of the tutorial");
    }

    fn shell(&self, commands: &str) -> tokio::process::Command {
        let mut command = tokio::process::Command::from(self.desktop.command());
        command.args(["timeout", BLOCK_TIMEOUT_S, "sh", "-c"]);
        command.arg(format!("{PRELUDE}{commands}\nexport -p > .exports"));
        command.kill_on_drop(true);
        command
    }

    async fn run_shell(&self, commands: &str) -> String {
        let output = self.shell(commands).stdin(Stdio::null()).output().await;
        let output = output.expect("shell runs");
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
        assert!(
            output.status.success(),
            "{commands}\n{}:\n{stdout}\n{stderr}",
            output.status
        );
        stdout
    }

    /// Opens a console on a pseudo-terminal, logs in, types the commands and leaves with the escape key.
    async fn use_console(&self, console: &str, guest_commands: &str) {
        // The session fails unless the terminal has its former settings afterwards.
        let session = format!("modes=$(stty -g) && {console} && [ \"$modes\" = \"$(stty -g)\" ]");
        let mut command = self.shell(&format!(
            "script --quiet --return --command '{session}' /dev/null"
        ));
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.expect("terminal starts");
        let (stdout, stdin) = (child.stdout.take(), child.stdin.take());
        let mut terminal = tokio::io::join(stdout.expect("stdout is piped"), stdin.expect("stdin is piped"));
        log_in(&mut terminal).await;
        for line in guest_commands.lines() {
            run_in_guest(&mut terminal, line).await;
        }
        // Ctrl-C would end the command if the terminal were not in raw mode.
        terminal.write_all(b"\x03\x1d").await.expect("keys are sent");
        let status = child.wait().await.expect("terminal ends");
        assert!(status.success(), "{console}: {status}");
    }
}

//! Builds shell scripts in which every argument is quoted.

use api::shell_quote;

#[derive(Debug, Default)]
pub(super) struct Script(String);

impl Script {
    /// Adds text that the shell interprets.
    pub(super) fn line(&mut self, text: &str) {
        self.0 += text;
        self.0.push('\n');
    }

    /// Adds a command, which the shell interprets, with arguments that it does not.
    pub(super) fn call(&mut self, command: &str, arguments: &[&str]) {
        self.0 += command;
        for argument in arguments {
            self.0.push(' ');
            self.0 += &shell_quote(argument);
        }
        self.0.push('\n');
    }

    pub(super) fn append(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    pub(super) fn define(&mut self, function: &str, body: &Self) {
        // A body must not be empty.
        self.line(&format!("{function}() {{\n:\n{}}}", body.0));
    }
}

impl From<&str> for Script {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<Script> for String {
    fn from(script: Script) -> Self {
        script.0
    }
}

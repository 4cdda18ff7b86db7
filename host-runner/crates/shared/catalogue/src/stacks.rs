//! Stack templates: the TOML parser and the built-in templates.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api_types::{RoleTemplate, StackTemplate};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Built-in template files, by stack name.
pub const BUILT_IN: [(&str, &str); 4] = [
    ("postgresql", include_str!("../stacks/postgresql.toml")),
    ("spark", include_str!("../stacks/spark.toml")),
    ("kubernetes", include_str!("../stacks/kubernetes.toml")),
    ("k3s", include_str!("../stacks/k3s.toml")),
];
/// The built-in templates that are tested and offered in the UI.
const SUPPORTED: [&str; 3] = ["postgresql", "spark", "kubernetes"];

/// A stack template could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct TemplateParseError {
    /// Line number, starting at 1.
    pub line: usize,
    /// Description of the error.
    pub message: String,
}

/// A value was given for a parameter that the template does not declare.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the template has no parameter {name:?}; it has {}", if known.is_empty() { "none".to_owned() } else { known.join(", ") })]
pub struct UnknownParameter {
    /// The name that was given.
    pub name: String,
    /// The template's parameters.
    pub known: Vec<String>,
}

/// A parameter name that maps to a unique shell variable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct ParameterName(String);

impl TryFrom<String> for ParameterName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if name.is_empty() || !name.bytes().all(is_allowed) {
            return Err("a parameter name must consist of a-z, 0-9 and -");
        }
        Ok(Self(name))
    }
}

/// A template file: a [`StackTemplate`], plus parameters and a script that all roles share.
///
/// Both additions become part of each role's script, so agents need not know about them, and a changed value
/// updates the stack like any other change to a script.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TemplateFile {
    version: u32,
    name: String,
    title: Option<String>,
    #[serde(default)]
    common_script: String,
    #[serde(default)]
    parameters: BTreeMap<ParameterName, String>,
    roles: Vec<RoleTemplate>,
}

impl TemplateFile {
    /// Parses a TOML stack template. The agent validates the roles.
    ///
    /// # Errors
    /// Fails on invalid TOML, and on missing or unknown fields.
    pub fn parse(text: &str) -> Result<Self, TemplateParseError> {
        parse_toml(text)
    }

    /// Overrides a parameter's default value.
    ///
    /// # Errors
    /// Fails if the template does not declare the parameter.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), UnknownParameter> {
        let Some(current) = self.parameters.get_mut(&ParameterName(name.to_owned())) else {
            return Err(UnknownParameter {
                name: name.to_owned(),
                known: self.parameters.keys().map(|known| known.0.clone()).collect(),
            });
        };
        value.clone_into(current);
        Ok(())
    }

    /// Returns the template that an agent deploys.
    pub fn into_template(mut self) -> StackTemplate {
        let preamble = script_preamble(&self.parameters, &self.common_script);
        for role in &mut self.roles {
            role.script.insert_str(0, &preamble);
        }
        StackTemplate {
            version: self.version,
            name: self.name,
            title: self.title,
            roles: self.roles,
        }
    }
}

/// Parses a file in the stack format, or in the lab format that extends it.
///
/// # Errors
/// Fails on invalid TOML, and on fields that do not fit `T`.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, TemplateParseError> {
    // Normalize line endings, so that a file saved on Windows yields the same template.
    let text = text.replace("\r\n", "\n");
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        TemplateParseError {
            line: before.unwrap_or_default().matches('\n').count() + 1,
            message: error.message().replace(char::is_control, " "),
        }
    })
}

/// Returns what precedes the script of every role.
pub fn script_preamble(parameters: &BTreeMap<ParameterName, String>, common_script: &str) -> String {
    let mut preamble = String::new();
    for (ParameterName(name), value) in parameters {
        let name = name.to_ascii_uppercase().replace('-', "_");
        let value = value.replace('\'', r"'\''");
        // Writing to a String cannot fail.
        let _ = writeln!(preamble, "export PARAM_{name}='{value}'");
    }

    if !common_script.is_empty() {
        let _ = writeln!(preamble, "{common_script}");
    }
    preamble
}

/// Parses a TOML stack template, with the default value of each parameter.
///
/// # Errors
/// Fails in the same cases as [`TemplateFile::parse`].
pub fn parse(text: &str) -> Result<StackTemplate, TemplateParseError> {
    TemplateFile::parse(text).map(TemplateFile::into_template)
}

/// Returns the text of a built-in template.
pub fn built_in_text(name: &str) -> Option<&'static str> {
    let found = BUILT_IN.iter().find(|(stack, _)| *stack == name);
    found.map(|(_, text)| *text)
}

/// Returns the built-in templates that the UI offers.
pub fn supported() -> Vec<StackTemplate> {
    let texts = SUPPORTED.into_iter().filter_map(built_in_text);
    texts.filter_map(|text| parse(text).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_templates_parse_with_either_line_ending() {
        for (name, text) in BUILT_IN {
            let template = parse(text).unwrap();
            assert_eq!(template.name, name);
            assert_eq!(parse(&text.replace('\n', "\r\n")).unwrap(), template);
        }
        assert_eq!(supported().len(), SUPPORTED.len());
    }

    #[test]
    fn parse_error_names_its_line() {
        let error_of = |text: &str| parse(text).unwrap_err().to_string();
        let mistyped = error_of("version = 1\nname = 'shop'\n[[roles]]\nmembrs = 2\n");
        assert!(
            mistyped.starts_with("line 4: unknown field `membrs`"),
            "{mistyped}"
        );
        let unterminated = error_of("version = 1\nname = 'shop\n");
        assert!(unterminated.starts_with("line 2: "), "{unterminated}");
        assert_eq!(error_of(""), "line 1: missing field `version`");
    }

    /// Returns a template with these top-level lines, and one role whose script is `echo role`.
    fn template_with(lines: &str) -> Result<TemplateFile, TemplateParseError> {
        TemplateFile::parse(&format!(
            "version = 1\nname = 'shop'\n{lines}\n[[roles]]\nname = 'web'\nmembers = 1\nimage = 'debian-13'\n\
             vcpus = 1\nmemory_mib = 512\ndisk_mib = 4096\nmember_port = 80\nscript = 'echo role'"
        ))
    }

    /// Any change to the script would replace the members of existing stacks.
    #[test]
    fn script_is_unchanged_without_parameters_and_common_script() {
        let template = template_with("").unwrap().into_template();
        assert_eq!(template.roles[0].script, "echo role");
    }

    #[cfg(unix)]
    #[test]
    fn script_receives_parameters_verbatim_after_the_common_script() {
        let lines = r#"common_script = 'echo "$PARAM_POD_CIDR $PARAM_MIRROR"'
            parameters = { pod-cidr = "default", mirror = "default" }"#;
        let mut file = template_with(lines).unwrap();
        file.set("mirror", "it's $HOME `id`").unwrap();
        let script = file.into_template().roles.remove(0).script;
        let output = std::process::Command::new("sh").args(["-c", &script]).output();
        assert_eq!(output.unwrap().stdout, b"default it's $HOME `id`\nrole\n");
    }

    #[test]
    fn invalid_and_unknown_parameters_are_rejected() {
        let invalid = template_with("parameters = { 'a;b' = '' }").unwrap_err();
        assert_eq!(
            invalid.to_string(),
            "line 3: a parameter name must consist of a-z, 0-9 and -"
        );
        let mut file = template_with("parameters = { mirror = '', version = '' }").unwrap();
        assert_eq!(
            file.set("miror", "").unwrap_err().to_string(),
            r#"the template has no parameter "miror"; it has mirror, version"#
        );
    }

    #[test]
    fn excessive_nesting_is_rejected() {
        let deep = format!("version = {}", "[".repeat(100_000));
        assert!(parse(&deep).is_err());
    }
}

//! Writes indented XML, escaping all values.

type Attributes<'a> = &'a [(&'a str, &'a str)];

#[derive(Debug)]
pub(super) struct XmlWriter {
    text: String,
    depth: usize,
}

impl XmlWriter {
    pub fn new() -> Self {
        Self {
            text: "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned(),
            depth: 0,
        }
    }

    pub fn parent(&mut self, name: &str, attributes: Attributes<'_>, children: impl FnOnce(&mut Self)) {
        self.line(&format!("<{}>", tag(name, attributes)));
        self.depth += 1;
        children(self);
        self.depth -= 1;
        self.line(&format!("</{name}>"));
    }

    pub fn empty(&mut self, name: &str, attributes: Attributes<'_>) {
        self.line(&format!("<{}/>", tag(name, attributes)));
    }

    pub fn text(&mut self, name: &str, attributes: Attributes<'_>, text: &str) {
        self.line(&format!("<{}>{}</{name}>", tag(name, attributes), escape(text)));
    }

    /// Writes a comment, which must not contain `--`.
    pub fn comment(&mut self, text: &str) {
        self.line(&format!("<!-- {text} -->"));
    }

    pub fn finish(self) -> String {
        self.text
    }

    fn line(&mut self, line: &str) {
        self.text.extend(["  ".repeat(self.depth).as_str(), line, "\n"]);
    }
}

fn tag(name: &str, attributes: Attributes<'_>) -> String {
    let mut tag = name.to_owned();
    for (key, value) in attributes {
        tag.extend([" ", *key, "=\"", escape(value).as_str(), "\""]);
    }
    tag
}

/// Also replaces the characters that XML does not allow.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace(
            |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}'),
            " ",
        )
}

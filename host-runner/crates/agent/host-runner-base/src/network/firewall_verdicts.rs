//! Parses a rule of another program's firewall into the verdict, if any, that it gives every new connection.

use serde_json::Value;

/// What a rule does to every new connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    /// Drop or reject.
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

impl Verdict {
    /// Parses the `expr` array of `nft -j`. Returns `None` if the rule has a condition or no verdict.
    pub fn from_nft(expr: &Value) -> Option<Self> {
        let statements = expr.as_array()?;
        for (index, statement) in statements.iter().enumerate() {
            let (name, body) = statement.as_object()?.iter().next()?;
            let target = || body["target"].as_str().map(str::to_owned);
            match name.as_str() {
                "counter" | "log" => {}
                "match" if matches_new_connections(body) => {}
                "xt" if body["name"] == "comment" => {}
                "accept" => return Some(Self::Accept),
                "drop" | "reject" => return Some(Self::Drop),
                "xt" if body["name"] == "REJECT" => return Some(Self::Drop),
                // An older nft does not name iptables extensions. The last statement is a target, most likely REJECT.
                "xt" if body.is_null() && index + 1 == statements.len() => return Some(Self::Drop),
                "return" => return Some(Self::Return),
                "jump" => return target().map(Self::Jump),
                "goto" => return target().map(Self::Goto),
                _ => return None,
            }
        }
        None
    }

    /// Parses the words after `-A CHAIN` in `iptables -S`. Returns `None` if the rule has a condition or no
    /// target.
    ///
    /// A non-terminating target such as `LOG` is treated as a jump to an empty chain, which has the same
    /// effect.
    pub fn from_iptables(mut words: &[&str]) -> Option<Self> {
        loop {
            words = match words {
                ["-m", "comment", "--comment", rest @ ..] => after_comment(rest)?,
                ["-m", "conntrack", "--ctstate", states, rest @ ..]
                | ["-m", "state", "--state", states, rest @ ..]
                    if states.split(',').any(|state| state == "NEW") =>
                {
                    rest
                }
                ["-j", "ACCEPT", ..] => return Some(Self::Accept),
                ["-j", "DROP" | "REJECT", ..] => return Some(Self::Drop),
                ["-j", "RETURN", ..] => return Some(Self::Return),
                ["-j", chain, ..] => return Some(Self::Jump((*chain).to_owned())),
                ["-g", chain, ..] => return Some(Self::Goto((*chain).to_owned())),
                _ => return None,
            };
        }
    }
}

/// Returns whether an nft match is `ct state` with `new` among its states.
fn matches_new_connections(body: &Value) -> bool {
    let states = body["right"].get("set").unwrap_or(&body["right"]);
    let has_new = states == "new"
        || states
            .as_array()
            .is_some_and(|states| states.contains(&"new".into()));
    body["left"]["ct"]["key"] == "state" && (body["op"] == "in" || body["op"] == "==") && has_new
}

/// Skips a comment, which is one word or a quoted string.
fn after_comment<'a, 'b>(words: &'a [&'b str]) -> Option<&'a [&'b str]> {
    let (first, rest) = words.split_first()?;
    let Some(first) = first.strip_prefix('"') else {
        return Some(rest);
    };
    let mut quoted = std::iter::once(first).chain(rest.iter().copied());
    let last = quoted.position(|word| word.ends_with('"') && !word.ends_with("\\\""))?;
    rest.get(last..)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn iptables_verdict_must_cover_every_new_connection() {
        for (rule, expected) in [
            ("-m conntrack --ctstate INVALID -j DROP", None),
            ("-m set --match-set blocklist src -j DROP", None),
            ("-m conntrack ! --ctstate NEW -j DROP", None),
            ("-m state --state NEW -m recent --update -j DROP", None),
            ("-m state --state INVALID,NEW -j DROP", Some(Verdict::Drop)),
            ("-m comment --comment last -j REJECT", Some(Verdict::Drop)),
            (
                r#"-m comment --comment "a \"b\" -j c" -j DROP"#,
                Some(Verdict::Drop),
            ),
        ] {
            let words: Vec<&str> = rule.split(' ').collect();
            assert_eq!(Verdict::from_iptables(&words), expected, "{rule}");
        }
    }

    #[test]
    fn nft_verdict_must_cover_every_new_connection() {
        let extension = |name: &str| json!({ "xt": { "type": "match", "name": name } });
        let state = |states: Value| json!({ "match": { "op": "in", "left": { "ct": { "key": "state" } }, "right": states } });
        for (statement, drops) in [
            (extension("conntrack"), false),
            (json!({ "xt": null }), false),
            (json!({ "limit": { "rate": 10, "inv": true } }), false),
            (state(json!("invalid")), false),
            (state(json!(["invalid", "new"])), true),
            (extension("comment"), true),
        ] {
            let rule = json!([statement, { "counter": {} }, { "drop": null }]);
            assert_eq!(Verdict::from_nft(&rule), drops.then_some(Verdict::Drop), "{rule}");
        }
    }
}

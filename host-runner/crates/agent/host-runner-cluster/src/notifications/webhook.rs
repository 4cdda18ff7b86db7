//! What each webhook service accepts, and how it refuses a message. No I/O.

use serde_json::{Value, json};
use url::Url;

use super::message::NotificationMessage;
use super::names::one_line;

/// Gotify's Android app shows no notification at the default priority of 0; from 8 it also sounds and vibrates.
const GOTIFY_PRIORITY: u8 = 8;
// Discord refuses more than 2,000 characters, and WeCom takes 2,048 bytes.
const SHORT_TEXT_BYTES_MAX: usize = 2_000;
// The bots of Feishu and DingTalk can be limited to messages with a keyword.
const KEYWORD: &str = "Millpond";
/// Parts of a URL from this length may be its secret.
const SECRET_CHARS_MIN: usize = 8;

/// The service behind a webhook's URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WebhookService {
    Discord,
    /// Also Google Chat.
    Slack,
    /// Also Lark.
    Feishu,
    WeCom,
    DingTalk,
    Gotify,
    Other,
}

impl WebhookService {
    fn of(url: &Url) -> Self {
        let host = format!(".{}", url.host_str().unwrap_or_default().trim_end_matches('.'));
        let is_in = |domains: &[&str]| domains.iter().any(|domain| host.ends_with(&format!(".{domain}")));
        let path = url.path().trim_end_matches('/');

        // The services that a company can host itself are known by their paths.
        if is_in(&["discord.com", "discordapp.com"]) {
            Self::Discord
        } else if is_in(&["slack.com", "googleapis.com"]) {
            Self::Slack
        } else if path.starts_with("/open-apis/bot/v2/hook/") {
            Self::Feishu
        } else if path == "/cgi-bin/webhook/send" {
            Self::WeCom
        } else if is_in(&["dingtalk.com", "dingtalk.io"]) && path == "/robot/send" {
            Self::DingTalk
        } else if path.ends_with("/message") {
            Self::Gotify
        } else {
            Self::Other
        }
    }
}

/// Returns the JSON payload for a webhook. Some services reject unknown members.
pub(super) fn payload(url: &Url, message: &NotificationMessage) -> Value {
    let text = &message.text;
    let with_keyword = format!("{KEYWORD}: {text}");

    match WebhookService::of(url) {
        WebhookService::Discord => json!({"content": shorten(text), "allowed_mentions": {"parse": []}}),
        WebhookService::Slack => json!({"text": text}),
        WebhookService::Feishu => json!({"msg_type": "text", "content": {"text": with_keyword}}),
        WebhookService::WeCom => json!({"msgtype": "text", "text": {"content": shorten(text)}}),
        WebhookService::DingTalk => json!({"msgtype": "text", "text": {"content": with_keyword}}),
        // Other services have a `priority` with another range.
        WebhookService::Gotify => {
            let mut body = message.to_generic_payload();
            body["priority"] = GOTIFY_PRIORITY.into();
            body
        }
        WebhookService::Other => message.to_generic_payload(),
    }
}

fn shorten(text: &str) -> String {
    if text.len() <= SHORT_TEXT_BYTES_MAX {
        return text.to_owned();
    }

    let fits = |&(start, character): &(usize, char)| {
        start + character.len_utf8() + '…'.len_utf8() <= SHORT_TEXT_BYTES_MAX
    };
    let kept = text
        .char_indices()
        .take_while(fits)
        .map(|(_, character)| character);
    kept.chain(['…']).collect()
}

/// Returns why a service has refused a message, if the body of a response with a successful status says so.
pub(super) fn refusal(url: &Url, body: &[u8]) -> Option<String> {
    let reply: Value = serde_json::from_slice(body).unwrap_or_default();
    let service = WebhookService::of(url);

    // Elsewhere, a `code` of 200 or 1 can mean success.
    let code = match service {
        WebhookService::Feishu => reply["code"].as_i64().or(reply["StatusCode"].as_i64()),
        _ => reply["errcode"].as_i64(),
    };
    let is_refused = match service {
        WebhookService::Feishu | WebhookService::WeCom | WebhookService::DingTalk => code != Some(0),
        // `ok` is the convention of Slack's API and of Telegram, and `success` that of Synology Chat and Rocket.Chat.
        _ => code.is_some_and(|code| code != 0) || reply["ok"] == false || reply["success"] == false,
    };
    if !is_refused {
        return None;
    }

    let text = [
        "/errmsg",
        "/msg",
        "/description",
        "/error",
        "/error/errors",
        "/message",
    ]
    .into_iter()
    .find_map(|member| reply.pointer(member)?.as_str());
    let text = text.map_or_else(
        || "no reason given".to_owned(),
        |text| one_line(&without_secrets(text, url)),
    );
    Some(match code {
        Some(code) => format!("{text} (code {code})"),
        None => text,
    })
}

/// Every user sees the reason, in which a service may repeat the URL's token.
fn without_secrets(text: &str, url: &Url) -> String {
    let parts = url
        .path()
        .split('/')
        .chain(url.query().unwrap_or_default().split(['&', '=']));
    parts
        .filter(|part| part.len() >= SECRET_CHARS_MIN)
        .fold(text.to_owned(), |text, secret| text.replace(secret, "…"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEISHU: &str = "https://open.feishu.cn/open-apis/bot/v2/hook/0123-4567";
    const LARK: &str = "https://open.larksuite.com/open-apis/bot/v2/hook/0123-4567";
    const WECOM: &str = "https://qyapi.weixin.qq.com/cgi-bin/webhook/send?key=0123-4567";
    const DINGTALK: &str = "https://oapi.dingtalk.com/robot/send?access_token=0123-4567";
    const DISCORD: &str = "https://discord.com/api/webhooks/x";
    const OTHER: &str = "https://notslack.com/hook";

    fn payload_with(url: &str, text: &str) -> Value {
        let mut message = NotificationMessage::test("atlas");
        text.clone_into(&mut message.text);
        payload(&Url::parse(url).unwrap(), &message)
    }

    #[test]
    fn each_service_gets_its_own_format() {
        let feishu = json!({"msg_type": "text", "content": {"text": "Millpond: hi"}});
        for (url, expected) in [
            ("https://hooks.slack.com/services/x", json!({"text": "hi"})),
            ("https://chat.googleapis.com/v1/spaces/x", json!({"text": "hi"})),
            (
                DISCORD,
                json!({"content": "hi", "allowed_mentions": {"parse": []}}),
            ),
            (FEISHU, feishu.clone()),
            (LARK, feishu),
            (WECOM, json!({"msgtype": "text", "text": {"content": "hi"}})),
            (
                DINGTALK,
                json!({"msgtype": "text", "text": {"content": "Millpond: hi"}}),
            ),
        ] {
            assert_eq!(payload_with(url, "hi"), expected, "{url}");
        }
        assert_eq!(payload_with(OTHER, "hi")["problems"], json!([]));
    }

    #[test]
    fn only_gotify_gets_a_priority() {
        let priority = |url| payload_with(url, "hi").get("priority").cloned();

        assert_eq!(priority("http://gotify.lan/message?token=A1"), Some(json!(8)));
        assert_eq!(
            priority("https://example.org/gotify/message?token=A1"),
            Some(json!(8))
        );
        assert_eq!(priority("https://ntfy.sh/alerts"), None);
    }

    #[test]
    fn long_message_is_cut_to_the_limit_of_its_service() {
        for (url, member) in [(DISCORD, "/content"), (WECOM, "/text/content")] {
            for letter in ["a", "池"] {
                let body = payload_with(url, &letter.repeat(3_000));
                let text = body.pointer(member).unwrap().as_str().unwrap();
                assert!(
                    (1_990..=2_000).contains(&text.len()) && text.ends_with('…'),
                    "{url}"
                );
            }
        }
    }

    #[test]
    fn refusal_in_the_body_is_no_delivery() {
        for (url, body, reason) in [
            (FEISHU, r#"{"code":0,"msg":"success"}"#, None),
            (FEISHU, r#"{"StatusCode":0}"#, None),
            (
                LARK,
                r#"{"code":19024,"msg":"Key Words Not Found"}"#,
                Some("Key Words Not Found (code 19024)"),
            ),
            (WECOM, r#"{"errcode":0,"errmsg":"ok"}"#, None),
            (
                WECOM,
                r#"{"errcode":93000,"errmsg":"bad key 0123-4567"}"#,
                Some("bad key … (code 93000)"),
            ),
            (
                DINGTALK,
                r#"{"errcode":310000,"errmsg":"sign not match"}"#,
                Some("sign not match (code 310000)"),
            ),
            (DINGTALK, "<html>", Some("no reason given")),
            (OTHER, "", None),
            (OTHER, "ok", None),
            (OTHER, "[1]", None),
            (OTHER, r#"{"code":200,"ok":true,"success":true}"#, None),
            (OTHER, r#"{"errcode":1}"#, Some("no reason given (code 1)")),
            (OTHER, r#"{"ok":false,"error":"not_authed"}"#, Some("not_authed")),
            (
                OTHER,
                r#"{"success":false,"error":{"errors":"no text"}}"#,
                Some("no text"),
            ),
        ] {
            let found = refusal(&Url::parse(url).unwrap(), body.as_bytes());
            assert_eq!(found.as_deref(), reason, "{url} {body}");
        }
    }
}

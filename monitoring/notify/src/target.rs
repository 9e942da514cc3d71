//! Where notifications go. A [`Target`] is both the stored record and the body of the API's request.

use ashlar_health::Severity;
use ashlar_types::Name;
use lettre::message::Mailbox;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::RangeInclusive;
use url::Url;
use utoipa::ToSchema;

pub const DELAY_DEFAULT: u64 = 30;
pub const EVERY_DEFAULT: u64 = 60;
const SECRET_BYTES_MAX: usize = 2048;
const CA_BYTES_MAX: usize = 32 << 10;
/// Of a delay, and of the period of a heartbeat.
const SECONDS: RangeInclusive<u64> = 5..=3600;
const NAME_BYTES_MAX: usize = 64;
const ADDRESS_BYTES_MAX: usize = 255;
const RECIPIENTS_MAX: usize = 20;

/// A password, a token or a URL. No reply or log shows it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
#[schema(as = NotificationSecret, value_type = String)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NotificationTarget)]
pub struct Target {
    pub name: String,
    pub channel: Channel,
    /// The lowest severity that is sent. The default is `warning`. Not for a heartbeat.
    pub severity: Option<Severity>,
    /// The seconds that a problem, and its end, must last before they are sent. The default is 30. Not for a heartbeat.
    pub delay: Option<u64>,
    /// The cluster's name in messages. The default is the start of its id. Not for a heartbeat.
    pub label: Option<String>,
    /// The CA certificates to trust instead of those of the API's host, as PEM text.
    pub ca: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = NotificationChannel)]
pub enum Channel {
    Email(Email),
    Webhook(Webhook),
    Heartbeat(Heartbeat),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = EmailChannel)]
pub struct Email {
    /// `HOST` or `HOST:PORT`. The default port is 587, 465 or 25, depending on `tls`.
    pub server: String,
    #[serde(default)]
    pub tls: MailTls,
    pub user: Option<String>,
    pub password: Option<Secret>,
    pub from: String,
    pub to: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    #[default]
    Starttls,
    /// TLS from the first byte.
    Implicit,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = WebhookChannel)]
pub struct Webhook {
    pub format: Format,
    pub url: Secret,
    /// For the formats `json`, `ntfy` and `gotify`.
    pub token: Option<Secret>,
    /// The id of the chat, for the format `telegram`.
    pub chat: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = WebhookFormat)]
pub enum Format {
    Json,
    Slack,
    Mattermost,
    Teams,
    Discord,
    Telegram,
    Ntfy,
    Gotify,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = HeartbeatChannel)]
pub struct Heartbeat {
    pub url: Secret,
    /// The seconds between two requests. The default is 60.
    pub every: Option<u64>,
}

impl Format {
    pub const ALL: [Format; 8] = {
        use Format::*;
        [Json, Slack, Mattermost, Teams, Discord, Telegram, Ntfy, Gotify]
    };

    pub fn word(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Slack => "slack",
            Format::Mattermost => "mattermost",
            Format::Teams => "teams",
            Format::Discord => "discord",
            Format::Telegram => "telegram",
            Format::Ntfy => "ntfy",
            Format::Gotify => "gotify",
        }
    }
}

impl Target {
    pub fn lowest_severity(&self) -> Severity {
        self.severity.unwrap_or(Severity::Warning)
    }

    pub fn delay(&self) -> u64 {
        self.delay.unwrap_or(DELAY_DEFAULT)
    }

    /// The period in seconds, if this is a heartbeat.
    pub fn heartbeat(&self) -> Option<u64> {
        match &self.channel {
            Channel::Heartbeat(heartbeat) => Some(heartbeat.every.unwrap_or(EVERY_DEFAULT)),
            _ => None,
        }
    }

    pub fn kind(&self) -> &'static str {
        match &self.channel {
            Channel::Email(_) => "email",
            Channel::Webhook(webhook) => webhook.format.word(),
            Channel::Heartbeat(_) => "heartbeat",
        }
    }

    /// Says where messages go without a secret. Of a URL, that is only the scheme, the host and the port.
    pub fn destination(&self) -> String {
        match &self.channel {
            Channel::Email(email) => format!("{} via {}", email.to.join(", "), email.server),
            Channel::Webhook(Webhook { url, .. }) | Channel::Heartbeat(Heartbeat { url, .. }) => {
                url.to_url().map_or_else(|_| "an invalid URL".to_owned(), |url| url.origin().ascii_serialization())
            }
        }
    }

    /// Finds what is wrong without connecting. The error never quotes a secret.
    pub fn check(&self) -> Result<(), String> {
        Name::new(&self.name).map_err(|error| error.to_string())?;
        require(self.name.len() <= NAME_BYTES_MAX, "the name of a target can have at most 64 characters")?;
        require(self.severity != Some(Severity::Ok), "the severity must be warning or error")?;
        require(SECONDS.contains(&self.delay()), "the delay must be between 5 seconds and an hour")?;
        let is_label = |label: &String| is_line(label, NAME_BYTES_MAX);
        require(self.label.as_ref().is_none_or(is_label), "the label must be one line of 1 to 64 bytes")?;
        let is_encrypted = match &self.channel {
            Channel::Email(email) => email.check().map(|()| email.tls != MailTls::None)?,
            Channel::Webhook(webhook) => webhook.check()?.scheme() == "https",
            Channel::Heartbeat(Heartbeat { url, every }) => {
                let is_plain = self.severity.is_none() && self.delay.is_none() && self.label.is_none();
                require(is_plain, "a heartbeat has no severity, delay or label")?;
                let is_in_range = every.is_none_or(|every| SECONDS.contains(&every));
                require(is_in_range, "the period of a heartbeat must be between 5 seconds and an hour")?;
                url.to_url()?.scheme() == "https"
            }
        };
        require(is_encrypted || self.ca.is_none(), "a CA certificate has no effect without TLS")?;
        self.authorities().map(drop)
    }

    /// `None` stands for the CAs of the machine.
    pub(crate) fn authorities(&self) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
        let Some(text) = &self.ca else { return Ok(None) };
        require(text.len() <= CA_BYTES_MAX, "the CA certificates can have at most 32 KiB")?;
        require(!text.contains("PRIVATE KEY"), "the CA certificate comes with a private key; remove the key")?;
        let all = CertificateDer::pem_slice_iter(text.trim_start_matches('\u{feff}').as_bytes());
        let all = all.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        let (valid, invalid) = rustls::RootCertStore::empty().add_parsable_certificates(all.iter().cloned());
        require(valid > 0 && invalid == 0, "the CA certificate is damaged, or is not PEM text")?;
        Ok(Some(all))
    }
}

impl Email {
    fn check(&self) -> Result<(), String> {
        self.host_and_port()?;
        require((1..=RECIPIENTS_MAX).contains(&self.to.len()), "an email target needs 1 to 20 recipients")?;
        self.to.iter().chain([&self.from]).try_for_each(|address| mailbox(address).map(drop))?;
        match (&self.user, &self.password) {
            (None, None) => Ok(()),
            (Some(user), Some(password)) => {
                require(self.tls != MailTls::None, "a password is never sent without TLS")?;
                require(is_line(user, ADDRESS_BYTES_MAX), "the user name must be one line of 1 to 255 bytes")?;
                require(is_line(&password.0, SECRET_BYTES_MAX), "the password must be one line of 1 to 2048 bytes")
            }
            _ => Err("a user name needs a password, and a password needs a user name".to_owned()),
        }
    }

    pub(crate) fn host_and_port(&self) -> Result<(String, u16), String> {
        // The text is not quoted, because it may be a URL with a password.
        let invalid = || "the mail server must be given as HOST or HOST:PORT".to_owned();
        if !is_line(&self.server, ADDRESS_BYTES_MAX) || self.server.contains(['/', '@', '?', '#', '%', ' ']) {
            return Err(invalid());
        }
        let url = Url::parse(&format!("smtp://{}", self.server)).map_err(|_| invalid())?;
        let host = url.host_str().filter(|_| url.port() != Some(0)).ok_or_else(invalid)?;
        let usual = match self.tls {
            MailTls::Starttls => 587,
            MailTls::Implicit => 465,
            MailTls::None => 25,
        };
        Ok((host.trim_matches(['[', ']']).to_owned(), url.port().unwrap_or(usual)))
    }
}

pub(crate) fn mailbox(address: &str) -> Result<Mailbox, String> {
    let parsed = address.parse().ok().filter(|_| is_line(address, ADDRESS_BYTES_MAX));
    parsed.ok_or_else(|| format!("{:?} is not an email address", crate::text::cut(address, ADDRESS_BYTES_MAX)))
}

impl Webhook {
    fn check(&self) -> Result<Url, String> {
        let url = self.url.to_url()?;
        if let Some(token) = &self.token {
            let takes_token = matches!(self.format, Format::Json | Format::Ntfy | Format::Gotify);
            require(takes_token, "only the formats json, ntfy and gotify take a token; the others have it in the URL")?;
            let is_word = is_line(&token.0, SECRET_BYTES_MAX) && token.0.bytes().all(|byte| byte.is_ascii_graphic());
            require(is_word, "the token must be 1 to 2048 ASCII characters without spaces")?;
            require(url.password().is_none(), "give either a token or a password in the URL")?;
        }
        let is_telegram = self.format == Format::Telegram;
        require(is_telegram || self.chat.is_none(), "only the format telegram takes a chat id")?;
        let has_chat = self.chat.as_ref().is_some_and(|chat| is_line(chat, NAME_BYTES_MAX));
        require(!is_telegram || has_chat, "the format telegram needs the id of a chat")?;
        let last = url.path().rsplit('/').next().unwrap_or_default();
        match self.format {
            Format::Telegram => require(last == "sendMessage", "the URL for Telegram must end with /sendMessage"),
            Format::Gotify => require(last == "message", "the URL for Gotify must end with /message"),
            Format::Ntfy => require(!last.is_empty(), "the URL for ntfy must end with the topic"),
            _ => Ok(()),
        }?;
        Ok(url)
    }
}

impl Secret {
    pub(crate) fn to_url(&self) -> Result<Url, String> {
        let is_word = is_line(&self.0, SECRET_BYTES_MAX) && !self.0.contains(' ');
        require(is_word, "the URL must be 1 to 2048 bytes without spaces")?;
        let url = Url::parse(&self.0).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        url.ok_or_else(|| "the URL must begin with https:// or http://, followed by a valid host and port".to_owned())
    }
}

fn is_line(text: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&text.len()) && !text.contains(char::is_control)
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn target(channel: Value, more: Value) -> Target {
        let mut all = json!({"name": "ops", "channel": channel});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(all).unwrap()
    }

    fn email(changes: Value) -> Value {
        let mut all = json!({"server": "mail.test", "from": "Ashlar <a@b.test>", "to": ["c@b.test"]});
        all.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        json!({"email": all})
    }

    #[test]
    fn bad_input_is_named_without_its_secret() {
        let hook = |format: &str, url: &str| json!({"webhook": {"format": format, "url": url}});
        let https = || hook("json", "https://chat.test/hidden");
        let damaged = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        let none = || json!({});
        for (channel, more, named) in [
            (email(json!({"server": "smtp://u:hidden@mail.test"})), none(), "HOST:PORT"),
            (email(json!({"server": "mail.test:70000"})), none(), "HOST:PORT"),
            (email(json!({"to": []})), none(), "1 to 20 recipients"),
            (email(json!({"to": ["c@b.test\r\nBcc: d@b.test"]})), none(), "not an email address"),
            (email(json!({"from": "nobody"})), none(), "\"nobody\" is not an email address"),
            (email(json!({"password": "hidden"})), none(), "needs a user name"),
            (email(json!({"user": "u", "password": "hidden", "tls": "none"})), none(), "never sent without TLS"),
            (hook("json", "file:///hidden"), none(), "https://"),
            (hook("json", "chat.test/hidden"), none(), "https://"),
            (hook("json", "https://chat.test/hidden\n"), none(), "without spaces"),
            (hook("ntfy", "https://chat.test/?hidden"), none(), "topic"),
            (hook("gotify", "https://chat.test/hidden"), none(), "/message"),
            (hook("telegram", "https://chat.test/bothidden/sendMessage"), none(), "id of a chat"),
            (json!({"webhook": {"format": "slack", "url": "https://a.test", "token": "hidden"}}), none(), "token"),
            (hook("json", "http://chat.test/hidden"), json!({"ca": damaged}), "without TLS"),
            (https(), json!({"ca": damaged}), "damaged"),
            (https(), json!({"ca": "-----BEGIN PRIVATE KEY-----\nhidden"}), "private key"),
            (https(), json!({"delay": 0}), "delay"),
            (https(), json!({"severity": "ok"}), "warning or error"),
            (https(), json!({"label": "a\nb"}), "label"),
            (https(), json!({"name": "a/b"}), "letters"),
            (json!({"heartbeat": {"url": "https://a.test/hidden"}}), json!({"delay": 30}), "heartbeat has no"),
            (json!({"heartbeat": {"url": "https://a.test/hidden", "every": 1}}), none(), "period"),
        ] {
            let error = target(channel, more).check().expect_err(named);
            assert!(error.contains(named) && !error.contains("hidden"), "{named}: {error}");
        }
    }

    #[test]
    fn a_valid_target_shows_no_secret() {
        let hook = json!({"webhook": {"format": "ntfy", "url": "https://u:hidden@push.test:8443/hidden?a=hidden"}});
        let mail = email(json!({"server": "[::1]:2525", "user": "u", "password": "hidden"}));
        for (channel, shown) in [(hook, "https://push.test:8443"), (mail, "c@b.test via [::1]:2525")] {
            let target = target(channel, json!({}));
            assert_eq!((target.check(), target.destination().as_str()), (Ok(()), shown));
            assert!(!format!("{target:?}").contains("hidden"));
        }
    }
}

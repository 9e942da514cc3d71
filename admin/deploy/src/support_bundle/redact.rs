//! Removes the contents of this host's secret files from a text, and whatever else has the form of a credential.

use ashlar_system::secret;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;
use std::cmp::Reverse;
use std::path::PathBuf;

const REDACTED: &str = "[redacted]";
/// A shorter secret may be an ordinary word, which the gaps in the text would reveal.
const SECRET_BYTES_MIN: usize = 8;
const SECRET_FILE_BYTES_MAX: u64 = 64 << 10;
/// How the name of a field with a secret ends.
const SECRET_NAME: &str = "(?i:password|passwd|passphrase|secret|token|(?:access|api|private|secret)[_-]key(?:_id)?)";

pub struct Redactor {
    /// A match is replaced, except for its groups `before` and `after`.
    patterns: Vec<Regex>,
    secret_name: Regex,
}

impl Redactor {
    pub fn for_files(paths: impl IntoIterator<Item = PathBuf>) -> Redactor {
        let is_small =
            |path: &PathBuf| path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SECRET_FILE_BYTES_MAX);
        let texts: Vec<_> = paths.into_iter().filter(is_small).flat_map(|path| secret::read_text(&path)).collect();
        Redactor::new(&texts)
    }

    fn new(secret_files: &[String]) -> Redactor {
        let secret_name = compile(&format!("{SECRET_NAME}$"));
        let mut secrets: Vec<&str> = secret_files.iter().flat_map(|text| secrets_in(text, &secret_name)).collect();
        secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
        // One secret may contain another.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        let forms = [
            r"-----BEGIN [A-Z ]*PRIVATE KEY-----[A-Za-z0-9+/=\s\\]*(?:-----END [A-Z ]*-----)?",
            // A join token.
            r"ashlar1-[A-Za-z0-9_-]{40,}",
            // A pairing token.
            r"ashlar-peer1-[A-Za-z0-9+/]{40,}",
            // A DH-HMAC-CHAP secret or a TLS key of NVMe.
            r"(?:DHHC|NVMeTLSkey)-1:[0-9]+:[A-Za-z0-9+/=]+:?",
            // The user and password of a URL, and its query, which may be a signature.
            r#"(?<before>://)[^/\s"]+(?<after>@)"#,
            r#"(?<before>https?://[^\s"?]+\?)[^\s"\\]+"#,
            r#"(?<before>(?i:authorization|cookie|-token): )[^\r\n"\\]+"#,
            // A label, as the audit trail describes it.
            &format!(r#"(?<before>{SECRET_NAME}","value":")(?:[^"\\\n]|\\.)+"#),
            // A field in quotes, in escaped quotes, and without any.
            &format!(r#"(?<before>{SECRET_NAME}"? ?[=:] ?")(?:[^"\\\n]|\\.)+"#),
            &format!(r#"(?<before>{SECRET_NAME}(?:\\")? ?[=:] ?\\")[^"\n]+(?<after>\\")"#),
            &format!(r#"(?<before>{SECRET_NAME}(?:=| = ))[^\s"\\]+"#),
        ]
        .map(compile);
        let exact = secrets.into_iter().map(|secret| compile(&format!("(?u:{})", regex::escape(secret))));
        Redactor { patterns: exact.chain(forms).collect(), secret_name }
    }

    pub fn bytes(&self, text: Vec<u8>) -> Vec<u8> {
        let replacement = format!("${{before}}{REDACTED}${{after}}");
        self.patterns.iter().fold(text, |text, pattern| {
            if pattern.is_match(&text) { pattern.replace_all(&text, replacement.as_bytes()).into_owned() } else { text }
        })
    }

    pub fn text(&self, text: String) -> String {
        String::from_utf8_lossy(&self.bytes(text.into())).into_owned()
    }

    /// Redacts each string by itself, so that the result is still JSON.
    pub fn json(&self, value: Value) -> Value {
        let is_secret_name = |name: &str| self.secret_name.is_match(name.as_bytes());
        let is_secret_label = value["key"].as_str().is_some_and(is_secret_name);
        let field = |(name, value): (String, Value)| {
            let is_secret = value.is_string() && (is_secret_name(&name) || (is_secret_label && name == "value"));
            (self.text(name), if is_secret { REDACTED.into() } else { self.json(value) })
        };
        match value {
            Value::String(text) => self.text(text).into(),
            Value::Array(items) => items.into_iter().map(|item| self.json(item)).collect(),
            Value::Object(fields) => Value::Object(fields.into_iter().map(field).collect()),
            other => other,
        }
    }
}

fn compile(pattern: &str) -> Regex {
    RegexBuilder::new(pattern).unicode(false).build().expect("the patterns are fixed or escaped, and short")
}

/// A secret file is PEM, has `NAME=VALUE` lines, or holds the secret in its first line.
fn secrets_in<'a>(text: &'a str, secret_name: &Regex) -> Vec<&'a str> {
    if text.contains("-----BEGIN ") {
        let keys = text.split("-----BEGIN ").filter(|block| block.contains("PRIVATE KEY-----"));
        return keys.flat_map(str::lines).filter(|line| !line.contains("-----")).collect();
    }
    let assignments = text.lines().filter_map(|line| line.split_once('='));
    let secret = assignments.filter(|(name, _)| secret_name.is_match(name.trim().as_bytes()));
    secret.map(|(_, value)| value.trim().trim_matches(['"', '\''])).chain(text.lines().next().map(str::trim)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn credentials_are_recognised_by_their_form() {
        let redactor = Redactor::new(&[]);
        for (form, secret) in [
            ("GET https://{}@host/a", "user:p@ss"),
            ("iscsi://{}@host/iqn/0", "user%0123456789ab"),
            ("url=\"https://host/a.img?{}\" n=1", "X-Amz-Signature=abc&b=c"),
            ("ashlar join {} --start", &format!("ashlar1-{}", "a_".repeat(50))),
            ("peer add east {} --replace", &format!("ashlar-peer1-{}", "a+/".repeat(40))),
            ("Authorization: {}\nnext", "Bearer abc"),
            ("nvme connect -S {} --tls", "DHHC-1:01:Bw+/Bw==:"),
            ("--tls-key '{}'", "NVMeTLSkey-1:01:Bw+/BwcH:"),
            ("X-Auth-Token: {}", "abc"),
            ("OS_PASSWORD={} n=1", "abc"),
            ("secret: \"{}\", n: 1", r#"a \" b"#),
            (r#"{"body":"{\"password\":\"{}\"}"}"#, "a b"),
            ("key {} end", "-----BEGIN EC PRIVATE KEY-----\nAb+/\n-----END EC PRIVATE KEY-----"),
        ] {
            assert_eq!(redactor.text(form.replace("{}", secret)), form.replace("{}", REDACTED));
        }
        let harmless = "password_file = \"/etc/p\" nbd://host/db@monday invalid token: expired, диск";
        assert_eq!(redactor.text(harmless.into()), harmless);
    }

    #[test]
    fn the_contents_of_secret_files_are_removed_anywhere() {
        let files =
            ["pä$$(w=ord\n", "export A=b\nexport OS_REGION_NAME=RegionOne\nexport OS_PASSWORD='12345678'\n", ""];
        let redactor = Redactor::new(&files.map(str::to_owned));
        assert_eq!(
            redactor.json(json!({"x12345678": ["a pä$$(w=ord", "RegionOne", 12345678], "db_password": "a"})),
            json!({"x[redacted]": ["a [redacted]", "RegionOne", 12345678], "db_password": "[redacted]"})
        );
    }
}

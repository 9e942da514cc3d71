//! `openrc` and `clouds.yaml`: how OpenStack's clients sign in as the first administrator. Only their owner can read them.

use crate::config::ApiConfig;
use crate::error::DaemonError;
use ashlar_system::private_file::write;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const PASSWORD: &str = "export OS_PASSWORD=";
const QUOTES: [char; 2] = ['\'', '"'];
const URL: &str = "export OS_AUTH_URL=";
const YAML_URL: &str = "auth_url: ";
const CA_FILE: &str = "export OS_CACERT=";
const YAML_CA_FILE: &str = "cacert: ";

/// The password in an `openrc`. `None`: there is no such file.
pub fn password(path: &Path) -> Result<Option<String>, DaemonError> {
    let Some(text) = read(path)? else { return Ok(None) };
    let password = text.lines().find_map(|line| line.strip_prefix(PASSWORD)).map(|text| text.trim_matches(QUOTES));
    match password.filter(|password| !password.is_empty()) {
        Some(password) => Ok(Some(password.to_owned())),
        None => Err(DaemonError::Config { path: path.to_owned(), reason: format!("has no line `{PASSWORD}...`") }),
    }
}

/// Draws a password and writes both files; `clouds.yaml` stands beside `openrc`.
pub fn create(path: &Path, config: &ApiConfig) -> Result<String, DaemonError> {
    let url = config.identity_url();
    let mut random = [0; 16];
    ashlar_system::random::fill(&mut random)?;
    let password = format!("{:032x}", u128::from_le_bytes(random));
    let clouds = format!(
        "clouds:\n  ashlar:\n    auth:\n      {YAML_URL}{url}\n      username: admin\n      password: {password}\n      project_name: admin\n      \
         user_domain_name: Default\n      project_domain_name: Default\n    region_name: RegionOne\n    identity_api_version: 3\n    volume_api_version: 3\n"
    );
    let openrc = format!(
        "{URL}{url}\nexport OS_USERNAME=admin\n{PASSWORD}{password}\nexport OS_PROJECT_NAME=admin\nexport OS_USER_DOMAIN_NAME=Default\n\
         export OS_PROJECT_DOMAIN_NAME=Default\nexport OS_REGION_NAME=RegionOne\nexport OS_IDENTITY_API_VERSION=3\nexport OS_VOLUME_API_VERSION=3\n"
    );
    write(&path.with_file_name("clouds.yaml"), &updated_clouds(&clouds, None, config))?;
    // Last: where it is, everything is.
    write(path, &updated_openrc(&openrc, config))?;
    Ok(password)
}

/// Updates both files if the API serves HTTPS, or did so until now. Otherwise their URL may be that of a proxy.
pub fn follow_tls(config: &ApiConfig) -> Result<(), DaemonError> {
    let Some(path) = &config.openrc else { return Ok(()) };
    let https_url = format!("https://{}/", config.listen);
    let served_https = |text: String| url_of(&text).is_some_and(|url| url.starts_with(&https_url));
    if config.tls().is_some() || read(path).ok().flatten().is_some_and(served_https) {
        update(path, config)
    } else {
        Ok(())
    }
}

/// Sets the current URL and CA file in both files, and keeps everything else.
pub fn update(path: &Path, config: &ApiConfig) -> Result<(), DaemonError> {
    let openrc = read(path)?;
    let old_url = openrc.as_deref().and_then(url_of);
    // The openrc comes last, so that a retry still finds the old URL.
    edit(&path.with_file_name("clouds.yaml"), |text| updated_clouds(text, old_url, config))?;
    edit(path, |text| updated_openrc(text, config))
}

fn edit(path: &Path, change: impl FnOnce(&str) -> String) -> Result<(), DaemonError> {
    let Some(text) = read(path)? else { return Ok(()) };
    let changed = change(&text);
    if changed.lines().eq(text.lines()) { Ok(()) } else { Ok(write(path, &changed)?) }
}

fn updated_openrc(text: &str, config: &ApiConfig) -> String {
    let mut lines: Vec<String> = text.lines().map(|line| with_value(line, URL, &config.identity_url())).collect();
    set_ca_file(&mut lines, CA_FILE, config, |path| format!("'{}'", path.replace('\'', r"'\''")));
    lines.join("\n") + "\n"
}

/// Changes the cloud `ashlar` and those at `old_url`. Edits lines, because a YAML library would drop the comments.
fn updated_clouds(text: &str, old_url: Option<&str>, config: &ApiConfig) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let is_setting = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let depths = lines.iter().filter(|line| is_setting(line)).map(|line| indent(line).len());
    let name_depth = depths.filter(|depth| *depth > 0).min().unwrap_or_default();
    let mut updated = Vec::new();
    for cloud in lines.chunk_by(|_, next| !is_setting(next) || indent(next).len() > name_depth) {
        let url = cloud.iter().find_map(|line| value(line, YAML_URL));
        let is_ours = cloud[0].trim() == "ashlar:" || (url.is_some() && url == old_url);
        match cloud[1..].iter().find(|line| is_setting(line)) {
            Some(setting) if is_ours => {
                let mut cloud = cloud.iter().map(|line| with_value(line, YAML_URL, &config.identity_url())).collect();
                let key = format!("{}{YAML_CA_FILE}", indent(setting));
                set_ca_file(&mut cloud, &key, config, |path| serde_json::Value::from(path).to_string());
                updated.extend(cloud);
            }
            _ => updated.extend(cloud.iter().map(|line| (*line).to_owned())),
        }
    }
    updated.join("\n") + "\n"
}

/// If the configuration has no CA file, this removes the cluster's but keeps one that the operator added.
fn set_ca_file(lines: &mut Vec<String>, key: &str, config: &ApiConfig, quote: fn(&str) -> String) {
    let line_for = |path: PathBuf| format!("{key}{}", quote(&path.to_string_lossy()));
    let stale = config.cluster_ca_file().map(line_for);
    match (config.client_ca_file().map(line_for), lines.iter().rposition(|line| line.starts_with(key))) {
        (Some(line), Some(index)) => lines[index] = line,
        (Some(line), None) => lines.push(line),
        (None, _) => lines.retain(|line| Some(line) != stale.as_ref()),
    }
}

fn url_of(openrc: &str) -> Option<&str> {
    openrc.lines().find_map(|line| value(line, URL))
}

fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    Some(line.trim_start().strip_prefix(key)?.trim().trim_matches(QUOTES))
}

fn with_value(line: &str, key: &str, new: &str) -> String {
    if value(line, key).is_some() { format!("{}{key}{new}", indent(line)) } else { line.to_owned() }
}

fn indent(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

fn read(path: &Path) -> Result<Option<String>, DaemonError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(DaemonError::File { action: "read", path: path.to_owned(), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn config(port: u16, rest: &str) -> ApiConfig {
        let text = format!("listen = '127.0.0.1:{port}'\nmds = []\ncredentials = '/my keys/api.pem'\n{rest}");
        toml::from_str(&text).expect(rest)
    }

    #[test]
    fn https_adds_the_ca_file_and_leaves_other_clouds_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let (openrc, clouds) = (directory.path().join("openrc"), directory.path().join("clouds.yaml"));
        let texts = || [&openrc, &clouds].map(|path| fs::read_to_string(path).expect("readable"));
        create(&openrc, &config(1, "")).expect("writable");
        let other = "  other:\n    cacert: /other.crt\n    auth:\n      auth_url: https://other.test/v3\n";
        fs::write(&clouds, format!("{}{other}", texts()[1])).expect("writable");
        let before = texts();
        for tls in ["tls.ca_file = '/first.crt'", "[tls]"] {
            update(&openrc, &config(1, tls)).expect("writable");
        }
        let [shell, yaml] = before.clone().map(|text| text.replace("http:", "https:"));
        let shell = shell + "export OS_CACERT='/my keys/ca.crt'\n";
        assert_eq!(texts(), [shell, yaml.replace("  other:", "    cacert: \"/my keys/ca.crt\"\n  other:")]);
        update(&openrc, &config(1, "")).expect("writable");
        assert_eq!(texts(), before);
    }

    #[test]
    fn the_password_stays_when_the_url_changes_and_only_the_owner_can_read_it() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let path = folder.path().join("openrc");
        assert_eq!(password(&path).expect("no file"), None);
        let drawn = create(&path, &config(1, "")).expect("writable");
        update(&path, &config(2, "")).expect("writable");
        assert_eq!(password(&path).expect("readable"), Some(drawn.clone()));
        for name in ["openrc", "clouds.yaml"] {
            let file = folder.path().join(name);
            let text = fs::read_to_string(&file).expect("readable");
            assert!(text.contains(&drawn) && text.contains("127.0.0.1:2/") && !text.contains("127.0.0.1:1/"), "{text}");
            assert_eq!(fs::metadata(&file).expect("there").permissions().mode() & 0o777, 0o600);
        }
    }
}

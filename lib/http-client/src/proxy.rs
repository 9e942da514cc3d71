//! HTTP proxies for outgoing requests, chosen by the variables `http_proxy`, `https_proxy` and `no_proxy`.

mod connector;

pub(crate) use connector::ProxyConnector;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use std::net::IpAddr;

/// Which proxy each destination is reached through. The default uses none.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    http: Option<Result<Proxy, InvalidProxy>>,
    https: Option<Result<Proxy, InvalidProxy>>,
    /// The entries of `no_proxy`, in lower case.
    exceptions: Vec<String>,
}

#[derive(Clone, Debug)]
struct Proxy {
    /// Without user and password.
    uri: Uri,
    /// Marked as sensitive, which keeps it out of `Debug` output.
    authorization: Option<HeaderValue>,
}

/// Names the variable and not its value, which may hold a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the environment variable {0} is not a proxy URL of the form http://[USER:PASSWORD@]HOST:PORT")]
pub struct InvalidProxy(&'static str);

impl Proxies {
    pub fn from_env() -> Proxies {
        // A value that is not UTF-8 must not count as unset, or requests would go around the proxy.
        Proxies::from_variables(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
    }

    /// A variable in lower case takes precedence over the same in upper case, as with curl and Python.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let read = |names: [&'static str; 2]| {
            let (name, value) = names.into_iter().find_map(|name| Some((name, variable(name)?)))?;
            Some((name, value.trim().to_owned())).filter(|(_, value)| !value.is_empty())
        };
        let proxy = |names| read(names).map(|(name, url)| Proxy::parse(&url).ok_or(InvalidProxy(name)));
        let exceptions = read(["no_proxy", "NO_PROXY"]).map(|(_, list)| list.to_ascii_lowercase()).unwrap_or_default();
        Proxies {
            http: proxy(["http_proxy", "HTTP_PROXY"]),
            https: proxy(["https_proxy", "HTTPS_PROXY"]),
            exceptions: exceptions.split([',', ' ']).filter(|entry| !entry.is_empty()).map(str::to_owned).collect(),
        }
    }

    /// The `Proxy-Authorization` header for a request to `destination`. A request over https has none: the destination would read it.
    ///
    /// # Errors
    /// Fails if the proxy for `destination` is invalid. The request must not go around it then.
    pub fn authorization(&self, destination: &Uri) -> Result<Option<HeaderValue>, InvalidProxy> {
        let proxy = self.route(destination)?.filter(|_| !is_https(destination));
        Ok(proxy.and_then(|proxy| proxy.authorization.clone()))
    }

    fn route(&self, destination: &Uri) -> Result<Option<&Proxy>, InvalidProxy> {
        let (proxy, default_port) = if is_https(destination) { (&self.https, 443) } else { (&self.http, 80) };
        let host = unbracketed(destination.host().unwrap_or_default()).to_ascii_lowercase();
        let port = destination.port_u16().unwrap_or(default_port);
        // A proxy would reach its own link, not ours.
        let is_link_local = matches!(host.parse(), Ok(IpAddr::V4(address)) if address.is_link_local());
        if is_link_local || self.exceptions.iter().any(|entry| covers(entry, &host, port)) {
            return Ok(None);
        }
        proxy.as_ref().map(|proxy| proxy.as_ref().map_err(|invalid| *invalid)).transpose()
    }
}

impl Proxy {
    fn parse(url: &str) -> Option<Proxy> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (login, address) = rest.rsplit_once('@').map_or((None, rest), |(login, address)| (Some(login), address));
        let uri: Uri = format!("{scheme}://{address}").parse().ok()?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.host().is_none_or(str::is_empty) {
            return None;
        }
        let authorization = login.map(|login| {
            let colon = if login.contains(':') { "" } else { ":" };
            let login = STANDARD.encode(percent_decode_str(&format!("{login}{colon}")).collect::<Vec<u8>>());
            let mut value = HeaderValue::try_from(format!("Basic {login}")).expect("Base64 is printable");
            value.set_sensitive(true);
            value
        });
        Some(Proxy { uri, authorization })
    }
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

fn unbracketed(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Whether an entry of `no_proxy` covers a destination: `*`, a network, or an address or a domain with an optional port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Some((network, bits)) = entry.split_once('/') {
        return is_in_network(host, network, bits).unwrap_or(false);
    }
    // The last group of a bare IPv6 address is no port.
    let with_port = entry.rsplit_once(':').filter(|(name, _)| !name.contains(':') || name.ends_with(']'));
    let name = match with_port {
        Some((_, wanted)) if wanted.parse::<u16>() != Ok(port) => return false,
        Some((name, _)) => name,
        None => entry,
    };
    let name = unbracketed(name).trim_start_matches(['*', '.']);
    match host.parse::<IpAddr>() {
        Ok(address) => name.parse::<IpAddr>() == Ok(address),
        Err(_) => host.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
    }
}

fn is_in_network(host: &str, network: &str, bits: &str) -> Option<bool> {
    let common_bits = match (host.parse::<IpAddr>().ok()?, network.parse::<IpAddr>().ok()?) {
        (IpAddr::V4(host), IpAddr::V4(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(host), IpAddr::V6(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(common_bits >= bits.parse::<u32>().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Proxies {
        Proxies::from_variables(|name| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        })
    }

    fn route(proxies: &Proxies, url: &str) -> Result<Option<String>, InvalidProxy> {
        proxies.route(&url.parse().expect("a URL")).map(|proxy| proxy.map(|proxy| proxy.uri.to_string()))
    }

    #[test]
    fn each_scheme_has_its_own_proxy_and_lower_case_wins() {
        let all =
            proxies(&[("HTTP_PROXY", "a.test:1"), ("HTTPS_PROXY", "b.test:2"), ("https_proxy", "https://c.test:3/")]);
        assert_eq!(route(&all, "http://s3.test"), Ok(Some("http://a.test:1/".to_owned())));
        assert_eq!(route(&all, "https://s3.test"), Ok(Some("https://c.test:3/".to_owned())));
        assert_eq!(route(&proxies(&[("http_proxy", ""), ("HTTP_PROXY", "a.test:1")]), "http://s3.test"), Ok(None));
    }

    #[test]
    fn no_proxy_lists_domains_addresses_and_networks() {
        for (list, url, is_direct) in [
            ("*", "http://s3.test", true),
            ("other.test, S3.test", "http://bucket.s3.test", true),
            (".s3.test", "http://s3.test", true),
            ("s3.test", "http://nos3.test", false),
            ("s3.test:9000", "http://s3.test:9000", true),
            ("s3.test:9000", "http://s3.test", false),
            ("127.0.0.1", "http://127.0.0.1:9000", true),
            ("0.0.1", "http://127.0.0.1", false),
            ("127.0.0.0/24", "http://127.0.0.9", true),
            ("127.0.0.0/24", "http://127.0.1.9", false),
            ("::1", "http://[::1]:9000", true),
            ("[::1]:80", "http://[::1]", true),
        ] {
            let proxies = proxies(&[("http_proxy", "proxy.test:1"), ("no_proxy", list)]);
            assert_eq!(route(&proxies, url).expect("valid").is_none(), is_direct, "{list} {url}");
        }
    }

    #[test]
    fn an_invalid_proxy_is_an_error_for_its_own_scheme_only() {
        let proxies = proxies(&[("HTTPS_PROXY", "socks5://user:hidden@proxy.test:1")]);
        assert_eq!(route(&proxies, "https://s3.test"), Err(InvalidProxy("HTTPS_PROXY")));
        assert_eq!(route(&proxies, "http://s3.test"), Ok(None));
    }

    #[test]
    fn the_password_of_a_proxy_reaches_neither_the_destination_nor_a_log() {
        let url = "http://user:p%40ss@proxy.test:1";
        let proxies = proxies(&[("http_proxy", url), ("https_proxy", url)]);
        let header = |url: &str| proxies.authorization(&url.parse().expect("a URL")).expect("valid");
        assert_eq!(header("http://s3.test"), Some(HeaderValue::from_static("Basic dXNlcjpwQHNz")));
        assert_eq!(header("https://s3.test"), None);
        let logged = format!("{proxies:?}");
        assert!(!logged.contains("user") && !logged.contains("dXNl"), "{logged}");
    }
}

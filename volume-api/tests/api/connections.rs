//! What only shows on a real connection: requests that HTTP itself forbids, bodies without end, and where a request comes from.

use crate::support::site::Site;
use ashlar_volume_api::http::{ServeLimits, serve};
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const VOLUME: &str = r#"{"volume": {"size": 1}}"#;

struct Served {
    site: Site,
    address: SocketAddr,
    token: String,
}

impl Served {
    async fn new() -> Served {
        let site = Site::new().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let limits = ServeLimits { connections_max: 10, shutdown_grace: Duration::ZERO };
        tokio::spawn(serve(listener, None, site.routes.clone(), limits, std::future::pending()));
        Served { token: site.admin().await, site, address }
    }

    /// `more`: further headers, each with its line's end.
    fn head(&self, path: &str, more: &str) -> String {
        let token = &self.token;
        format!(
            "POST {path} HTTP/1.1\r\nhost: api\r\nx-auth-token: {token}\r\ncontent-type: application/json\r\n{more}\r\n"
        )
    }

    async fn post(&self, path: &str, body: &str) -> Vec<u16> {
        let head = self.head(path, &format!("connection: close\r\ncontent-length: {}\r\n", body.len()));
        self.codes(&(head + body), "", 0).await
    }

    /// Of all answers until the API ends the connection. `rest` follows so many times, while it listens.
    async fn codes(&self, first: &str, rest: &str, times: usize) -> Vec<u16> {
        let (mut from, mut to) = TcpStream::connect(self.address).await.expect("it listens").into_split();
        let send = async {
            for piece in [first].into_iter().chain(std::iter::repeat_n(rest, times)) {
                if to.write_all(piece.as_bytes()).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        };
        let mut answers = Vec::new();
        // It may be reset for what was not read; what had come before is there.
        let both = async { drop(tokio::join!(send, from.read_to_end(&mut answers))) };
        tokio::time::timeout(Duration::from_secs(50), both).await.expect("the API ends the connection");
        let answers = String::from_utf8_lossy(&answers);
        answers.split("HTTP/1.1 ").skip(1).map(|answer| answer[..3].parse().expect("a code")).collect()
    }

    async fn volumes(&self) -> usize {
        let listed = self.site.expect(200, &self.token, "GET /v3/volumes", json!(null)).await;
        listed["volumes"].as_array().expect("a list").len()
    }
}

#[tokio::test]
async fn a_body_of_100_megabytes_is_refused_whether_or_not_its_length_is_told() {
    let served = Served::new().await;
    let piece = " ".repeat(10_000);
    for path in ["/v3/volumes", "/identity/v3/auth/tokens"] {
        let told = served.head(path, "content-length: 100000000\r\n");
        assert_eq!(served.codes(&told, &piece, 10_000).await, [413], "{path}");
        let untold = served.head(path, "transfer-encoding: chunked\r\n");
        let chunk = format!("{:x}\r\n{piece}\r\n", piece.len());
        assert_eq!(served.codes(&untold, &chunk, 10_000).await, [413], "{path}");
    }
}

#[tokio::test]
async fn deep_json_is_a_bad_request() {
    let served = Served::new().await;
    let deep = "[".repeat(50_000) + &"]".repeat(50_000);
    for (path, body) in [
        ("/v3/volumes", deep.clone()),
        ("/v3/volumes", format!(r#"{{"volume": {{"size": 1, "metadata": {{"a": {deep}}}}}}}"#)),
        ("/v3/volumes/00000000-0000-4000-8000-000000000000/action", format!(r#"{{"os-extend": {deep}}}"#)),
        ("/identity/v3/users", format!(r#"{{"user": {{"name": "u", "more": {deep}}}}}"#)),
    ] {
        assert_eq!(served.post(path, &body).await, [400], "{path}");
    }
}

/// RFC 9112 sections 5.1, 5.2, 6.1 and 6.3: a proxy before the API might take these for one request.
#[tokio::test]
async fn no_second_request_is_smuggled_in_by_an_unclear_length() {
    let served = Served::new().await;
    let hidden =
        served.head("/v3/volumes", &format!("connection: close\r\ncontent-length: {}\r\n", VOLUME.len())) + VOLUME;
    let (whole, chunks) = (hidden.len(), format!("0\r\n\r\n{hidden}"));
    for (headers, body) in [
        (format!("content-length: 0\r\ncontent-length: {whole}\r\n"), &hidden),
        (format!("content-length : {whole}\r\n"), &hidden),
        (format!("content-length: +{whole}\r\n"), &hidden),
        (format!("x-folded: a\r\n content-length: {whole}\r\n"), &hidden),
        ("content-length: 5\r\ntransfer-encoding: chunked, identity\r\n".to_owned(), &chunks),
        (format!("content-length: {}\r\ntransfer-encoding: chunked\r\n", chunks.len()), &chunks),
        (format!("transfer-encoding: chunked\r\ncontent-length: {}\r\n", chunks.len()), &chunks),
    ] {
        assert_eq!(served.codes(&(served.head("/v3/volumes", &headers) + body), "", 0).await, [400], "{headers}");
    }
    assert_eq!(served.volumes().await, 0);
    assert_eq!(served.codes(&hidden, "", 0).await, [202], "by itself it is good");
}

#[tokio::test]
async fn an_address_that_fails_to_sign_in_too_often_is_turned_away_but_for_who_is_known_there() {
    let served = Served::new().await;
    let sign_in = async |name: &str| {
        let user = json!({ "name": name, "domain": { "id": "default" }, "password": "first" });
        let body = json!({ "auth": { "identity": { "methods": ["password"], "password": { "user": user } } } });
        served.post("/identity/v3/auth/tokens", &body.to_string()).await
    };
    assert_eq!(sign_in("admin").await, [201]);
    let mut failures = 0;
    while sign_in(&format!("nobody {failures}")).await != [429] {
        failures += 1;
        assert!(failures < 1000, "it is never turned away");
    }
    assert!(failures >= 60, "after {failures}");
    assert_eq!(sign_in("admin").await, [201]);
}

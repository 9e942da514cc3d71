//! What an S3 server or a proxy before it receives. Every repository here has a credentials file and an endpoint on loopback.

use ashlar_http_client::proxy::Proxies;
use ashlar_volume_api::service::{Repository, S3Options};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

struct Setup {
    server: TcpListener,
    proxy: TcpListener,
    directory: TempDir,
}

impl Setup {
    async fn new() -> Setup {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let directory = tempfile::tempdir().expect("a directory");
        let setup = Setup { server: listen().await, proxy: listen().await, directory };
        setup.write_credentials("first");
        setup
    }

    fn write_credentials(&self, token: &str) {
        let text = format!("aws_access_key_id = a\naws_secret_access_key = b\naws_session_token = {token}\n");
        std::fs::write(self.directory.path().join("credentials"), text).expect("writable");
    }

    fn address(&self) -> String {
        self.server.local_addr().expect("bound").to_string()
    }

    fn repository(&self, scheme: &str, no_proxy: &str) -> Repository {
        let proxy = format!("http://user:secret@{}", self.proxy.local_addr().expect("bound"));
        let proxies = Proxies::from_variables(|name| match name {
            "HTTP_PROXY" | "HTTPS_PROXY" => Some(proxy.clone()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        });
        let options = S3Options {
            url: "s3://bucket".to_owned(),
            endpoint: Some(format!("{scheme}://{}", self.address())),
            region: Some("region".to_owned()),
            credentials_file: Some(self.directory.path().join("credentials")),
        };
        Repository::s3_through(&options, proxies).expect("valid options")
    }
}

/// Accepts a connection and returns it with the head of its first request, in lower case.
async fn accept(listener: &TcpListener) -> (BufReader<TcpStream>, String) {
    let mut connection = BufReader::new(listener.accept().await.expect("a client").0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(connection.read_line(&mut head).await.expect("a line"), 0, "the head ends early: {head}");
    }
    (connection, head.to_lowercase())
}

/// Lists the repository, answers at `listener`, and returns the head of the request.
async fn list(repository: &Repository, listener: &TcpListener) -> String {
    let serve = async {
        let (mut connection, head) = accept(listener).await;
        let body = "<ListBucketResult></ListBucketResult>";
        let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        connection.write_all(response.as_bytes()).await.expect("the client listens");
        Ok(head)
    };
    tokio::try_join!(serve, repository.volumes()).expect("an empty list").0
}

const LOGIN: &str = "proxy-authorization: basic dxnlcjpzzwnyzxq=\r\n";

#[tokio::test]
async fn the_session_token_is_sent_and_follows_the_file() {
    let setup = Setup::new().await;
    let repository = setup.repository("http", "*");
    assert!(list(&repository, &setup.server).await.contains("x-amz-security-token: first\r\n"));
    setup.write_credentials("second");
    assert!(list(&repository, &setup.server).await.contains("x-amz-security-token: second\r\n"));
    std::fs::remove_file(setup.directory.path().join("credentials")).expect("it exists");
    assert!(list(&repository, &setup.server).await.contains("x-amz-security-token: second\r\n"));
}

#[tokio::test]
async fn a_listing_is_repeated_if_its_connection_closes_in_the_middle() {
    let setup = Setup::new().await;
    let repository = setup.repository("http", "*");
    let serve = async {
        let body = "<ListBucketResult></ListBucketResult>";
        for sent in [0, 9, body.len()] {
            let mut connection = accept(&setup.server).await.0;
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{}", body.len(), &body[..sent]);
            connection.write_all(response.as_bytes()).await.expect("the client listens");
        }
        Ok(())
    };
    assert!(tokio::try_join!(serve, repository.volumes()).expect("an empty list").1.is_empty());
}

#[tokio::test]
async fn http_requests_go_to_the_proxy_unless_the_server_is_excepted() {
    let setup = Setup::new().await;
    let head = list(&setup.repository("http", ""), &setup.proxy).await;
    assert!(head.starts_with(&format!("get http://{}/bucket?", setup.address())) && head.contains(LOGIN), "{head}");
    let head = list(&setup.repository("http", "127.0.0.1"), &setup.server).await;
    assert!(head.starts_with("get /bucket?") && !head.contains("proxy-authorization"), "{head}");
}

#[tokio::test]
async fn https_requests_go_encrypted_through_a_tunnel() {
    const TLS_HANDSHAKE: u8 = 22;
    let setup = Setup::new().await;
    let repository = setup.repository("https", "");
    let tunnel = async {
        let (mut connection, head) = accept(&setup.proxy).await;
        connection.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("the client listens");
        (head, connection.read_u8().await.expect("the client goes on"))
    };
    let (head, first_byte) = tokio::select! {
        seen = tunnel => seen,
        listed = repository.volumes() => panic!("the request ended without a tunnel: {listed:?}"),
    };
    assert!(head.starts_with(&format!("connect {} ", setup.address())) && head.contains(LOGIN), "{head}");
    assert!(!head.contains("x-amz"), "{head}");
    assert_eq!(first_byte, TLS_HANDSHAKE);
}

//! The client against local servers that send a fixed response.

use ashlar_http_client::proxy::Proxies;
use ashlar_http_client::{BodyReader, Client, Connection, HttpError, Limits, Options, https, read_body};
use hyper::Request;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

const WHOLE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndata";
const PARTIAL: &str = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\ndata";
const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), body_bytes_max: 4 };
const SHORT: Duration = Duration::from_millis(100);

/// Returns the address and a task that yields the request's headers. Dropping the task lets the connection close.
async fn serve(response: &'static str) -> (String, JoinHandle<(String, TcpStream)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let task = tokio::spawn(async move {
        let (mut stream, mut head) = (listener.accept().await.unwrap().0, String::new());
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
        (head, stream)
    });
    (address, task)
}

fn client(options: Options) -> Client {
    Client::new(https::trust_for("http://", None).unwrap(), options)
}

fn get(address: &str) -> Request<String> {
    Request::get(format!("http://{address}/")).body(String::new()).unwrap()
}

#[tokio::test]
async fn a_response_must_be_complete_and_within_its_limits() {
    let fetch = async |address: &str, limits| client(Options::default()).fetch(get(address), limits).await;
    assert_eq!(fetch(&serve(WHOLE).await.0, LIMITS).await.unwrap().body(), "data");
    let large = fetch(&serve(WHOLE).await.0, Limits { body_bytes_max: 3, ..LIMITS }).await;
    assert!(matches!(large, Err(HttpError::TooLarge)));
    let (closing, _) = serve(PARTIAL).await;
    assert!(matches!(fetch(&closing, LIMITS).await, Err(HttpError::Incomplete(_))));
    let (stalling, _open) = serve(PARTIAL).await;
    assert!(matches!(fetch(&stalling, Limits { timeout: SHORT, ..LIMITS }).await, Err(HttpError::Timeout(_))));
}

#[tokio::test]
async fn a_stalled_connection_fails_before_the_request_times_out() {
    let (address, _open) = serve("").await;
    let client = client(Options { stall_timeout: Some(SHORT), ..Options::default() });
    assert!(matches!(client.fetch(get(&address), LIMITS).await, Err(HttpError::NoResponse(_))));
}

#[tokio::test]
async fn a_proxy_receives_the_whole_url_and_its_credentials() {
    let ((proxy, task), (server, _)) = (serve(WHOLE).await, serve("").await);
    let proxies = Arc::new(Proxies::from_variables(|name| (name == "http_proxy").then(|| format!("u:p@{proxy}"))));
    client(Options { proxies, ..Options::default() }).fetch(get(&server), LIMITS).await.unwrap();
    let (head, _) = task.await.unwrap();
    assert!(head.starts_with(&format!("GET http://{server}/ ")), "{head}");
    assert!(head.contains("proxy-authorization: Basic dTpw"), "{head}");
}

#[tokio::test]
async fn only_a_complete_stream_reaches_the_end_of_the_file() {
    for (response, timeout, expected) in [(WHOLE, LIMITS.timeout, [Some(4), Some(0)]), (PARTIAL, SHORT, [None; 2])] {
        let (address, _open) = serve(response).await;
        let body = client(Options::default()).send(get(&address)).await.unwrap().into_body();
        let mut reader = BodyReader::spawn(body, timeout, io::Error::other);
        let read_twice = move || [(); 2].map(|()| reader.read_to_end(&mut Vec::new()).ok());
        assert_eq!(tokio::task::spawn_blocking(read_twice).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_single_connection_names_its_host() {
    let (address, task) = serve(WHOLE).await;
    let response = Connection::open(&address).await.unwrap().send(Request::default()).await.unwrap();
    assert_eq!(read_body(response.into_body(), 4).await.unwrap(), "data");
    assert_eq!(task.await.unwrap().0, format!("GET / HTTP/1.1\r\nhost: {address}\r\n\r\n"));
}

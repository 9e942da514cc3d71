//! A proxy before the volume API that lets a test decide the fate of each change.

use ashlar_test_kit::rest::ask;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::Sender;

/// A request whose sender is waiting.
pub struct Held {
    pub line: String,
    pub body: String,
    headers: String,
    api: String,
    client: TcpStream,
}

impl Held {
    fn read(client: TcpStream, api: &str) -> io::Result<Held> {
        let mut reader = BufReader::new(&client);
        let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let line = lines.next().ok_or(io::ErrorKind::UnexpectedEof)?.replace(" HTTP/1.1", "");
        let (mut headers, mut length) = (String::new(), 0);
        for header in lines {
            match header.split_once(": ") {
                Some(("content-length", value)) => length = value.parse().unwrap(),
                Some(("host", _)) => {}
                _ => headers += &format!("{header}\r\n"),
            }
        }
        let body = io::read_to_string(reader.take(length))?;
        Ok(Held { line, body, headers, api: api.to_owned(), client })
    }

    pub fn deliver(mut self) {
        let (head, body) = ask(&self.api, &self.line, &self.headers, &self.body).unwrap();
        // The sender may have been killed.
        let _ = write!(self.client, "{head}\r\n\r\n{body}");
    }
}

/// A proxy that has lost its route to the API. Returns its address.
pub fn start_without_route() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut request in listener.incoming().flatten().flat_map(|client| Held::read(client, "")) {
            write!(request.client, "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n").unwrap();
        }
    });
    address
}

/// Delivers reads and sends all other requests to `changes`. Returns its address.
pub fn start(api: String, changes: Sender<Option<Held>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let (api, changes) = (api.clone(), changes.clone());
            std::thread::spawn(move || match Held::read(client, &api) {
                Ok(request) if request.line.starts_with("GET") => request.deliver(),
                Ok(request) => changes.send(Some(request)).unwrap(),
                Err(_) => {}
            });
        }
    });
    address
}

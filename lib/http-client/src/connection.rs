//! Sends requests over one plain connection that is opened in advance. Benchmarks need this: a pool would open
//! connections during a measurement.

use crate::HttpError;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::net::TcpStream;

#[derive(Debug)]
pub struct Connection {
    host: HeaderValue,
    sender: SendRequest<String>,
}

impl Connection {
    /// Connects to `HOST:PORT`.
    pub async fn open(address: &str) -> io::Result<Connection> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, driver) = handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The task ends with the sender, which also reports its errors.
        tokio::spawn(driver);
        Ok(Connection { host: address.parse().map_err(io::Error::other)?, sender })
    }

    /// Like [`crate::Client::send`], but the request's URI is only a path.
    pub async fn send(&mut self, mut request: Request<String>) -> Result<Response<Incoming>, HttpError> {
        let failed = |error: hyper::Error| HttpError::NoResponse(error.into());
        request.headers_mut().insert(HOST, self.host.clone());
        self.sender.ready().await.map_err(failed)?;
        self.sender.send_request(request).await.map_err(failed)
    }
}

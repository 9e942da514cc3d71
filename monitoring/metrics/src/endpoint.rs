//! A daemon's metrics endpoint: its listener and its routes.

use crate::http::{self, Response};
use crate::listen::{Listen, advertised};
use crate::{Daemon, Page, Source, discovery, process};
use ashlar_types::monitoring::DaemonKind;
use hyper::StatusCode;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
const BIND_RETRY: Duration = Duration::from_secs(2);

pub(crate) struct Endpoint<S> {
    pub daemon: Daemon,
    pub source: Arc<S>,
    /// `HOST:PORT`, once it listens.
    pub address: OnceLock<String>,
    started_at: u64,
    /// Scrapes run one at a time, so a flood of them takes one thread at most.
    scraping: Arc<Mutex<()>>,
}

impl<S: Source> Endpoint<S> {
    pub(crate) fn new(daemon: Daemon, source: Arc<S>, started_at: u64) -> Arc<Self> {
        Arc::new(Endpoint { daemon, source, address: OnceLock::new(), started_at, scraping: Arc::default() })
    }

    fn serves_discovery(&self) -> bool {
        self.daemon.id.kind == DaemonKind::Mds
    }

    pub(crate) async fn bind(&self, listen: &Listen) -> io::Result<TcpListener> {
        let listener = listen.bind(self.serves_discovery()).await?;
        let bound = listener.local_addr()?;
        let address = self.address.get_or_init(|| advertised(bound, &self.daemon.address, &self.daemon.host));
        tracing::info!(address, "listening for metrics scrapes");
        Ok(listener)
    }

    /// Serves until it is dropped. Storage matters more than its metrics, so a failure to bind is only logged.
    pub(crate) async fn serve(self: Arc<Self>, listen: Listen, mut bound: io::Result<TcpListener>) {
        if let Err(error) = &bound {
            tracing::error!(%listen, %error, "cannot listen for metrics scrapes; the daemon runs on and keeps trying");
        }
        loop {
            if let Ok(listener) = bound {
                return http::serve(listener, move |path, peer| self.clone().get(path, peer)).await;
            }
            tokio::time::sleep(BIND_RETRY).await;
            bound = self.bind(&listen).await;
        }
    }

    async fn get(self: Arc<Self>, path: String, peer: IpAddr) -> Response {
        match path.as_str() {
            "/metrics" => self.scrape().await,
            "/targets" if self.serves_discovery() => discovery::respond(&self.daemon, peer).await,
            _ => http::error(StatusCode::NOT_FOUND, "every daemon serves /metrics, and metadata nodes also /targets"),
        }
    }

    async fn scrape(&self) -> Response {
        let turn = self.scraping.clone().lock_owned().await;
        let mut page = Page::default();
        process::collect(&mut page, self.started_at);
        for certificate in self.daemon.certificates(&*self.source) {
            page.gauge("certificate_expiry_timestamp_seconds", "When a certificate in use expires.")
                .add(&[("certificate", &certificate.what)], certificate.not_after as f64);
        }
        self.source.collect(&mut page).await;
        // Encoding takes milliseconds, and this thread may also serve guests or send heartbeats.
        match tokio::task::spawn_blocking(move || (page.into_text(), turn)).await {
            Ok((text, _turn)) => http::ok(TEXT_FORMAT, text),
            Err(_) => http::error(StatusCode::SERVICE_UNAVAILABLE, "the daemon is shutting down"),
        }
    }
}

//! What an instance asks of gateways directly.

use std::pin::Pin;

/// The cluster knows where a gateway serves NBD, but not how: that is asked there.
pub trait NbdProbe: Send + Sync + 'static {
    /// As far as can be found out now. `address`: `HOST:PORT`.
    fn requires_tls<'a>(&'a self, address: &'a str) -> ProbeFuture<'a>;
}

pub type ProbeFuture<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

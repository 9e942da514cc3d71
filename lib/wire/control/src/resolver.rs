//! Resolves the host names of metadata nodes apart from connecting to them, because a resolver can take much longer than the connection
//! timeout: glibc waits 5 s for each name server that is down.
//!
//! A lookup goes on when its caller gives up, and its result serves the next attempt. The last good result is used at once while a new
//! lookup runs, and is kept if that fails. Each name has at most one lookup in flight.

use ashlar_types::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use tokio::sync::watch;

/// One for the process, so that a short-lived client profits from the lookups of the one before it.
pub(crate) static SYSTEM: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|address| Ok(address.to_socket_addrs()?.collect())));

/// Resolves `HOST:PORT` with the process's resolver. It waits only for a name that has never been resolved.
pub fn resolve(address: &str) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
    Box::pin(SYSTEM.resolve(address))
}

/// Far more names than a cluster has nodes. Beyond it, names that are not being looked up are forgotten.
const NAMES_MAX: usize = 256;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

#[derive(Debug, Default)]
struct Entry {
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    error: Option<Arc<io::Error>>,
    is_in_flight: bool,
}

pub(crate) struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<BTreeMap<String, watch::Sender<Entry>>>,
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Resolver {
        Resolver { lookup: Arc::new(lookup), names: Mutex::default() }
    }

    /// Resolves `HOST:PORT`. It waits only for a name that has never been resolved.
    pub(crate) async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut entry = self.refresh(address);
        let entry = entry.wait_for(|entry| !entry.addresses.is_empty() || !entry.is_in_flight).await;
        let entry = entry.map_err(io::Error::other)?;
        match &entry.error {
            Some(error) if entry.addresses.is_empty() => Err(io::Error::new(error.kind(), error.clone())),
            _ => Ok(entry.addresses.clone()),
        }
    }

    /// Waits until one of the addresses is resolved, or all lookups have failed. The lookups run side by side.
    pub(crate) async fn resolve_any(&'static self, addresses: Vec<String>) {
        if addresses.iter().any(|address| self.is_known(address)) {
            return;
        }
        let mut lookups = tokio::task::JoinSet::new();
        for address in addresses {
            lookups.spawn(async move { self.resolve(&address).await.is_ok() });
        }
        while let Some(Ok(false)) = lookups.join_next().await {}
    }

    fn is_known(&self, address: &str) -> bool {
        let names = || self.names.lock().unwrap_or_else(PoisonError::into_inner);
        address.parse::<SocketAddr>().is_ok()
            || names().get(address).is_some_and(|entry| !entry.borrow().addresses.is_empty())
    }

    /// Starts a lookup unless one is in flight.
    fn refresh(&self, address: &str) -> watch::Receiver<Entry> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX {
            names.retain(|_, entry| entry.borrow().is_in_flight);
        }
        let entry = names.entry(address.to_owned()).or_default();
        if entry.send_if_modified(|entry| !std::mem::replace(&mut entry.is_in_flight, true)) {
            let (lookup, address, result) = (self.lookup.clone(), address.to_owned(), entry.clone());
            // Not on the runtime's blocking pool, which would make the process wait for the resolver before it exits.
            let thread = std::thread::Builder::new().name("resolver".into());
            if let Err(error) = thread.spawn(move || finish(&result, lookup(&address))) {
                finish(entry, Err(error));
            }
        }
        entry.subscribe()
    }
}

fn finish(entry: &watch::Sender<Entry>, result: io::Result<Vec<SocketAddr>>) {
    entry.send_modify(|entry| {
        entry.is_in_flight = false;
        match result {
            Ok(addresses) => (entry.addresses, entry.error) = (addresses, None),
            Err(error) => entry.error = Some(Arc::new(error)),
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    const NAME: &str = "mds.example:7400";

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 7400))]
    }

    /// A resolver whose lookups end only when the test sends their results.
    fn scripted() -> (Resolver, mpsc::Sender<io::Result<Vec<SocketAddr>>>) {
        let (results, next) = mpsc::channel();
        let next = Mutex::new(next);
        let lookup = move |_: &str| next.lock().expect("not poisoned").recv().map_err(io::Error::other)?;
        (Resolver::new(lookup), results)
    }

    async fn lookup_ends(resolver: &Resolver) {
        let mut entry = resolver.names.lock().expect("not poisoned")[NAME].subscribe();
        entry.wait_for(|entry| !entry.is_in_flight).await.expect("the resolver lives");
    }

    #[tokio::test]
    async fn a_lookup_that_outlasts_its_caller_serves_the_next_one() {
        let (resolver, results) = scripted();
        for _ in 0..3 {
            assert!(tokio::time::timeout(Duration::from_millis(1), resolver.resolve(NAME)).await.is_err());
        }
        results.send(Ok(at(1))).expect("the resolver lives");
        lookup_ends(&resolver).await;
        assert_eq!(resolver.resolve(NAME).await.expect("resolved"), at(1));
    }

    #[tokio::test]
    async fn a_failed_lookup_keeps_the_last_address_and_a_new_address_replaces_it() {
        let (resolver, results) = scripted();
        results.send(Err(io::Error::other("no such name"))).expect("the resolver lives");
        assert_eq!(resolver.resolve(NAME).await.expect_err("unknown").to_string(), "no such name");
        results.send(Ok(at(1))).expect("the resolver lives");
        assert_eq!(resolver.resolve(NAME).await.expect("resolved"), at(1));
        for result in [Err(io::Error::other("timed out")), Ok(at(2))] {
            assert_eq!(resolver.resolve(NAME).await.expect("remembered"), at(1));
            results.send(result).expect("the resolver lives");
            lookup_ends(&resolver).await;
        }
        assert_eq!(resolver.resolve(NAME).await.expect("resolved"), at(2));
    }

    #[tokio::test]
    async fn a_name_that_hangs_does_not_hold_up_another() {
        let resolver = Box::leak(Box::new(Resolver::new(|address| {
            if address == NAME {
                return Ok(at(1));
            }
            loop {
                std::thread::park();
            }
        })));
        resolver.resolve_any(vec!["hangs.example:7400".into(), NAME.into()]).await;
        assert!(resolver.is_known(NAME));
    }
}

//! What a daemon provides to its monitor.

use crate::Page;
use ashlar_types::monitoring::{CertificateInfo, DaemonId, DaemonReport};
use ashlar_wire_control::ControlClient;

#[derive(Clone, Debug)]
pub struct Daemon {
    pub id: DaemonId,
    pub host: String,
    /// `HOST:PORT` of the daemon's own service.
    pub address: String,
    /// The setting `metrics_listen`.
    pub listen: Option<String>,
    pub control: ControlClient,
    /// Whether the previous process is known to have ended cleanly, although it sent no last report.
    pub follows_clean_stop: bool,
}

pub trait Source: Send + Sync + 'static {
    /// Adds the daemon's metrics to a scrape.
    fn collect(&self, page: &mut Page) -> impl Future<Output = ()> + Send;

    /// Adds load and media errors to a report. It is called each second, even while the metadata service is down.
    fn report(&self, _report: &mut DaemonReport) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// The purpose, `notBefore` and `notAfter` of each certificate in use, except the daemon's cluster certificate.
    fn certificates(&self) -> Vec<(&'static str, (u64, u64))> {
        Vec::new()
    }
}

impl Daemon {
    pub(crate) fn certificates(&self, source: &impl Source) -> Vec<CertificateInfo> {
        let own = self.control.credentials().map(|credentials| credentials.certificate());
        let all = own.map(|own| ("cluster", (own.issued_at, own.expires_at))).into_iter().chain(source.certificates());
        all.map(|(what, (not_before, not_after))| CertificateInfo { what: what.into(), not_before, not_after })
            .collect()
    }
}

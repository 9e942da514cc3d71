//! What every daemon runs so that it can be watched: a Prometheus endpoint, and a report to the metadata service each
//! second. A daemon implements [`Source`] and starts a [`Monitor`]. docs/reference/metrics.md lists the metrics.

#![forbid(unsafe_code)]

mod discovery;
mod endpoint;
mod http;
mod latencies;
mod listen;
mod monitor;
mod page;
mod process;
mod source;
mod starvation;

pub use latencies::{Latencies, seconds};
pub use listen::{ListenError, check_listen};
pub use monitor::Monitor;
pub use page::{Family, Labels, Page};
pub use source::{Daemon, Source};

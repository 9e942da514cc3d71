//! `ashlar_types::daemon`.

use crate::proto;
use ashlar_types::Level;
use ashlar_types::daemon::{GatewayInfo, LevelReport};

impl From<LevelReport> for proto::LevelReport {
    fn from(report: LevelReport) -> Self {
        let daemon = |(name, level): (String, Option<Level>)| proto::level_report::Daemon {
            name,
            level: level.map(|level| level.0),
        };
        proto::LevelReport { cluster: report.cluster.0, daemons: report.daemons.into_iter().map(daemon).collect() }
    }
}

impl From<proto::LevelReport> for LevelReport {
    fn from(report: proto::LevelReport) -> Self {
        let daemons = report.daemons.into_iter().map(|daemon| (daemon.name, daemon.level.map(Level))).collect();
        LevelReport { cluster: Level(report.cluster), daemons }
    }
}

impl From<GatewayInfo> for proto::gateways::Gateway {
    fn from(GatewayInfo { name, host, up, nbd_address, attachments }: GatewayInfo) -> Self {
        proto::gateways::Gateway { name, host, up, nbd_address, attachments }
    }
}

impl From<proto::gateways::Gateway> for GatewayInfo {
    fn from(gateway: proto::gateways::Gateway) -> Self {
        let proto::gateways::Gateway { name, host, up, nbd_address, attachments } = gateway;
        GatewayInfo { name, host, up, nbd_address, attachments }
    }
}

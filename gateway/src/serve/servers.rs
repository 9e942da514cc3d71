//! The servers of all protocols, which a gateway starts, hands over and shuts down together.

use super::SHUTDOWN_GRACE;
use crate::clients::Clients;
use crate::config::GatewayConfig;
use crate::error::GatewayError;
use crate::guests::{Guests, Store};
use crate::local_users::LocalUsers;
use crate::nbd::{Clearances, InUse, Volumes};
use crate::restart::resume::Resumption;
use crate::restart::{Restarted, pause};
use crate::size_pace::SizePace;
use crate::targets::Portal;
use crate::ublk::Devices;
use crate::vhost::{FrontEnds, Left, Sockets};
use crate::{iscsi, nvme};
use ashlar_client::Gateway;
use ashlar_driver_nbd::{Handover, Limits, Parked, Server};
use ashlar_types::BootId;
use ashlar_types::nvme::Fabric;
use ashlar_wire_control::ControlClient;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::task::JoinHandle;

pub(super) struct Servers {
    portals: Portals,
    pub vhost: Sockets,
    pub devices: Devices,
    pub nbd: Server,
    pub volumes: Volumes,
}

/// The servers whose connections cannot be handed over.
#[derive(Default)]
struct Portals {
    nvme: Option<nvme::Service>,
    iscsi: Option<ashlar_driver_iscsi::Server>,
}

impl Portals {
    async fn shutdown(&self) {
        if let Some(iscsi) = &self.iscsi {
            iscsi.shutdown().await;
        }
        if let Some(nvme) = &self.nvme {
            nvme.shutdown().await;
        }
    }
}

impl Servers {
    /// None of them listens yet.
    pub(super) fn new(config: &GatewayConfig, gateway: &Gateway, control: &ControlClient) -> Servers {
        let (clients, size_pace) = (Clients::default(), SizePace::default());
        let (guests, users) = (Guests::load(Store::of_gateway(config)), LocalUsers::new(&config.qemu_users));
        let volumes = Volumes {
            guests: guests.clone(),
            users: users.clone(),
            gateway: gateway.clone(),
            clients: clients.clone(),
            gateway_name: config.name.clone(),
            clearances: Clearances::new(control.clone(), config.name.clone()),
            in_use: InUse::new(gateway.clone(), control.clone()),
        };
        let nbd = Server::new(Arc::new(volumes.clone()), nbd_limits(config));
        let devices =
            Devices::new(gateway.clone(), config.name.clone(), control.clone(), clients.clone(), size_pace.clone());
        let front_ends = FrontEnds { clients, guests, users, may_always_migrate: config.vhost_user_migrate_any };
        let socket = config.nbd_socket.clone();
        let vhost = Sockets::new(gateway.clone(), control.clone(), front_ends, socket, SHUTDOWN_GRACE, size_pace);
        Servers { portals: Portals::default(), vhost, devices, nbd, volumes }
    }

    /// Takes over the connections of a restart that `began` then. The task ends when all of them are served or closed.
    pub(super) async fn resume(
        &mut self,
        config: &GatewayConfig,
        resumption: Arc<Resumption>,
        nbd: Vec<(OwnedFd, Parked)>,
        vhost: Vec<Left>,
        began: SystemTime,
    ) -> JoinHandle<Restarted> {
        let (claimed, left) = resumption.claim(config, nbd, vhost).await;
        let resuming = self.vhost.adopt(left).await;
        tokio::spawn(resumption.adopt(self.nbd.clone(), self.volumes.clone(), claimed, resuming, began))
    }

    /// Serves iSCSI and NVMe/TCP where they are configured, and withdraws their addresses where they are not.
    pub(super) async fn start_portals(
        &mut self,
        config: &GatewayConfig,
        control: &ControlClient,
        boot: BootId,
    ) -> Result<(), GatewayError> {
        let Volumes { gateway, clients, guests, .. } = &self.volumes;
        let portal = |fabric| Portal {
            fabric,
            gateway: gateway.clone(),
            control: control.clone(),
            clients: clients.clone(),
            guests: guests.clone(),
            name: config.name.clone(),
            boot,
        };
        match &config.iscsi {
            Some(iscsi) => match iscsi::serve(portal(Fabric::Iscsi), iscsi, SHUTDOWN_GRACE).await {
                // The metadata service refuses the portal. The other protocols do not need it.
                Err(GatewayError::Control(error)) => {
                    tracing::error!(%error, "iSCSI is not served; remove the cause, then restart this gateway");
                }
                serving => self.portals.iscsi = Some(serving?),
            },
            None => portal(Fabric::Iscsi).withdraw().await,
        }
        self.portals.nvme = nvme::Service::start(portal(Fabric::Nvme), config.nvme.as_ref()).await?;
        Ok(())
    }

    /// Quiesces the connections that a successor takes over, and closes the others.
    pub(super) async fn hand_over(&mut self) -> (Handover, Vec<Left>) {
        pause::all(&self.volumes.clients, &self.nbd, &mut self.vhost, &self.devices, self.portals.shutdown()).await
    }

    pub(super) async fn shutdown(&mut self) {
        tokio::join!(self.nbd.shutdown(), self.portals.shutdown(), self.vhost.shutdown(), self.devices.pause(|_| true));
    }
}

fn nbd_limits(config: &GatewayConfig) -> Limits {
    let defaults = Limits::default();
    Limits {
        connections_max: config.nbd_connections_max,
        connections_per_export_max: defaults.connections_per_export_max.max(config.nbd_connections_max / 4),
        shutdown_grace: SHUTDOWN_GRACE,
        refuses_at_shutdown: config.nbd_refuse_at_shutdown,
        ..defaults
    }
}

//! Tells the cluster where this gateway listens for iSCSI or NVMe/TCP.

use super::TRIES;
use crate::clients::Clients;
use crate::error::GatewayError;
use crate::guests::Guests;
use crate::outage::outlast;
use ashlar_client::Gateway;
use ashlar_types::control::ControlError;
use ashlar_types::iscsi::IscsiGateway;
use ashlar_types::nvme::Fabric;
use ashlar_types::records::Condition;
use ashlar_types::{BootId, ClusterId};
use ashlar_wire_control::records::{self, Versioned};
use ashlar_wire_control::{ControlClient, ControlClientError};
use std::collections::BTreeSet;

/// A gateway process as the server of one protocol.
#[derive(Clone)]
pub struct Portal {
    pub fabric: Fabric,
    pub gateway: Gateway,
    pub control: ControlClient,
    pub clients: Clients,
    pub guests: Guests,
    pub name: String,
    pub boot: BootId,
}

impl Portal {
    pub fn cluster(&self) -> ClusterId {
        self.gateway.cluster().id()
    }

    fn key(&self) -> String {
        format!("{}{}", self.fabric.gateways_prefix(), self.name)
    }

    /// Returns the gateway's group number, which it keeps and no other gateway has. Without an address the last one
    /// stays, so that a restart does not look like a gateway without this protocol.
    pub async fn register(&self, address: Option<&str>) -> Result<u16, GatewayError> {
        let is_outage = |error: &GatewayError| matches!(error, GatewayError::Control(error) if error.is_outage());
        outlast("registering a portal", is_outage, || self.try_register(address)).await
    }

    async fn try_register(&self, address: Option<&str>) -> Result<u16, GatewayError> {
        let (prefix, mut tries) = (self.fabric.gateways_prefix(), 0);
        loop {
            let (since, known) = records::all_at::<IscsiGateway>(&self.control, prefix).await?;
            let own = known.iter().find(|kept| kept.value.name == self.name);
            let taken: BTreeSet<u16> = known.iter().map(|kept| kept.value.group).collect();
            let free = (1..=u16::MAX).find(|group| !taken.contains(group));
            let group = own.map(|kept| kept.value.group).or(free).ok_or(GatewayError::TooManyPortals)?;
            let address = address.or(own.map(|kept| kept.value.address.as_str())).unwrap_or_default().to_owned();
            let entry = IscsiGateway { name: self.name.clone(), boot: self.boot, address, group };
            let mut change = records::put(&self.key(), own.map(|kept| kept.revision), &entry)?;
            if own.is_none() {
                // Otherwise two new gateways could take the same number.
                change.conditions.push(Condition::Unchanged { prefix: prefix.into(), since });
            }
            match records::change(&self.control, change).await {
                Err(ControlClientError::Refused(ControlError::Conflict(_))) if tries < TRIES => tries += 1,
                changed => return Ok(changed.map(|_| group)?),
            }
        }
    }

    /// Clears the address of a gateway that no longer serves the protocol. It keeps its group number.
    pub async fn withdraw(&self) {
        let cleared = async {
            let known: Option<Versioned<IscsiGateway>> = records::one(&self.control, &self.key()).await?;
            if let Some(Versioned { revision, value }) = known.filter(|known| !known.value.address.is_empty()) {
                let entry = IscsiGateway { address: String::new(), ..value };
                records::change(&self.control, records::put(&self.key(), Some(revision), &entry)?).await?;
            }
            Ok::<_, GatewayError>(())
        };
        if let Err(error) = cleared.await {
            tracing::warn!(
                error = %error.one_line(),
                "cannot unregister this gateway's {} portal; the cluster may still list it",
                self.fabric
            );
        }
    }
}

//! Reads and changes the records of [`ashlar_trust::administrators`]. Changes need the `admin` role or a ticket.

use crate::MetadataService;
use crate::records::{self, RecordsError};
use ashlar_trust::administrators::{ADMINISTRATORS, Administrator, Ticket, TicketRecord};
use ashlar_trust::unix_now;
use ashlar_types::records::RecordsChange;

/// Lets a user administer the cluster with a password, and ends the user's earlier tickets.
pub async fn authorize(service: &dyn MetadataService, administrator: &Administrator) -> Result<(), RecordsError> {
    let change = RecordsChange { conditions: Vec::new(), ..records::put(&administrator.key(), None, administrator)? };
    records::change(service, change).await?;
    Ok(())
}

/// Deletes the record of an administrator or of a ticket, if it exists.
pub async fn revoke(service: &dyn MetadataService, key: &str) -> Result<(), RecordsError> {
    records::change(service, RecordsChange { delete: vec![records::key(key)?], ..RecordsChange::default() }).await?;
    Ok(())
}

pub async fn list(service: &dyn MetadataService) -> Result<Vec<Administrator>, RecordsError> {
    let found = records::all::<Administrator>(service, ADMINISTRATORS).await?;
    Ok(found.into_iter().map(|record| record.value).collect())
}

/// Returns the administrator who holds a ticket, or `None` if the ticket is unknown, expired or revoked.
pub async fn holder(service: &dyn MetadataService, ticket: &Ticket) -> Result<Option<Administrator>, RecordsError> {
    let issued = records::one::<TicketRecord>(service, &ticket.key()).await?.map(|record| record.value);
    let Some(issued) = issued.filter(|issued| unix_now() < issued.expires_at) else { return Ok(None) };
    let holder = records::one::<Administrator>(service, &issued.administrator).await?;
    Ok(holder.filter(|record| record.revision == issued.revision).map(|record| record.value))
}

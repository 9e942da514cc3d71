//! Documents that commands and gateways keep with the metadata service, as JSON in its records (`ashlar_types::records`).

use crate::error::GatewayError;
use ashlar_types::Revision;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::records::{Condition, Record, RecordKey, RecordsChange};
use ashlar_wire_control::ControlClient;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A document, and the revision of the change that put it last.
#[derive(Clone, Debug)]
pub struct Kept<T> {
    pub revision: Revision,
    pub value: T,
}

/// Those whose keys begin with `prefix`, by key.
pub async fn all<T: DeserializeOwned>(control: &ControlClient, prefix: &str) -> Result<Vec<Kept<T>>, GatewayError> {
    all_at(control, prefix).await.map(|(_, found)| found)
}

/// And since when, for [`Condition::Unchanged`], what comes later is not among them.
pub async fn all_at<T: DeserializeOwned>(
    control: &ControlClient,
    prefix: &str,
) -> Result<(Revision, Vec<Kept<T>>), GatewayError> {
    let (mut found, mut since) = (Vec::new(), None);
    let mut after: Option<RecordKey> = None;
    loop {
        let request = ControlRequest::RecordsOf { prefix: prefix.to_owned(), after: after.take() };
        let page = match control.request(request).await? {
            ControlReply::Records(page) => page,
            reply => return Err(GatewayError::unexpected("records", &reply)),
        };
        let since = *since.get_or_insert(page.revision);
        if page.more {
            after = page.records.last().map(|record| record.key.clone());
        }
        for record in &page.records {
            found.push(read(record)?);
        }
        if after.is_none() {
            return Ok((since, found));
        }
    }
}

pub async fn one<T: DeserializeOwned>(control: &ControlClient, key: &str) -> Result<Option<Kept<T>>, GatewayError> {
    let request = ControlRequest::RecordsOf { prefix: key.to_owned(), after: None };
    match control.request(request).await? {
        // By key, so the one that is nothing but the beginning is the first.
        ControlReply::Records(page) => {
            page.records.first().filter(|record| record.key.as_str() == key).map(read).transpose()
        }
        reply => Err(GatewayError::unexpected("records", &reply)),
    }
}

fn read<T: DeserializeOwned>(record: &Record) -> Result<Kept<T>, GatewayError> {
    let value = serde_json::from_slice(&record.value);
    let value = value.map_err(|source| GatewayError::Document { key: record.key.to_string(), source })?;
    Ok(Kept { revision: record.revision, value })
}

/// `key`: of printable ASCII without spaces, at most 255 bytes.
pub fn key(key: &str) -> Result<RecordKey, GatewayError> {
    Ok(RecordKey::new(key)?)
}

/// A change that puts a document where the one that is known still is, or none.
pub fn put<T: Serialize>(at: &str, present: Option<Revision>, value: &T) -> Result<RecordsChange, GatewayError> {
    let key = key(at)?;
    let value = serde_json::to_vec(value).expect("our own structures have a JSON form");
    let condition = Condition::At { key: key.clone(), revision: present.unwrap_or_default() };
    Ok(RecordsChange { conditions: vec![condition], put: vec![(key, value)], ..RecordsChange::default() })
}

/// What the command was answered that the change carried, if it carried one.
pub async fn change(
    control: &ControlClient,
    change: RecordsChange,
) -> Result<(Revision, Option<ControlReply>), GatewayError> {
    match control.request(ControlRequest::RecordsChange(Box::new(change))).await? {
        ControlReply::RecordsChanged { revision, reply } => Ok((revision, reply.map(|reply| *reply))),
        reply => Err(GatewayError::unexpected("records change", &reply)),
    }
}

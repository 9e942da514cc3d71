//! Reads and changes the records of the metadata service (`ashlar_types::records`), as bytes or as JSON documents.

use crate::{ControlClientError, MetadataService};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::records::{Condition, Record, RecordKey, RecordKeyError, RecordsChange, RecordsDelta};
use ashlar_types::{BoxFuture, Revision};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecordsError {
    #[error(transparent)]
    Control(#[from] ControlClientError),
    /// The record was written by a newer version, or is damaged.
    #[error("the cluster's record {key} is not readable: {source}")]
    Unreadable { key: RecordKey, source: serde_json::Error },
    #[error(transparent)]
    Key(#[from] RecordKeyError),
}

/// A document, and the revision of the change that put it last.
#[derive(Clone, Debug)]
pub struct Versioned<T> {
    pub revision: Revision,
    pub value: T,
}

/// The result of a transaction.
#[derive(Clone, Debug)]
pub struct Changed {
    /// The revision of the records that were put.
    pub revision: Revision,
    /// The reply to the transaction's command, if it had one.
    pub reply: Option<ControlReply>,
}

/// Visits the records whose keys begin with `prefix`, by key. `call` does all I/O, so a core can use this too.
///
/// Returns the first page's revision: a [`Condition::Unchanged`] since then also catches a change between two pages.
pub async fn scan<E, F: Future<Output = Result<RecordsDelta, E>>>(
    call: impl Fn(ControlRequest) -> F,
    prefix: &str,
    mut visit: impl FnMut(Record),
) -> Result<Revision, E> {
    let (mut since, mut after) = (None, None);
    loop {
        let page = call(ControlRequest::RecordsOf { prefix: prefix.to_owned(), after }).await?;
        let since = *since.get_or_insert(page.revision);
        after = page.records.last().filter(|_| page.more).map(|record| record.key.clone());
        page.records.into_iter().for_each(&mut visit);
        if after.is_none() {
            return Ok(since);
        }
    }
}

/// Collects what [`scan`] visits.
pub fn list<'a>(
    service: &'a dyn MetadataService,
    prefix: &'a str,
) -> BoxFuture<'a, Result<(Revision, Vec<Record>), ControlClientError>> {
    Box::pin(async move {
        let mut found = Vec::new();
        let since = scan(|request| service.call(request), prefix, |record| found.push(record)).await?;
        Ok((since, found))
    })
}

/// Returns the record with exactly this key.
pub fn get<'a>(
    service: &'a dyn MetadataService,
    key: &'a str,
) -> BoxFuture<'a, Result<Option<Record>, ControlClientError>> {
    Box::pin(async move { get_with(|request| service.call(request), key).await })
}

/// Like [`get`], for a caller that has its own way to the leader.
pub async fn get_with<E, F: Future<Output = Result<RecordsDelta, E>>>(
    call: impl FnOnce(ControlRequest) -> F,
    key: &str,
) -> Result<Option<Record>, E> {
    // A key sorts before all that it is a prefix of, so one page is enough.
    let page = call(ControlRequest::RecordsOf { prefix: key.to_owned(), after: None }).await?;
    Ok(page.records.into_iter().next().filter(|record| record.key.as_str() == key))
}

/// Returns the documents whose keys begin with `prefix`, by key.
pub async fn all<T: DeserializeOwned>(
    service: &dyn MetadataService,
    prefix: &str,
) -> Result<Vec<Versioned<T>>, RecordsError> {
    Ok(all_at(service, prefix).await?.1)
}

/// Like [`all`], with the revision that [`scan`] returns.
pub async fn all_at<T: DeserializeOwned>(
    service: &dyn MetadataService,
    prefix: &str,
) -> Result<(Revision, Vec<Versioned<T>>), RecordsError> {
    let (since, found) = list(service, prefix).await?;
    Ok((since, found.into_iter().map(decode).collect::<Result<_, _>>()?))
}

/// Returns the document with exactly this key.
pub async fn one<T: DeserializeOwned>(
    service: &dyn MetadataService,
    key: &str,
) -> Result<Option<Versioned<T>>, RecordsError> {
    get(service, key).await?.map(decode).transpose()
}

fn decode<T: DeserializeOwned>(Record { key, revision, value }: Record) -> Result<Versioned<T>, RecordsError> {
    let value = serde_json::from_slice(&value).map_err(|source| RecordsError::Unreadable { key, source })?;
    Ok(Versioned { revision, value })
}

/// Fails unless `key` has 1 to 255 bytes of printable ASCII without spaces.
pub fn key(key: &str) -> Result<RecordKey, RecordsError> {
    Ok(RecordKey::new(key)?)
}

/// Returns a transaction that puts a document if its record still has the revision `present`, or still does not exist.
pub fn put<T: Serialize>(at: &str, present: Option<Revision>, value: &T) -> Result<RecordsChange, RecordsError> {
    let key = key(at)?;
    let value = serde_json::to_vec(value).expect("our own structures have a JSON form");
    let condition = Condition::At { key: key.clone(), revision: present.unwrap_or_default() };
    Ok(RecordsChange { conditions: vec![condition], put: vec![(key, value)], ..RecordsChange::default() })
}

/// Commits a transaction.
pub fn change(
    service: &dyn MetadataService,
    change: RecordsChange,
) -> BoxFuture<'_, Result<Changed, ControlClientError>> {
    Box::pin(async move { service.call(ControlRequest::RecordsChange(Box::new(change))).await })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplyFuture;

    /// Serves `a/1` and `a/2` on a page each, at rising revisions.
    struct TwoPages;

    impl MetadataService for TwoPages {
        fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
            let more = matches!(request, ControlRequest::RecordsOf { after: None, .. });
            let number = if more { 1 } else { 2 };
            let (key, revision) = (key(&format!("a/{number}")).unwrap(), Revision(number));
            let records = vec![Record { key, revision, value: number.to_string().into() }];
            let page = RecordsDelta { revision, records, more, ..RecordsDelta::default() };
            Box::pin(async { Ok(ControlReply::Records(page)) })
        }
    }

    #[tokio::test]
    async fn a_list_has_all_pages_and_the_revision_of_the_first() {
        let (since, found) = all_at::<u64>(&TwoPages, "a/").await.unwrap();
        assert_eq!((since, found.iter().map(|document| document.value).collect()), (Revision(1), vec![1, 2]));
    }

    #[tokio::test]
    async fn a_document_needs_its_exact_key_and_type() {
        assert_eq!(one::<u64>(&TwoPages, "a/1").await.unwrap().unwrap().value, 1);
        assert!(one::<u64>(&TwoPages, "a/").await.unwrap().is_none());
        assert!(matches!(one::<String>(&TwoPages, "a/1").await, Err(RecordsError::Unreadable { .. })));
    }
}

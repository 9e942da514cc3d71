//! Reads names from the metadata service: a few records for a short text, and whole tables for a long one.

use super::mention::mentions;
use super::{Kind, Names, Object, Presence};
use ashlar_types::control::{ControlRequest, VolumeInfo};
use ashlar_types::records::{Record, RecordsDelta};
use ashlar_wire_control::{ControlClientError, MetadataService, records};
use serde::Deserialize;
use std::collections::{BTreeMap, HashSet};

/// Beyond this many single reads, reading the whole table is faster.
const LOOKUPS_MAX: usize = 200;
/// The CSI plugin and the Cinder driver have UUIDs in their names, and put the user's name into this metadata key.
const GIVEN_NAME_KEY: &str = "ashlar.given_name";

type Table = (&'static str, Presence);
type Result = std::result::Result<(), ControlClientError>;

/// What need not be read again.
#[derive(Debug, Default)]
pub(super) struct Fetched {
    begun: HashSet<&'static str>,
    complete: HashSet<&'static str>,
    words: HashSet<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    name: Option<String>,
    project_id: Option<String>,
    volume_id: Option<String>,
    cluster_name: Option<String>,
    pool: Option<String>,
    metadata: BTreeMap<String, String>,
}

impl Names {
    /// Whether [`Names::fetch`] has anything to read for this text.
    pub fn lacks(&self, text: &str) -> bool {
        mentions(text).iter().any(|mention| !self.fetched.words.contains(mention.word))
    }

    /// Reads the names that a text needs. Each is tried once, and what was read before an error is kept.
    pub async fn fetch(&mut self, service: &dyn MetadataService, text: &str) -> Result {
        let mut new = mentions(text);
        new.retain(|mention| self.fetched.words.insert(mention.word.to_owned()));
        for kind in Kind::ALL {
            let ids = new.iter().filter(|mention| mention.kind == kind).map(|mention| mention.id.to_owned());
            self.fetch_ids(service, kind, ids.collect()).await?;
        }
        // After `cinder manage`, only the volume's owner leads to its record.
        let is_live = |word: &str| self.get(word).is_some_and(|object| object.presence == Presence::Live);
        let unknown: Vec<_> = new.iter().filter(|it| it.kind == Kind::Volume && !is_live(it.word)).collect();
        for mention in if self.fetched.complete.contains("volume/") { Vec::new() } else { unknown } {
            let Ok(name) = mention.word.parse() else { continue };
            let shown = service.call::<VolumeInfo>(ControlRequest::VolumeShow { name }).await;
            if let Some(owner) = shown.ok().and_then(|volume| volume.owner) {
                self.fetch_ids(service, Kind::Volume, vec![owner.id]).await?;
            }
        }
        let projects: HashSet<_> = new.iter().filter_map(|it| self.get(it.word)?.project_id.clone()).collect();
        self.fetch_ids(service, Kind::Project, projects.into_iter().collect()).await
    }

    /// Reads all names of these kinds and of projects, as a search by name needs.
    pub async fn fetch_all(&mut self, service: &dyn MetadataService, kinds: &[Kind]) -> Result {
        for kind in kinds.iter().chain(&[Kind::Project]) {
            for table in kind.tables() {
                self.fetch_table(service, *kind, *table).await?;
            }
        }
        Ok(())
    }

    async fn fetch_ids(&mut self, service: &dyn MetadataService, kind: Kind, mut ids: Vec<String>) -> Result {
        for &table in kind.tables() {
            let prefix = table.0;
            ids.retain(|id| self.get(&format!("{}-{id}", kind.word())).is_none_or(|it| it.presence > table.1));
            if ids.len() > LOOKUPS_MAX {
                self.fetch_table(service, kind, table).await?;
            } else if !ids.is_empty() && self.fetched.begun.insert(prefix) {
                // In most clusters one page is the whole table, which also reveals the duplicate names.
                let request = ControlRequest::RecordsOf { prefix: prefix.to_owned(), after: None };
                let page: RecordsDelta = service.call(request).await?;
                self.fetched.complete.extend((!page.more).then_some(prefix));
                page.records.iter().for_each(|record| self.insert_record(kind, table, record));
            }
            if self.fetched.complete.contains(prefix) {
                continue;
            }
            for id in &ids {
                if let Some(record) = records::get(service, &format!("{prefix}{id}")).await? {
                    self.insert_record(kind, table, &record);
                }
            }
        }
        Ok(())
    }

    async fn fetch_table(&mut self, service: &dyn MetadataService, kind: Kind, table: Table) -> Result {
        if !self.fetched.complete.contains(table.0) {
            records::scan(|request| service.call(request), table.0, |it| self.insert_record(kind, table, &it)).await?;
            self.fetched.begun.insert(table.0);
            self.fetched.complete.insert(table.0);
        }
        Ok(())
    }

    /// Skips an unreadable record, whose object then keeps its cluster name.
    fn insert_record(&mut self, kind: Kind, (prefix, presence): Table, record: &Record) {
        let Some(id) = record.key.as_str().strip_prefix(prefix) else { return };
        let Ok(stored) = serde_json::from_slice::<Stored>(&record.value) else { return };
        let Stored { name, project_id, volume_id, cluster_name, pool, metadata } = stored;
        // A volume that no pool holds has no claim to its name in the cluster.
        let cluster_name = cluster_name.filter(|_| pool.as_deref() != Some(""));
        let named = Object::new(kind, id, metadata.get(GIVEN_NAME_KEY).or(name.as_ref()).map(String::as_str));
        self.insert(Object { presence, project_id, volume_id, cluster_name, ..named });
    }
}

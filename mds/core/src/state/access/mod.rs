//! Who may use the cluster, the records of the volume API, and who did what.

pub(super) mod audit;
pub(super) mod capability;
pub(super) mod holders;
pub(super) mod records;

use super::format::fields::stored_fields;
use ashlar_types::Revision;
use ashlar_types::records::RecordKey;
use records::Records;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Access {
    data_access: capability::DataAccess,
    /// From level 8.
    default_tls: capability::DefaultTls,
    records: Records,
    trail: audit::Trail,
    /// The leader's time for the audited command that is being applied. `None` between commands.
    asked_at: Option<u64>,
}

stored_fields!(Access {
    required data_access,
    optional default_tls,
    required records,
    required trail,
} except { asked_at });

impl Access {
    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    pub(super) fn put_record(&mut self, revision: Revision, key: RecordKey, value: Vec<u8>) {
        self.records.put(revision, key, value);
    }

    pub(super) fn newest_audit_time(&self) -> u64 {
        self.trail.newest_time()
    }

    /// The leader's time for the command that is being applied, or the newest known time if it is not audited.
    pub(super) fn command_time(&self) -> u64 {
        self.asked_at.unwrap_or_else(|| self.trail.newest_time())
    }
}

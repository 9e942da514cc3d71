//! The lock that a repository gives every new backup. The file `lock-policy` has it as JSON, in the form of a record.

use super::{Repository, RepositoryError};
use ashlar_types::BoxFuture;
use ashlar_types::lock::LockRule;
use object_store::path::Path;

const FILE: &str = "lock-policy";

impl Repository {
    /// An unreadable policy is an error, because backups would otherwise go without their locks unnoticed.
    pub async fn lock_policy(&self) -> Result<Option<LockRule>, RepositoryError> {
        let rule = match self.text(&Path::from(FILE)).await {
            Ok(text) => serde_json::from_str(&text).ok().and_then(|rule: LockRule| rule.check().ok()),
            Err(RepositoryError::Missing { .. }) => return Ok(None),
            Err(error) if error.is_damage() => None,
            Err(error) => return Err(error),
        };
        rule.map(Some).ok_or(RepositoryError::Policy)
    }

    /// Existing backups keep their locks.
    pub async fn set_lock_policy(&self, rule: Option<LockRule>) -> Result<(), RepositoryError> {
        let (cipher, path) = (self.cipher().await?, Path::from(FILE));
        let Some(rule) = rule else { return self.delete(vec![path]).await };
        self.require_object_lock().await?;
        self.put_record(&cipher, &path, &serde_json::to_string(&rule).expect("a word and a number")).await
    }

    /// Decides how a new backup is locked. It fails if that cannot be done, so call it before the upload.
    pub fn lock_rule(&self, requested: Option<LockRule>) -> BoxFuture<'_, Result<Option<LockRule>, RepositoryError>> {
        Box::pin(async move {
            let rule = stricter(requested, self.lock_policy().await?)?;
            if let Some(rule) = rule {
                self.prepare_lock(rule).await?;
            }
            Ok(rule)
        })
    }
}

/// Joining the mode of one to the duration of the other would give a compliance lock that nobody has asked for.
fn stricter(requested: Option<LockRule>, policy: Option<LockRule>) -> Result<Option<LockRule>, RepositoryError> {
    let covers = |a: LockRule, b: LockRule| a.mode >= b.mode && a.seconds >= b.seconds;
    match (requested, policy) {
        (Some(requested), Some(policy)) if covers(policy, requested) => Ok(Some(policy)),
        (Some(requested), Some(policy)) if !covers(requested, policy) => Err(RepositoryError::AgainstPolicy(policy)),
        _ => Ok(requested.or(policy)),
    }
}

//! Files and ports that only some features need. A missing one disables its feature until it appears, and health says so.

use crate::error::DaemonError;
use ashlar_admin_api::findings;
use ashlar_types::error_text::reasons;
use ashlar_types::monitoring::DaemonId;
use ashlar_wire_control::ControlClient;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RETRY_PERIOD: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Default)]
pub(super) struct Resources {
    /// Each cause by its effect.
    missing: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Resources {
    /// Passes the result of `open` to `ready`: before returning if it succeeds at once, and otherwise as soon as a retry
    /// does. `effect` says what does not work until then.
    pub(super) async fn acquire<T: Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        effect: &'static str,
        open: impl Fn() -> Result<T, DaemonError> + Clone + Send + 'static,
        ready: impl FnOnce(T) -> F + Send + 'static,
    ) {
        match open() {
            Ok(resource) => return ready(resource).await,
            Err(error) => self.set(effect, Some(error.one_line())),
        }
        let resources = self.clone();
        tokio::spawn(async move {
            let resource = loop {
                tokio::time::sleep(RETRY_PERIOD).await;
                let open = open.clone();
                // A file may be on a share that hangs.
                match tokio::task::spawn_blocking(move || open().map_err(|error| error.one_line())).await {
                    Ok(Ok(resource)) => break resource,
                    Ok(Err(cause)) => resources.set(effect, Some(cause)),
                    // The runtime is shutting down.
                    Err(_) => return,
                }
            };
            ready(resource).await;
            resources.set(effect, None);
        });
    }

    /// For something that is opened anew at each use, and so can also vanish later.
    pub(super) fn watch(
        &self,
        effect: &'static str,
        check: impl Fn() -> Result<(), DaemonError> + Clone + Send + 'static,
    ) {
        let resources = self.clone();
        tokio::spawn(async move {
            loop {
                let check = check.clone();
                let mut checked = tokio::task::spawn_blocking(move || check().err().map(|error| error.one_line()));
                let cause = match tokio::time::timeout(CHECK_TIMEOUT, &mut checked).await {
                    Ok(cause) => cause,
                    Err(_) => {
                        resources.set(effect, Some("a share does not respond".to_owned()));
                        // A second check would only block a second thread.
                        checked.await
                    }
                };
                // The runtime is shutting down.
                let Ok(cause) = cause else { return };
                resources.set(effect, cause);
                tokio::time::sleep(RETRY_PERIOD).await;
            }
        });
    }

    /// Records and logs that `effect` has begun, has another cause, or has ended.
    pub(super) fn set(&self, effect: &str, cause: Option<String>) {
        let previous = match &cause {
            Some(cause) => self.missing().insert(effect.to_owned(), cause.clone()),
            None => self.missing().remove(effect),
        };
        if previous == cause {
            return;
        }
        match cause {
            Some(cause) => tracing::error!(cause, "{effect}"),
            None => tracing::info!(resolved = effect, "a missing resource is available again"),
        }
    }

    /// The first report also withdraws that of the previous process.
    pub(super) async fn keep_reported(self, control: ControlClient, instance: DaemonId) {
        let mut reported = None;
        loop {
            let missing = self.missing().clone();
            if reported.as_ref() != Some(&missing) {
                match findings::report_missing(&control, &instance, &missing).await {
                    Ok(()) => reported = Some(missing),
                    Err(error) => tracing::debug!(error = reasons(&error), "cannot report the missing resources"),
                }
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    fn missing(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::read_password;

    #[tokio::test]
    async fn a_missing_file_is_listed_until_it_appears_and_is_used_then() {
        let directory = tempfile::tempdir().expect("a directory");
        let (resources, path) = (Resources::default(), directory.path().join("password"));
        let (file, (sender, mut received)) = (path.clone(), tokio::sync::oneshot::channel());
        let ready = move |passwords: Vec<String>| async move { sender.send(passwords).expect("awaited") };
        resources.acquire("nothing is sent", move || read_password(&file), ready).await;
        assert!(resources.missing()["nothing is sent"].contains("No such file"));
        assert!(received.try_recv().is_err());

        std::fs::write(&path, "secret").expect("written");
        assert_eq!(received.await.expect("it is retried"), ["secret"]);
        assert!(resources.missing().is_empty());
    }
}

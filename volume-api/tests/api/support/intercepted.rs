//! A link to the cluster on which a test can refuse the API's commands, or act just before them.

use super::TestCluster;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::{MetadataService, ReplyFuture};
use std::sync::{Arc, Mutex};

type Hook = Box<dyn FnMut(&ControlRequest) -> Result<(), ControlError> + Send>;

/// Calls a hook before each command of the API reaches the cluster.
pub struct Intercepted(Arc<TestCluster>, Mutex<Hook>);

impl Intercepted {
    pub fn new(cluster: Arc<TestCluster>) -> Arc<Intercepted> {
        Arc::new(Intercepted(cluster, Mutex::new(Box::new(|_| Ok(())))))
    }

    pub fn set(&self, hook: impl FnMut(&ControlRequest) -> Result<(), ControlError> + Send + 'static) {
        *self.1.lock().expect("no panic") = Box::new(hook);
    }

    pub fn refuse(&self, is_meant: fn(&ControlRequest) -> bool) {
        self.set(move |command| match is_meant(command) {
            true => Err(ControlError::WrongState("refused by the test".to_owned())),
            false => Ok(()),
        });
    }
}

impl MetadataService for Intercepted {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        if let ControlRequest::RecordsChange(change) = &request
            && let Some(command) = &change.command
            && let Err(refusal) = self.1.lock().expect("no panic")(command)
        {
            return Box::pin(async { Err(refusal.into()) });
        }
        self.0.request(request)
    }
}

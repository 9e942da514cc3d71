//! The keys with which this OSD verifies capabilities and signs its own hellos (docs/internals/replication.md#fencing).
//! The view says which key is current; the keys themselves are asked for, and kept in memory only.
//! Z1: before the first view nobody is let in, since it is not known yet whether signatures are needed.

use crate::env::Env;
use ashlar_types::capability::{KeyRing, Signature};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{ClusterId, Duration, KeyNumber, PgId, Tick};
use ashlar_wire::{Claim, Rejection};

/// An unanswered question is repeated after the first time, then ever later up to the second.
const ASK_AGAIN_MIN: Duration = Duration::from_millis(50);
const ASK_AGAIN_MAX: Duration = Duration::from_millis(1000);

/// Who is let in.
#[derive(Debug)]
pub(crate) enum Admission {
    /// Z1, or the cluster has keys and this OSD has none of them yet.
    Nobody,
    /// The cluster is new, and its leader has not created the first keys yet.
    Anybody,
    Signed(KeyRing),
}

impl Admission {
    /// Gives the key that vouches for the claim, where one is needed.
    pub(crate) fn verify(
        &self,
        cluster: ClusterId,
        proof: Option<(Claim<'_>, Signature)>,
    ) -> Result<Option<KeyNumber>, Rejection> {
        match (self, proof) {
            (Admission::Nobody, _) | (Admission::Anybody, Some(_)) => Err(Rejection::UnknownKey),
            (Admission::Anybody, None) => Ok(None),
            (Admission::Signed(_), None) => Err(Rejection::Forged),
            (Admission::Signed(keys), Some((claim, signature))) => {
                claim.verify(cluster, keys, &signature).map(|()| Some(signature.key))
            }
        }
    }
}

/// Fetches the keys whenever the view names another one.
#[derive(Debug, Default)]
pub(crate) struct KeyFetch {
    named: Option<KeyNumber>,
    asking: Option<Asking>,
}

#[derive(Debug)]
struct Asking {
    /// Answers to requests before this one may be older than the view.
    first: u64,
    again_at: Tick,
    pause: Duration,
}

impl KeyFetch {
    pub(crate) fn on_view(&mut self, env: &mut Env) {
        let named = env.view.data_path.key;
        env.net.on_demand(named.is_some());
        if std::mem::replace(&mut self.named, named) != named {
            self.asking = named.map(|_| ask(ASK_AGAIN_MIN, env));
        }
    }

    pub(crate) fn act(&mut self, env: &mut Env) {
        if let Some(asking) = self.asking.as_mut().filter(|asking| asking.again_at <= env.now) {
            *asking = Asking { first: asking.first, ..ask(Duration(asking.pause.0 * 2).min(ASK_AGAIN_MAX), env) };
        }
    }

    pub(crate) fn on_answer(&mut self, number: u64, answer: &Result<ControlReply, ControlError>, env: &mut Env) {
        if let Ok(ControlReply::CapabilityKeys(keys)) = answer
            && self.asking.take_if(|asking| asking.first <= number).is_some()
        {
            env.net.on_keys(keys.clone(), &mut env.actions);
        }
    }
}

fn ask(pause: Duration, env: &mut Env) -> Asking {
    // No PG has this id: the timer only brings `poll` here again.
    env.wake_in(PgId::default(), pause);
    Asking { first: env.control(ControlRequest::CapabilityKeys), again_at: env.now + pause, pause }
}

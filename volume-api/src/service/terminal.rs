//! Gives a token to a terminal that a user has approved in the dashboard.

use super::identity::{ANONYMOUS, TOKEN_AGE, new_claims};
use super::{Identity, Service, Wanted};
use crate::core::Fault;
use crate::core::identity::access::{self, Access};
use crate::core::identity::terminal::{self, Approval};
use crate::core::identity::token::Revoked;
use ashlar_wire_control::on_behalf_of;

impl Identity {
    /// `token` is that of the user's session, and `code` what the user has read off the terminal.
    pub async fn approve_terminal(&self, token: &str, code: &str) -> Result<(), Fault> {
        let by = self.access(token).await?.claims;
        self.service().change(|draft| terminal::approve(draft, &by, code)).await?;
        Ok(())
    }

    /// Returns the terminal's token once, and `None` while no user has approved the code of its secret.
    pub async fn redeem_terminal(&self, secret: &str) -> Result<Option<(String, Access)>, Fault> {
        let (code, mut claims) = (terminal::code_of(secret)?, new_claims());
        // Anybody may poll, so polling must not load the metadata service.
        let approved =
            self.service().read_lately(TOKEN_AGE, |state| terminal::pending(state, &code, Service::now()).is_some());
        if !approved.await? {
            return Ok(None);
        }
        let redeemed = self.service().change(|draft| {
            let (state, now) = (draft.state(), draft.now());
            let by = terminal::pending(state, &code, now).ok_or_else(Fault::unauthorized)?.by.clone();
            draft.delete::<Approval>(&code);
            let is_signed_out = state.get::<Revoked>(&by.audit_id).is_some();
            Ok(access::of(state, by, now).filter(|_| !is_signed_out))
        });
        let ended = || Fault::new(401, "The session that approved this terminal has ended. Sign in again.");
        let by = on_behalf_of(ANONYMOUS.to_owned(), redeemed).await?.value.ok_or_else(ended)?.claims;
        claims.user_id = by.user_id;
        claims.methods = [by.methods, vec![terminal::METHOD.to_owned()]].concat();
        self.give_token(claims, Wanted::Scope(by.scope)).await.map(Some)
    }
}

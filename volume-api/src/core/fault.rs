//! Refusals as the Block Storage API words them: `{"<name>": {"code": N, "message": "..."}}`, the name by the code.

use ashlar_types::control::ControlError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Fault {
    pub code: u16,
    pub message: String,
}

impl Fault {
    pub fn new(code: u16, message: impl Into<String>) -> Fault {
        Fault { code, message: message.into() }
    }

    /// Also what is in the wrong state for a request: the API says 400 there, hardly ever 409.
    pub fn bad_request(message: impl Into<String>) -> Fault {
        Fault::new(400, message)
    }

    /// A field of a request has a word that is not among those allowed.
    pub fn invalid_value(field: &str, word: &str) -> Fault {
        Fault::bad_request(format!("Invalid input for field/attribute {field}. Value: {word:.100}."))
    }

    pub fn unauthorized() -> Fault {
        Fault::new(401, "The request you have made requires authentication.")
    }

    /// The code is keystonemiddleware's, which treats the token as invalid for this request.
    pub fn outside_access_rules() -> Fault {
        Fault::new(401, "The access rules of the application credential do not allow this request.")
    }

    /// `rule`: the name of the policy, as `volume:create`.
    pub fn forbidden(rule: &str) -> Fault {
        Fault::new(403, format!("Policy doesn't allow {rule} to be performed."))
    }

    /// `what` is absent, or belongs to somebody who shall not be told apart from nobody.
    pub fn not_found(what: &str, id: &str) -> Fault {
        // Bounded: the id is whatever stood in the path.
        Fault::new(404, format!("{what} {id:.255} could not be found."))
    }

    /// A path or method that the asked microversion doesn't have.
    pub fn no_such_resource() -> Fault {
        Fault::new(404, "The resource could not be found.")
    }

    pub fn conflict(message: impl Into<String>) -> Fault {
        Fault::new(409, message)
    }

    pub fn over_quota(message: impl Into<String>) -> Fault {
        Fault::new(413, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Fault {
        Fault::new(503, message)
    }

    /// The key of the body.
    pub fn name(&self) -> &'static str {
        match self.code {
            400 => "badRequest",
            401 => "unauthorized",
            403 => "forbidden",
            404 => "itemNotFound",
            405 => "badMethod",
            409 => "conflictingRequest",
            413 => "overLimit",
            415 => "badMediaType",
            501 => "notImplemented",
            503 => "serviceUnavailable",
            _ => "computeFault",
        }
    }
}

/// What the cluster refuses of a request that the API found right. Its texts say what to do.
impl From<ControlError> for Fault {
    fn from(error: ControlError) -> Fault {
        let code = match &error {
            ControlError::NotFound { .. } => 404,
            ControlError::Exists { .. } | ControlError::WrongEpoch { .. } => 409,
            ControlError::Invalid(_) | ControlError::WrongState(_) | ControlError::Attached { .. } => 400,
            ControlError::Limit(_) => 413,
            _ => 503,
        };
        Fault::new(code, error.to_string())
    }
}

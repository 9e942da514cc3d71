//! Display names for the cluster names in other replies, which scripts rely on.

use crate::http::{Call, Query};
use axum::Json;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Wanted {
    /// Names or messages, one on each line.
    text: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub struct NamedText {
    text: String,
}

/// Replaces generated names such as `volume-UUID` in a text with `PROJECT/NAME`, except within commands.
#[utoipa::path(get, path = "/names", params(Wanted), responses((status = 200, body = NamedText)))]
pub async fn show_names(call: Call, Query(wanted): Query<Wanted>) -> Json<NamedText> {
    Json(NamedText { text: call.admin.monitor.names().await.replace(&wanted.text.unwrap_or_default()) })
}

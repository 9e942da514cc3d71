//! Sends browsers from `/` to the dashboard. OpenStack clients get the volume API's version document there.

use super::DASHBOARD_PATH;
use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Redirect, Response};

pub fn redirect_browsers(routes: Router) -> Router {
    routes.layer(from_fn(choose))
}

async fn choose(request: Request, next: Next) -> Response {
    if request.uri().path() != "/" {
        return next.run(request).await;
    }
    let mut response = if request.method().is_safe() && is_browser(request.headers()) {
        Redirect::temporary(DASHBOARD_PATH).into_response()
    } else {
        next.run(request).await
    };
    // The version document has status 300, which caches keep by default.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn is_browser(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let accept = text(header::ACCEPT);
    // Java's HTTP client asks for HTML by default.
    accept.starts_with("text/html") && !accept.contains("json") && !text(header::USER_AGENT).starts_with("Java/")
}

//! The OpenAPI document: the handlers' descriptions, and what applies to all of them.

use crate::error::ErrorBody;
use crate::http::API_PATH;
use serde_json::{Value, json};
use std::sync::LazyLock;
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Ashlar administration API",
        version = "1",
        description = "Sizes are in bytes, and times in seconds since 1970. `x-permission` names what an operation requires."
    ),
    components(schemas(ErrorBody))
)]
struct Base;

pub fn document() -> &'static Value {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(build);
    &DOCUMENT
}

fn build() -> Value {
    let mut document = json!(Base::openapi());
    document["servers"] = json!([{ "url": API_PATH }]);
    document["security"] = json!([{ "token": [] }]);
    let components = &mut document["components"];
    components["securitySchemes"]["token"] = json!({ "type": "apiKey", "in": "header", "name": "X-Auth-Token" });
    components["responses"]["Error"] = json!({
        "description": "The request was refused or has failed.",
        "content": { "application/json": { "schema": { "$ref": "#/components/schemas/ErrorBody" } } },
    });
    for (permission, routes) in super::all() {
        let group = json!(routes.into_openapi());
        for (name, schema) in entries(&group["components"]["schemas"]) {
            document["components"]["schemas"][name] = schema;
        }
        for (path, methods) in entries(&group["paths"]) {
            for (method, mut operation) in entries(&methods) {
                // OpenAPI 3.1 requires a description of every response.
                for (status, _) in entries(&operation["responses"]) {
                    operation["responses"][status]["description"] = json!("Success.");
                }
                operation["responses"]["default"] = json!({ "$ref": "#/components/responses/Error" });
                match permission {
                    Some(permission) => operation["x-permission"] = json!(permission),
                    None => operation["security"] = json!([]),
                }
                document["paths"][&path][method] = operation;
            }
        }
    }
    require_response_keys(&mut document["components"]["schemas"]);
    document
}

fn entries(object: &Value) -> serde_json::Map<String, Value> {
    object.as_object().cloned().unwrap_or_default()
}

/// Responses write null instead of omitting a key. Requests are the schemas that refuse unknown keys.
fn require_response_keys(schema: &mut Value) {
    if let Some(properties) = schema["properties"].as_object()
        && schema["additionalProperties"] != false
    {
        schema["required"] = properties.keys().cloned().collect();
    }
    schema.as_object_mut().into_iter().flat_map(|object| object.values_mut()).for_each(require_response_keys);
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_committed_document_is_current() {
        let text = std::fs::read_to_string("openapi.json").expect("the document");
        let committed: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert!(
            committed == *super::document(),
            "run `curl API/admin/v1/openapi.json | jq . > admin/api/openapi.json`"
        );
    }
}

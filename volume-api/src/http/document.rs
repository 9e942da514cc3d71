//! The OpenAPI document: what the handlers say of themselves, and here what holds for all of them.

use serde_json::{Value, json};
use utoipa::openapi::OpenApi;

/// Refusals that any request may get. Which one depends on the caller, the microversion and what there is.
const REFUSALS: &[(&str, &str)] = &[
    ("400", "The request is invalid, or the state of the resource does not allow it."),
    ("401", "The token is missing or not valid."),
    ("403", "The caller's roles do not allow the request."),
    ("404", "The resource does not exist, is not visible to the caller, or is not available in this microversion."),
    ("406", "The microversion is not supported."),
    ("409", "The resource already exists, or the request conflicts with a concurrent change."),
    ("413", "The request exceeds the project's quota, or its body is too large."),
    ("415", "The request body is not JSON."),
    ("503", "The cluster is unavailable. Try again."),
];

pub(super) fn complete(document: &OpenApi) -> Value {
    let mut document = serde_json::to_value(document).expect("an OpenAPI document is JSON");
    document["servers"] = json!([{ "url": "/v3" }]);
    document["security"] = json!([{ "token": [] }]);
    let components = &mut document["components"];
    components["securitySchemes"]["token"] = json!({ "type": "apiKey", "in": "header", "name": "X-Auth-Token" });
    components["schemas"]["Refusal"] = refusal();
    components["responses"] = REFUSALS.iter().map(|(code, description)| (*code, refused(description))).collect();
    components["parameters"]["version"] = json!({
        "name": "OpenStack-API-Version", "in": "header", "description": "The microversion. The default is 3.0.",
        "schema": { "type": "string", "pattern": "^volume (latest|3\\.([0-9]|[1-6][0-9]|7[01]))$" },
    });
    let paths = document["paths"].as_object_mut().into_iter().flatten();
    let operations = paths.flat_map(|(path, item)| {
        let of_path = item.as_object_mut().into_iter().flatten();
        of_path.map(move |(method, operation)| (format!("{method} {path}"), operation))
    });
    for (name, operation) in operations.filter(|(_, operation)| operation.get("responses").is_some()) {
        // Handlers of several kinds of things have the same names.
        operation["operationId"] = name.into();
        for (code, _) in REFUSALS {
            operation["responses"][*code] = match operation["responses"][*code]["description"].as_str() {
                Some(own) => refused(own),
                None => json!({ "$ref": format!("#/components/responses/{code}") }),
            };
        }
        let version = json!({ "$ref": "#/components/parameters/version" });
        match operation["parameters"].as_array_mut() {
            Some(parameters) => parameters.push(version),
            None => operation["parameters"] = json!([version]),
        }
    }
    document
}

fn refused(description: &str) -> Value {
    json!({
        "description": description,
        "content": { "application/json": { "schema": { "$ref": "#/components/schemas/Refusal" } } },
    })
}

/// Its only key is named by the code.
fn refusal() -> Value {
    json!({
        "type": "object",
        "minProperties": 1,
        "maxProperties": 1,
        "additionalProperties": {
            "type": "object",
            "required": ["code", "message"],
            "properties": { "code": { "type": "integer" }, "message": { "type": "string" } },
        },
    })
}

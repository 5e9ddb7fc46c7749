//! Validates the API's responses against the OpenAPI document.

use std::sync::LazyLock;

use reqwest::Method;
use serde_json::{Value, json};

pub static DOCUMENT: LazyLock<Document> =
    LazyLock::new(|| Document(serde_json::from_str(include_str!("../../../src/serve/openapi.json")).unwrap()));

/// The OpenAPI document, with a schema validator.
pub struct Document(pub Value);

impl Document {
    /// Asserts that a JSON response has a documented status, and fits that schema. Other paths are not checked.
    #[track_caller]
    pub fn assert_documents(&self, method: &Method, path: &str, status: u16, response: &Value) {
        let parts = Vec::from_iter(path.split('?').next().unwrap().split('/'));
        let fits = |template: &str| {
            let expected = Vec::from_iter(template.split('/'));
            expected.len() == parts.len() && expected.iter().zip(&parts).all(|(e, p)| e == p || e.starts_with('{'))
        };
        let mut paths = self.0["paths"].as_object().unwrap().iter().filter(|(template, _)| fits(template));
        let Some(operation) = paths.find_map(|(_, methods)| methods.get(method.as_str().to_lowercase())) else {
            return;
        };

        let schema = &operation["responses"][status.to_string()]["content"]["application/json"]["schema"];
        assert!(schema.is_object(), "{method} {path}: the status {status} is undocumented");
        let mut errors = Vec::new();
        self.check(schema, response, path, &mut errors);
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        match schema["$ref"].as_str() {
            Some(path) => self.0.pointer(path.trim_start_matches('#')).unwrap_or_else(|| panic!("{path}")),
            None => schema,
        }
    }

    /// Validates `value`, and adds any violations to `errors`. It supports only the parts of JSON Schema that the
    /// document uses.
    fn check(&self, schema: &Value, value: &Value, at: &str, errors: &mut Vec<String>) {
        let schema = self.resolve(schema);
        if let Some(alternatives) = schema["anyOf"].as_array() {
            self.check_any_of(alternatives, value, at, errors);
            return;
        }

        Self::check_type(&schema["type"], value, at, errors);

        if let Some(words) = schema["enum"].as_array()
            && !words.contains(value)
        {
            errors.push(format!("{at}: {value} is none of {words:?}"));
        }

        for (n, item) in value.as_array().into_iter().flatten().enumerate() {
            self.check(&schema["items"], item, &format!("{at}/{n}"), errors);
        }

        self.check_properties(schema, value, at, errors);
    }

    /// If no alternative fits, reports the violations of all of them.
    fn check_any_of(&self, alternatives: &[Value], value: &Value, at: &str, errors: &mut Vec<String>) {
        let violations_of = |alternative: &Value| {
            let mut violations = Vec::new();
            self.check(alternative, value, at, &mut violations);
            violations
        };
        let violations: Vec<Vec<String>> = alternatives.iter().map(violations_of).collect();
        if !violations.iter().any(Vec::is_empty) {
            errors.extend(violations.into_iter().flatten());
        }
    }

    /// `allowed` is the name of a type, or a list of names.
    fn check_type(allowed: &Value, value: &Value, at: &str, errors: &mut Vec<String>) {
        let kind = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(n) if !n.is_f64() => "integer",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };

        let fits = |wanted: &Value| wanted == kind || (wanted == "number" && kind == "integer");
        let is_allowed = match allowed.as_array() {
            Some(names) => names.iter().any(fits),
            None => fits(allowed),
        };
        if !is_allowed {
            errors.push(format!("{at}: expected {allowed}, found {value}"));
        }
    }

    /// An object must have every required property. The document allows further ones, but this release must send none.
    fn check_properties(&self, schema: &Value, value: &Value, at: &str, errors: &mut Vec<String>) {
        let Some(object) = value.as_object() else { return };
        let others = &schema["additionalProperties"];
        let Some(properties) = schema["properties"].as_object() else {
            if others.is_object() {
                for (name, inner) in object {
                    self.check(others, inner, &format!("{at}/{name}"), errors);
                }
            }
            return;
        };

        let required = schema["required"].as_array().into_iter().flatten();
        let missing = required.filter(|name| !object.contains_key(name.as_str().unwrap()));
        errors.extend(missing.map(|name| format!("{at}: {name} is missing")));

        for (name, inner) in object {
            match properties.get(name) {
                Some(schema) => self.check(schema, inner, &format!("{at}/{name}"), errors),
                None => errors.push(format!("{at}: {name} is undocumented")),
            }
        }
    }
}

#[test]
#[should_panic(expected = "colour is undocumented")]
fn an_undocumented_field_is_reported() {
    DOCUMENT.assert_documents(&Method::POST, "/api/updates/1/pause", 202, &json!({ "revision": 1, "colour": "red" }));
}

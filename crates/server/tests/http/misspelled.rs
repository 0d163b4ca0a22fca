//! Misspells every field, parameter and header in `openapi.json`. Each request must be refused, name the right spelling, and
//! change nothing.

use serde_json::{Map, Value, json};
use tempfile::tempdir;

use crate::harness::{Answer, BASE, Client, Server};

/// The POST routes that change nothing, besides those below `/admin/insight`.
const READS: [&str; 4] = ["/get", "/iterate", "/iterate/prefix", "/admin/history"];
/// Headers that no route takes.
const NEVER_TAKEN: [&str; 5] =
    ["If-Unmodified-Since", "If-Modified-Since", "If-Range", "X-InsiDB-TTL-Ms", "X-Idempotency-Key"];

/// One operation of the description, and a client that may call it.
struct Operation<'a> {
    description: &'a Value,
    spec: &'a Value,
    method: String,
    path: &'a str,
    client: Client,
}

impl<'a> Operation<'a> {
    fn changes(&self) -> bool {
        let is_read = self.path.starts_with("/admin/insight") || READS.iter().any(|read| self.path.ends_with(read));
        self.path == "/alias/set" || !(self.method == "GET" || is_read)
    }

    fn resolve(&self, schema: &'a Value) -> &'a Value {
        schema["$ref"].as_str().map_or(schema, |to| self.description.pointer(&to[1..]).unwrap())
    }

    fn parameters(&self, place: &str) -> Vec<&'a str> {
        let all = self.spec["parameters"].as_array().unwrap().iter().map(|parameter| self.resolve(parameter));
        all.filter(|parameter| parameter["in"] == place).map(|parameter| parameter["name"].as_str().unwrap()).collect()
    }

    /// For each field at any depth: its name, and a body in which it is misspelled.
    fn misspellings(&self, schema: &'a Value) -> Vec<(&'a str, Value)> {
        let schema = self.resolve(schema);
        let choices = ["oneOf", "anyOf"].iter().filter_map(|keyword| schema[keyword].as_array()).flatten();
        let mut found: Vec<_> = choices.flat_map(|choice| self.misspellings(choice)).collect();
        if let Some(items) = schema.get("items") {
            found.extend(self.misspellings(items).into_iter().map(|(name, item)| (name, json!([item]))));
        }
        for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
            // The other fields make it a request that would have an effect.
            let with = |name: &str, value| {
                let mut object = self.effective(schema);
                object.insert(name.to_owned(), value);
                Value::Object(object)
            };
            found.push((field, with(&misspell(field), json!("1"))));
            found.extend(self.misspellings(inner).into_iter().map(|(name, value)| (name, with(field, value))));
        }
        found
    }

    fn effective(&self, schema: &Value) -> Map<String, Value> {
        let is_admin = self.path.starts_with("/admin");
        let subject = if is_admin { json!({"key_uuid": "shop", "key_name": "new"}) } else { json!({"key": "k"}) };
        let values = json!({"value": "2", "old_value": "1", "new_value": "2", "ttl_ms": 9_000_000, "prefix": "k"});
        let all = [subject, values].into_iter().flat_map(|fields| fields.as_object().unwrap().clone());
        let mut fields: Map<_, _> = all.filter(|(name, _)| schema["properties"].get(name).is_some()).collect();
        fields.extend(schema["properties"]["op"].get("const").map(|op| ("op".to_owned(), op.clone())));
        fields
    }

    fn body_schema(&self) -> Option<&'a Value> {
        self.spec.pointer("/requestBody/content/application~1json/schema").map(|schema| self.resolve(schema))
    }

    fn send(&mut self, query: &str, header: Option<&str>, body: &str) -> Answer {
        let header = header.map(|name| format!("{name}: \"1\"\r\n")).unwrap_or_default();
        self.client.request_with(&self.method, &format!("{}?{query}", self.path), &header, body.as_bytes())
    }

    #[track_caller]
    fn refuses(&mut self, (query, header, body): (&str, Option<&str>, &str), words: &str) {
        let answer = self.send(query, header, body);
        let request = format!("{} {}?{query} {header:?} {body}", self.method, self.path);
        assert!(
            answer.status == 400 && answer.text().contains(words),
            "{request}: {} {}",
            answer.status,
            answer.text()
        );
    }

    /// Returns how many fields it has misspelled.
    fn check(&mut self) -> usize {
        let schema = self.body_schema();
        let body = schema.map(|schema| Value::Object(self.effective(schema)).to_string()).unwrap_or_default();
        let (parameters, headers) = (self.parameters("query"), self.parameters("header"));
        let key = if parameters.contains(&"key") { "key=k&" } else { "" };
        for name in &parameters {
            self.refuses((&format!("{key}{}=1", misspell(name)), None, &body), &format!("did you mean `{name}`?"));
        }
        if self.changes() {
            self.refuses((&format!("{key}dry_run=true"), None, &body), "Parameter `dry_run` is not known here");
            for name in ["If-Match", "If-None-Match", "Idempotency-Key"] {
                if headers.contains(&name) {
                    self.refuses((key, Some(&misspell(name)), &body), &format!("did you mean `{name}`?"));
                } else {
                    self.refuses((key, Some(name), &body), "is not known here");
                }
            }
            NEVER_TAKEN.iter().for_each(|name| self.refuses((key, Some(name), &body), "is not known here"));
            if self.spec.get("requestBody").is_none() {
                self.refuses((key, None, r#"{"read":[""]}"#), "This route takes no fields");
            }
        }
        let misspellings = schema.map(|schema| self.misspellings(schema)).unwrap_or_default();
        for (name, body) in &misspellings {
            let body = body.to_string();
            match self.path {
                // An invalid argument fails only its own command.
                path if path.ends_with("/pipeline") => assert!(self.send("", None, &body).text().contains("`base64`")),
                path if path.starts_with("/redis") => self.refuses(("", None, &body), "`base64`"),
                _ => self.refuses(("", None, &body), &format!("did you mean `{name}`?")),
            }
        }
        misspellings.len()
    }
}

/// Doubles the last letter.
fn misspell(name: &str) -> String {
    format!("{name}{}", name.chars().last().unwrap())
}

/// All that a request could have changed.
fn state(server: &Server, key: &str) -> Vec<Value> {
    let mut client = server.client(key);
    let own = ["/vs/iterate?entries=true", "/cache/iterate?entries=true", "/rights"].map(|path| client.get(path));
    let all = [server.admin("POST", "/admin/insight/entities", ""), server.admin("GET", "/admin/operators/list", "")];
    own.iter().chain(&all).inspect(|answer| assert_eq!(answer.status, 200)).map(Answer::json).collect()
}

#[test]
fn every_misspelled_name_is_refused_and_changes_nothing() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    for store in ["/vs", "/cache"] {
        assert_eq!(server.client(&key).post(store, json!({"key": "k", "value": "1"})).status, 200);
    }
    let (description, before, mut fields) = (server.client(&key).get("/openapi.json").json(), state(&server, &key), 0);
    for (path, methods) in description["paths"].as_object().unwrap() {
        // The other routes need no API key, and have no fields.
        let Some(path) = path.strip_prefix(BASE) else { continue };
        for (method, spec) in methods.as_object().unwrap() {
            let client = match spec.get("servers") {
                Some(_) => Client::connect(server.private).key(&server.root_key),
                None => server.client(&key),
            };
            fields +=
                Operation { description: &description, spec, method: method.to_uppercase(), path, client }.check();
        }
    }
    assert!(fields > 400, "only {fields} fields were found");
    assert_eq!(state(&server, &key), before);
}

#[test]
fn a_field_of_another_operation_is_refused() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let key = server.create_key("shop");
    let before = state(&server, &key);
    for (path, body, expected) in [
        ("/vs", r#"{"key":"k","value":"1","old_value":"0"}"#, "`if_value`"),
        ("/vs", r#"{"key":"k","value":"1","if_value":"0","if_value":"1"}"#, "`if_value` is given twice"),
        ("/vs/bump", r#"{"key":"k","value":"1","keep_ttl":true}"#, "`keep_ttl` is not known"),
        ("/vs/cas", r#"{"key":"k","old_value":"0","new_value":"1","if_revision":1}"#, "cas takes no `if_revision`"),
        ("/alias/set", r#"{"read":["flags/"]}"#, "use POST /alias/grant"),
        ("/admin/api/create", r#"{"key_name":"trial","rights":{"read":[""]}}"#, "`rights` is not known"),
        ("/admin/api/delete", r#"{"key_uuid":"shop","dry_run":true}"#, "`dry_run` is not known"),
        ("/admin/limits/set", r#"{"key_uuid":"shop","limits":{},"scripts":false}"#, "`limits`"),
        ("/admin/api/move", r#"{"key_uuid":"shop","step":"status","urls":["http://a"]}"#, "step takes no `urls`"),
    ] {
        let answer = match path.starts_with("/admin") {
            true => server.admin("POST", path, body),
            false => server.client(&key).request("POST", path, body),
        };
        assert!(answer.status == 400 && answer.text().contains(expected), "{path} {body}: {}", answer.text());
    }
    assert_eq!(state(&server, &key), before);
    for nothing in ["", "{}", "null"] {
        assert_eq!(server.client(&key).request("POST", "/alias/set", nothing).status, 200, "{nothing}");
    }
}

#[test]
fn a_late_repeat_of_an_operators_change_does_not_undo_a_newer_one() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path());
    let (key, id) = server.create_key_with_id("shop");
    let send = |path: &str, name: &str, mut body: Value| {
        body["key_uuid"] = json!(id);
        let mut client = Client::connect(server.private).key(&server.root_key);
        client.request_with("POST", path, &format!("Idempotency-Key: {name}\r\n"), body.to_string().as_bytes()).status
    };
    for (name, databases, status, highest) in [("a", 3, 200, 2), ("b", 4, 200, 3), ("a", 3, 200, 3), ("a", 2, 422, 3)] {
        assert_eq!(send("/admin/limits/set", name, json!({"limits": {"databases": databases}})), status);
        assert_eq!(server.client(&key).get(&format!("/databases/{highest}?key=k")).status, 404, "it is open");
    }
    assert_eq!(server.client(&key).get("/limits").json()["max_limits"]["databases"], 4);
    for (name, expires_at) in [("c", Value::Null), ("d", json!("2000-01-01T00:00:00Z")), ("c", Value::Null)] {
        assert_eq!(send("/admin/api/expiry", name, json!({"expires_at": expires_at})), 200);
    }
    assert_eq!(server.client(&key).get("/ping").status, 401);
    assert_eq!(send("/admin/api/expiry", "g", json!({"expires_at": null})), 200);
    assert_eq!(server.client(&key).get("/ping").status, 200);
    assert_eq!(["e", "e", "f"].map(|name| send("/admin/api/delete", name, json!({}))), [200, 200, 404]);
    assert_eq!(server.client(&key).get("/ping").status, 401, "the deleted API key is still accepted");
}

//! The back office: a client that acts like a browser without scripts, for the tests in this folder.

mod access;
mod chromium;
mod consent;
mod counter;
mod links;
mod live;
mod orders;
mod tasks;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use ureq::http::{HeaderMap, Request};
use warpline_money::Msat;
use warpline_till::{InvoiceId, LightningPayment, Role, office};

use crate::world::World;

pub(crate) const PASSWORD: &str = "tea for two & ü";
const HOSTILE: &str = "<img src=x onerror=alert(1)>\"'</textarea>&amp;";

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) html: String,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The text between the first `start` and the next `end`.
    pub(crate) fn between(&self, start: &str, end: &str) -> &str {
        let (_, rest) =
            self.html.split_once(start).unwrap_or_else(|| panic!("no {start} in {self:?}"));
        rest.split_once(end).unwrap().0
    }

    /// The value of the first field with this name.
    pub(crate) fn field(&self, name: &str) -> &str {
        self.between(&format!("name=\"{name}\" value=\""), "\"")
    }

    /// The page without its tags, and with plain spaces.
    pub(crate) fn text(&self) -> String {
        let parts = self.html.split('<').filter_map(|part| Some(part.split_once('>')?.1));
        parts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub(crate) fn shows(&self, expected: &str) -> &Self {
        assert!(
            self.text().contains(expected),
            "no {expected:?} in {} {}",
            self.status,
            self.text()
        );
        self
    }

    #[track_caller]
    pub(crate) fn lacks(&self, text: &str) -> &Self {
        assert!(
            self.status == 200 && !self.text().contains(text),
            "{text:?} in {} {}",
            self.status,
            self.text()
        );
        self
    }
}

#[derive(Clone)]
pub(crate) struct Visitor {
    server: String,
    cookies: BTreeMap<String, String>,
}

impl Visitor {
    /// Sends one request. It blocks, which leaves the shop its worker threads.
    pub(crate) fn send(
        &mut self,
        (method, path): (&str, &str),
        headers: &[(&str, &str)],
        body: &str,
    ) -> Reply {
        let cookies: Vec<_> =
            self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let request = Request::builder().method(method).uri(format!("{}{path}", self.server));
        let request = request.header("cookie", cookies.join("; "));
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let config = ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0);
        let client: ureq::Agent = config.allow_non_standard_methods(true).build().into();
        let (parts, mut body) = client.run(request.body(body).unwrap()).unwrap().into_parts();
        for cookie in parts.headers.get_all("set-cookie") {
            let (name, value) =
                cookie.to_str().unwrap().split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
        Reply {
            status: parts.status.as_u16(),
            headers: parts.headers,
            html: body.read_to_string().unwrap(),
        }
    }

    fn follow(&mut self, reply: Reply) -> Reply {
        match reply.header("location").to_owned() {
            path if path.starts_with('/') => self.get(&path),
            _ => reply,
        }
    }

    /// Loads a page, and follows redirects within the server.
    pub(crate) fn get(&mut self, path: &str) -> Reply {
        let reply = self.send(("GET", path), &[], "");
        self.follow(reply)
    }

    /// Sends exactly these fields, and follows redirects within the server.
    pub(crate) fn post(&mut self, path: &str, fields: &[(&str, &str)]) -> Reply {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let reply = self.send(("POST", path), &[], &form);
        self.follow(reply)
    }

    /// Sends a form of `page` to `action`, with its hidden fields.
    pub(crate) fn submit_to(
        &mut self,
        page: &Reply,
        action: &str,
        fields: &[(&str, &str)],
    ) -> Reply {
        let names = ["token", "back", "once", "seen"].into_iter();
        let names = names.filter(|name| page.html.contains(&format!("name=\"{name}\"")));
        let hidden: Vec<_> = names.map(|name| (name, page.field(name))).collect();
        self.post(action, &[&hidden, fields].concat())
    }

    /// Loads a page, and sends its form.
    pub(crate) fn submit(&mut self, path: &str, fields: &[(&str, &str)]) -> Reply {
        let page = self.get(path);
        self.submit_to(&page, path, fields)
    }

    fn log_in(&mut self, name: &str, password: &str) -> Reply {
        self.post("/office/login", &[("name", name), ("password", password)])
    }

    fn join(&mut self, secret: &str, name: &str, password: &str) -> Reply {
        let fields = [("name", name), ("new-password", password), ("password-again", password)];
        self.post(&office::invitation_path(secret), &fields)
    }

    /// Saves the default settings, with these changes.
    pub(crate) fn prefer(&mut self, changes: &[(&str, &str)]) -> Reply {
        self.submit("/office/settings", &[changes, &[("language", "en"), ("zone", "UTC")]].concat())
    }
}

impl World {
    pub(crate) fn visitor(&self) -> Visitor {
        Visitor { server: self.api.clone(), cookies: BTreeMap::new() }
    }

    /// Adds a user with [`PASSWORD`], who is logged in.
    pub(crate) async fn user(&self, name: &str, role: Role) -> Visitor {
        let (secret, _) = self.shop.users().invite(name, Some(role), "test").await.unwrap();
        let mut user = self.visitor();
        user.join(&secret, name, PASSWORD).shows("Log out");
        user
    }

    /// An invoice in euros. One euro is 2,000 sat.
    async fn order(&self, euros: &str, metadata: Value) -> InvoiceId {
        let body = json!({ "amount": euros, "currency": "EUR", "metadata": metadata });
        let (status, invoice) = self.call("POST", "/stores/till/invoices", body).await;
        assert_eq!(status, 200, "{invoice}");
        let id = invoice["id"].as_str().unwrap().parse().unwrap();
        self.shop.get_with_lightning(id).await.unwrap();
        id
    }

    pub(crate) async fn pay_by_lightning(&self, id: InvoiceId, sat: u64) {
        self.until("a Lightning invoice", || !self.record(id).requests.is_empty()).await;
        let (payment_hash, amount) =
            (self.record(id).requests[0].payment_hash, Msat::from_sat(sat));
        self.shop
            .receive(LightningPayment { payment_hash, amount, fee: Msat::ZERO })
            .await
            .unwrap();
    }

    /// The entries of the audit log that a user has caused, or that are about the user.
    async fn events_of(&self, name: &str) -> Vec<String> {
        let (_, log) = self.call("GET", "/stores/till/audit.jsonl", Value::Null).await;
        let entries =
            log.as_str().unwrap().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let own = entries.filter(|it| it["key"] == format!("user {name}") || it["user"] == name);
        own.map(|entry| entry["event"].as_str().unwrap().to_owned()).collect()
    }
}

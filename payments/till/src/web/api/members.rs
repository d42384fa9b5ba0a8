//! Reads the members of a request's body or query, so that none is lost without a word.
//!
//! BTCPay Server compares names without their case. A reader that did not would overlook
//! `"Approved": false`, and pay. A member with the value `null` counts as missing.

use std::{fmt, str::FromStr};

use rust_decimal::Decimal;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::{Map, Value};
use warpline_limits::JsonLimit;

use super::error::ApiError;

/// Longer names are cut, because errors repeat them.
const MAX_NAME: usize = 64;

/// The starts of the words for a subject, in small letters, and the path of the member for it.
pub(super) type Topic = (&'static [&'static str], &'static str);

/// The members that a handler has not read yet. Each method takes the path of a member for its
/// errors, such as `checkout.speedPolicy`.
#[derive(Default)]
pub(super) struct Members {
    left: Vec<(String, Value)>,
    /// The paths that the handler has asked for.
    known: Vec<&'static str>,
    /// The [`plain`] names of a query's empty parameters.
    empty: Vec<String>,
}

impl Members {
    /// The members of a JSON body. An empty body has none.
    pub(super) fn of_body(body: &str) -> Result<Self, ApiError> {
        match body.trim() {
            "" | "null" => Ok(Self::default()),
            body => {
                let limit = JsonLimit::PAYMENT.check(body.as_bytes());
                limit.map_err(|error| ApiError::invalid("body", error))?;
                serde_json::from_str(body).map_err(|error| ApiError::invalid("body", error))
            }
        }
    }

    /// The parameters of a query. `name[]` and `name[0]` repeat `name`, and empty ones are missing.
    pub(super) fn of_query(query: Option<String>) -> Self {
        let (query, mut members) = (query.unwrap_or_default(), Self::default());
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let name = name.split('[').next().unwrap_or_default();
            match value.is_empty() {
                true => members.empty.push(plain(name)),
                false => members.add(name, value.into()),
            }
        }
        members
    }

    pub(super) fn add(&mut self, name: &str, value: Value) {
        if !value.is_null() {
            self.left.push((name.chars().take(MAX_NAME).collect(), value));
        }
    }

    /// Whether the query has this parameter without a value. For a filter, that must not mean "all".
    pub(super) fn has_empty(&self, name: &str) -> bool {
        self.empty.contains(&plain(name))
    }

    /// Keeps only the members with one of the `exact` names, or with a `loose` one in any spelling.
    pub(super) fn only(mut self, exact: &[&str], loose: &[&str]) -> Self {
        self.left.retain(|(name, _)| {
            exact.contains(&name.as_str()) || loose.iter().any(|it| plain(it) == plain(name))
        });
        self
    }

    fn all(&mut self, path: &'static str) -> Vec<Value> {
        if !self.known.contains(&path) {
            self.known.push(path);
        }
        let wanted = plain(last(path));
        self.left.extract_if(.., |(name, _)| plain(name) == wanted).map(|it| it.1).collect()
    }

    /// Whether an unread member has this value.
    pub(super) fn has(&self, path: &str, value: &Value) -> bool {
        self.left.iter().any(|(name, found)| plain(name) == plain(last(path)) && found == value)
    }

    /// A member of any type.
    pub(super) fn value(&mut self, path: &'static str) -> Result<Option<Value>, ApiError> {
        let mut values = self.all(path);
        match values.len() {
            0 | 1 => Ok(values.pop()),
            _ => Err(ApiError::invalid(path, format!("the request has `{path}` twice"))),
        }
    }

    /// A string, a number or a boolean, read from its text. An empty string is missing.
    pub(super) fn get<T: FromStr<Err: ToString>>(
        &mut self,
        path: &'static str,
    ) -> Result<Option<T>, ApiError> {
        let value = self.value(path)?.filter(|value| value != "");
        value.map(|value| read(path, value)).transpose()
    }

    /// A member that must be there.
    pub(super) fn need(&mut self, path: &'static str) -> Result<String, ApiError> {
        self.get(path)?.ok_or_else(|| ApiError::invalid(path, format!("`{path}` is missing")))
    }

    /// `true` or `false`, also as a text.
    pub(super) fn flag(&mut self, path: &'static str) -> Result<Option<bool>, ApiError> {
        let flag = self.get::<String>(path)?.map(|text| text.to_lowercase().parse());
        flag.transpose().map_err(|_| ApiError::invalid(path, "expected `true` or `false`"))
    }

    /// A number, which clients also send as a text.
    pub(super) fn number(&mut self, path: &'static str) -> Result<Option<Decimal>, ApiError> {
        let Some(text) = self.get::<String>(path)? else { return Ok(None) };
        let text = text.trim();
        // JSON writers give small numbers an exponent: 1e-8.
        let number = Decimal::from_str_exact(text).or_else(|_| Decimal::from_scientific(text));
        let problem = "expected a number such as \"12.50\", with a point before the decimals";
        number.map(Some).map_err(|_| ApiError::invalid(path, problem))
    }

    /// A number from 0 to 100.
    pub(super) fn percent(&mut self, path: &'static str) -> Result<Option<Decimal>, ApiError> {
        match self.number(path)? {
            Some(percent) if percent < Decimal::ZERO || percent > Decimal::ONE_HUNDRED => {
                Err(ApiError::invalid(path, "expected 0 to 100 percent"))
            }
            percent => Ok(percent),
        }
    }

    /// The items of an array, or the values of a repeated parameter.
    pub(super) fn list<T: FromStr<Err: ToString>>(
        &mut self,
        path: &'static str,
    ) -> Result<Vec<T>, ApiError> {
        let items = self.all(path).into_iter().flat_map(|value| match value {
            Value::Array(items) => items,
            item => vec![item],
        });
        items.filter(|item| !item.is_null()).map(|item| read(path, item)).collect()
    }

    /// An object with any content.
    pub(super) fn object(
        &mut self,
        path: &'static str,
    ) -> Result<Option<Map<String, Value>>, ApiError> {
        match self.value(path)? {
            None => Ok(None),
            Some(Value::Object(object)) => Ok(Some(object)),
            // PHP writes an empty object in this way.
            Some(Value::Array(items)) if items.is_empty() => Ok(Some(Map::new())),
            Some(_) => Err(ApiError::invalid(path, "expected an object")),
        }
    }

    /// The members of an object.
    pub(super) fn inner(&mut self, path: &'static str) -> Result<Self, ApiError> {
        Ok(self.object(path)?.unwrap_or_default().into())
    }

    /// Refuses a member that asks for something that the shop cannot do.
    pub(super) fn refuse(&mut self, path: &'static str, why: &str) -> Result<(), ApiError> {
        match self.value(path)?.filter(|value| value != "") {
            Some(_) => Err(ApiError::invalid(path, why)),
            None => Ok(()),
        }
    }

    /// Accepts members that cannot change an amount, a receiver or a status.
    pub(super) fn skip(&mut self, paths: &[&'static str]) {
        for path in paths {
            self.all(path);
        }
    }

    /// Accepts the members that only repeat those of `document`.
    pub(super) fn skip_unchanged(&mut self, document: &Value) {
        self.left.retain(|(name, value)| document.get(name) != Some(value));
    }

    /// Refuses all members that were not read.
    pub(super) fn end(self) -> Result<(), ApiError> {
        let Some((name, _)) = self.left.first() else { return Ok(()) };
        let known = match self.known.is_empty() {
            true => "no options".to_owned(),
            false => self.known.join(", "),
        };
        Err(ApiError::invalid(name, format!("this request cannot obey `{name}`. It takes {known}")))
    }

    /// Refuses the unread members that look like a typing error, or like one of the paths
    /// `elsewhere`. Clients send others that only their own server knows.
    pub(super) fn end_with_extras(self, elsewhere: &[&'static str]) -> Result<(), ApiError> {
        self.end_with_topics(elsewhere, &[])
    }

    /// The same, and refuses the unread members whose names concern one of the `topics`.
    pub(super) fn end_with_topics(
        self,
        elsewhere: &[&'static str],
        topics: &[Topic],
    ) -> Result<(), ApiError> {
        for (name, value) in &self.left {
            let mut paths = self.known.iter().chain(elsewhere);
            if let Some(path) = paths.find(|path| resembles(name, last(path))) {
                return Err(ApiError::invalid(name, format!("write `{path}` for `{name}`")));
            }
            let is_empty = value == "" || value.as_array().is_some_and(Vec::is_empty);
            let topic = topics.iter().find(|(stems, _)| stems.iter().any(|it| mentions(name, it)));
            if let Some((_, path)) = topic.filter(|_| !is_empty) {
                let problem = format!("the shop cannot obey `{name}` here: use `{path}`");
                return Err(ApiError::invalid(name, problem));
            }
        }
        Ok(())
    }
}

impl From<Map<String, Value>> for Members {
    fn from(object: Map<String, Value>) -> Self {
        let mut members = Self::default();
        for (name, value) in object {
            members.add(&name, value);
        }
        members
    }
}

/// Unlike a map, this keeps a repeated member, so that it is refused.
impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, Value>()? {
            self.add(&name, value);
        }
        Ok(self)
    }
}

fn read<T: FromStr<Err: ToString>>(path: &str, value: Value) -> Result<T, ApiError> {
    let text = match value {
        Value::String(text) => text,
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => return Err(ApiError::invalid(path, "expected a text or a number")),
    };
    text.parse().map_err(|error| ApiError::invalid(path, error))
}

fn last(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

/// A name without case and separators: `speed_policy` is `speedPolicy`.
pub(super) fn plain(name: &str) -> String {
    name.to_lowercase().replace(['_', '-'], "")
}

/// Whether `name` is `known`, perhaps with a typing error. Longer names can have two.
fn resembles(name: &str, known: &str) -> bool {
    let (name, known) = (plain(name), plain(known));
    let errors = if known.len() > 8 { 2 } else { 1 };
    name.len().abs_diff(known.len()) <= errors && strsim::osa_distance(&name, &known) <= errors
}

/// Whether a word of `name` starts with `stem`. So `priceUnit` mentions `unit`, and `community` does not.
/// A long stem counts anywhere, as in `totalamount`.
fn mentions(name: &str, stem: &str) -> bool {
    let mut previous = '_';
    let mut words = name.char_indices().filter(|&(_, letter)| {
        let before = std::mem::replace(&mut previous, letter);
        !before.is_alphabetic() || (before.is_lowercase() && letter.is_uppercase())
    });
    (stem.len() > 5 && plain(name).contains(stem))
        || words.any(|(start, _)| plain(&name[start..]).starts_with(stem))
}

//! The context of a request for a public page: its language and display options.
//!
//! The pages set no cookie. A chosen language is in the query, and each link and redirect passes it on.

use std::convert::Infallible;

use axum::{
    extract::FromRequestParts,
    http::{header::ACCEPT_LANGUAGE, request::Parts},
};

use super::{Pages, field, language::Language};
use crate::{Record, Shop};

/// The query parameters that say how to show a page. Links from a page to itself preserve them.
const KEPT: [&str; 4] = ["view", "currency", "method", "lang"];

pub(super) struct PageContext {
    pub(super) shop: Shop,
    pub(super) language: &'static Language,
    /// Whether the page is in the frame of a web shop.
    pub(super) is_modal: bool,
    /// Whether the query names the language.
    has_chosen: bool,
    query: String,
}

impl FromRequestParts<Pages> for PageContext {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, pages: &Pages) -> Result<Self, Infallible> {
        let (shop, query) = (pages.shop.clone(), parts.uri.query().unwrap_or_default().to_owned());
        let chosen = field(query.as_bytes(), "lang").and_then(|tag| Language::find(&tag));
        let language = chosen
            .or_else(|| Language::accepted(parts.headers.get(ACCEPT_LANGUAGE)?.to_str().ok()?))
            .or_else(|| Language::find(shop.preferences().language.as_ref()?))
            .unwrap_or_else(Language::english);
        Ok(Self { shop, language, is_modal: false, has_chosen: chosen.is_some(), query })
    }
}

impl PageContext {
    /// Prefers the invoice's language to the browser's, unless the query names one.
    pub(super) fn for_invoice(mut self, record: &Record) -> Self {
        let own = record.options.language.as_deref().and_then(Language::find);
        self.language = own.filter(|_| !self.has_chosen).unwrap_or(self.language);
        self
    }

    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        field(self.query.as_bytes(), name)
    }

    /// A link to another page of the shop.
    pub(super) fn link(&self, path: &str) -> String {
        let mut link = format!("{}{path}", self.shop.base_path());
        if self.has_chosen {
            link.extend([if path.contains('?') { "&lang=" } else { "?lang=" }, self.language.code]);
        }
        link
    }

    /// Whether the page is on the screen of the point of sale, and not on the customer's.
    pub(super) fn is_at_counter(&self) -> bool {
        self.parameter("view").is_some_and(|view| view == "counter")
    }

    /// A [`link`](Self::link) that stays at the counter.
    pub(super) fn link_in_view(&self, path: &str) -> String {
        match self.is_at_counter() {
            true => self.link(&format!("{path}?view=counter")),
            false => self.link(path),
        }
    }

    /// The query of this page with other values for some parameters. It starts with `?`.
    pub(super) fn query_with(&self, changes: &[(&str, &str)]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        for name in KEPT {
            let changed = changes.iter().find(|(it, _)| *it == name).map(|it| it.1.to_owned());
            query.extend_pairs(changed.or_else(|| self.parameter(name)).map(|value| (name, value)));
        }
        format!("?{}", query.finish())
    }
}

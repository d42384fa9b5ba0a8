//! What a handler knows about a request of a user, and how it answers or refuses.

use std::{fmt, str::FromStr};

use axum::{
    Extension,
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use bitcoin::hashes::{Hash as _, sha256};
use maud::{Markup, Render, html};
use serde_json::{Value, json};

use super::{
    Office,
    sessions::{Notice, Session},
    text::sentence,
};
use crate::{
    Cashier, CashierError, CreateError, KeyInfo, Once, Permission, Role, Shop, UserError, id,
    ledger::audit, shop::users::label, store::StoreError,
};

pub(super) type Answer = Result<Response, Refusal>;

/// The fields of a form or a query.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// The first value of a field, as it was typed. It is empty if the field is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.iter().find(|(it, _)| *it == name).map_or("", |(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(super) fn without_passwords(&self) -> Vec<(String, String)> {
        self.0.iter().filter(|(name, _)| !name.contains("password")).cloned().collect()
    }
}

/// A request of a user who has the role that its route needs.
#[derive(Clone)]
pub(super) struct Visit {
    pub(super) office: Office,
    pub(super) cookie: String,
    pub(super) session: Session,
    /// The query of a page, or the fields of a form whose token is right.
    pub(super) fields: Fields,
    /// The outcome of the last form.
    pub(super) notice: Option<Notice>,
    /// The address of the back office for this browser, without a path.
    pub(super) origin: String,
    /// The path with the query.
    pub(super) path: String,
}

/// Only the guard makes a visit, so a route without the guard refuses each request.
impl FromRequestParts<Office> for Visit {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &Office) -> Result<Self, Refusal> {
        parts.extensions.remove().ok_or(Refusal::OnlyOwners)
    }
}

impl Visit {
    pub(super) const fn shop(&self) -> &Shop {
        self.office.shop()
    }

    pub(super) const fn cashier(&self) -> &Cashier {
        &self.office.cashier
    }

    pub(super) fn is_owner(&self) -> bool {
        self.session.user.role == Role::Owner
    }

    /// What stands for the user where the audit log names a key.
    pub(super) fn label(&self) -> String {
        label(&self.session.user.name)
    }

    /// The user's rights for the cashier.
    pub(super) fn key(&self) -> KeyInfo {
        KeyInfo::new(&self.label(), if self.is_owner() { &Permission::ALL } else { &[] })
    }

    /// A field without the spaces around it. It is empty if it is missing.
    pub(super) fn field(&self, name: &str) -> &str {
        self.fields.get(name).trim()
    }

    /// A field that must have 1 to `max` characters. The page calls it `what`.
    pub(super) fn text(&self, name: &str, what: &str, max: usize) -> Result<String, Refusal> {
        match self.field(name) {
            text if (1..=max).contains(&text.chars().count()) => Ok(text.to_owned()),
            _ => Err(Refusal::invalid(format!("{what} needs 1 to {max} characters"))),
        }
    }

    /// What the user has typed into a field of a refused form, or else `stored`.
    pub(super) fn typed(&self, name: &str, stored: impl ToString) -> String {
        let refused = self.notice.as_ref().and_then(|notice| notice.refused.as_ref());
        let typed = refused.and_then(|fields| fields.iter().find(|(it, _)| it == name));
        typed.map_or_else(|| stored.to_string(), |(_, value)| value.clone())
    }

    /// Whether the user has ticked a box of a refused form, or else `stored`.
    pub(super) fn ticked(&self, name: &str, stored: bool) -> bool {
        let refused = self.notice.as_ref().and_then(|notice| notice.refused.as_ref());
        refused.map_or(stored, |fields| fields.iter().any(|(it, _)| it == name))
    }

    /// The hidden fields that each form needs.
    pub(super) fn hidden(&self) -> Markup {
        html! {
            input type="hidden" name="token" value=(self.session.token);
            input type="hidden" name="back" value=(self.path);
            input type="hidden" name="once" value=(id::secret());
        }
    }

    /// Identifies the form, so that a second click orders nothing more.
    pub(super) fn once(&self) -> Once {
        let request = sha256::Hash::hash(format!("{} {:?}", self.path, self.fields).as_bytes());
        Once { key: request, request }
    }

    /// Checks the field `password`. A stranger at an unlocked screen must not make a key or a user.
    pub(super) async fn confirm_password(&self) -> Result<(), Refusal> {
        let (name, password) = (&self.session.user.name, self.fields.get("password"));
        let checked =
            self.office.passwords.check(self.shop(), (name, password), Some(&self.cookie));
        match checked.await {
            Err(Refusal::Password) => {
                Err(Refusal::invalid("your password is wrong: type it again"))
            }
            checked => checked.map(drop),
        }
    }

    /// Adds an action of the user to the audit log.
    pub(super) async fn record(
        &self,
        event: &'static str,
        mut details: Value,
    ) -> Result<(), Refusal> {
        details["key"] = json!(self.label());
        Ok(record(self.shop(), event, details).await?)
    }

    /// Answers a form: the page at `path` appears with a notice.
    pub(super) fn done(&self, path: &str, content: impl Render) -> Answer {
        let notice = Notice { content: content.render(), refused: None };
        self.office.sessions.swap_notice(&self.cookie, Some(notice));
        Ok(Redirect::to(path).into_response())
    }

    /// Reads many records on a thread of its own, so that payments need not wait.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Shop) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let shop = self.shop().clone();
        Ok(tokio::task::spawn_blocking(move || read(&shop)).await.map_err(Refusal::failure)??)
    }
}

pub(super) async fn record(
    shop: &Shop,
    event: &'static str,
    details: Value,
) -> Result<(), StoreError> {
    shop.ledger().write(move |it, now| audit::append(it, now.time, event, details)).await
}

/// Reads an identifier from a path. An unreadable one belongs to nothing.
pub(super) fn identifier<T: FromStr>(text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|_| Refusal::NotFound)
}

/// Why a page is not shown, or a form is not obeyed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("there is no such page: check the link")]
    NotFound,
    #[error("only an owner of the shop can do this")]
    OnlyOwners,
    #[error("another site has sent this form. Behind a reverse proxy, pass the header `Host` on")]
    OtherSite,
    #[error("this form belongs to an earlier login: load its page again")]
    OldForm,
    #[error("this form is too long: shorten its texts")]
    TooLong,
    #[error("the name or the password is wrong")]
    Password,
    /// With the seconds to wait.
    #[error("there were too many attempts: try again in {} min", .0.div_ceil(60))]
    Wait(u64),
    #[error("{0}")]
    Invalid(String),
    #[error("the shop has a problem: see its log, and try again")]
    Failure,
}

impl Refusal {
    pub(super) fn invalid(problem: impl ToString) -> Self {
        Self::Invalid(problem.to_string())
    }

    /// A fault of the shop. Only the log has the cause.
    pub(super) fn failure(error: impl fmt::Display) -> Self {
        tracing::error!(%error, "a page of the back office failed");
        Self::Failure
    }

    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::OnlyOwners | Self::OtherSite | Self::OldForm | Self::Password => {
                StatusCode::FORBIDDEN
            }
            Self::TooLong => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Wait(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Failure => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// A refusal on its way to the guard, which writes the page.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) text: String,
    /// Whether the user can mend it in the form.
    pub(super) is_of_form: bool,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let is_of_form = matches!(self, Self::Invalid(_) | Self::Wait(_));
        (self.status(), Extension(Problem { text: sentence(&self), is_of_form })).into_response()
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::failure(error)
    }
}

macro_rules! from_refusals {
    ($($error:ident),*) => {
        $(impl From<$error> for Refusal {
            fn from(error: $error) -> Self {
                match error {
                    $error::Store(error) => Self::failure(error),
                    error => Self::invalid(error),
                }
            }
        })*
    };
}

from_refusals!(CashierError, CreateError, UserError);

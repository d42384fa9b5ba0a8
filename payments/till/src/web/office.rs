//! The back office and the point of sale: pages behind a login.
//!
//! The pages work without scripts and load nothing from other servers. A form is answered with a
//! redirect, and the next page shows the outcome. `docs/shop/back-office.md` describes the protection.

mod account;
mod attempts;
mod authorize;
mod books;
mod chart;
mod context;
mod dashboard;
mod demo;
mod guard;
mod invoice;
mod invoices;
mod items;
mod keys;
mod layout;
mod links;
mod login;
mod new_invoice;
mod passwords;
mod pos;
mod sessions;
mod settings;
mod text;
mod transfers;
mod uncertain;
mod users;
mod webhooks;

use std::sync::Arc;

use axum::{
    Router,
    extract::{DefaultBodyLimit, Path},
    http::header::CONTENT_TYPE,
    middleware::{from_fn, from_fn_with_state, map_response_with_state},
    response::Redirect,
    routing::{any, get, post},
};

pub use self::demo::prepare_demo;
use self::{
    context::{OfficeContext, OfficeError, PageResult, identifier},
    passwords::Passwords,
    sessions::Sessions,
};
use crate::{Cashier, InvoiceId, Role, Shop, web::live::Streams};

/// The path of the first page.
pub const PATH: &str = "/office/";
/// The longest form in bytes.
const MAX_FORM: usize = 64 << 10;

#[derive(Clone)]
struct Office {
    /// The shop, together with the wallets that send its money.
    cashier: Cashier,
    sessions: Arc<Sessions>,
    passwords: Arc<Passwords>,
    streams: Streams,
}

impl Office {
    const fn shop(&self) -> &Shop {
        self.cashier.shop()
    }
}

/// The path of the page that takes the secret of an [invitation](crate::Users::invite).
pub fn invitation_path(secret: &str) -> String {
    format!("{PATH}join/{secret}")
}

/// The routes of the back office, all below [`PATH`]. An owner can send money there, so serve them
/// beside the [API](crate::api::routes), and to other machines only with HTTPS.
pub fn routes(cashier: Cashier) -> Router {
    let office = Office {
        cashier,
        sessions: Arc::default(),
        passwords: Arc::default(),
        streams: Streams::within(crate::Connections::of_this_process().api),
    };
    let script = concat!(include_str!("live.js"), include_str!("office/script.js"));
    let only = |role| from_fn_with_state((office.clone(), role), guard::require_role);
    let file = |kind: &'static str, text: &'static str| get(([(CONTENT_TYPE, kind)], text));
    Router::new()
        .route("/office", get(Redirect::to(PATH)))
        .route("/office/login", get(login::form).post(login::log_in))
        .route("/office/join/{secret}", get(login::invitation).post(login::join))
        .route("/office/style.css", file("text/css", include_str!("office/style.css")))
        .route("/office/script.js", file("text/javascript", script))
        .route("/office/icon.svg", file("image/svg+xml", include_str!("icon.svg")))
        .merge(for_staff().route_layer(only(Role::Staff)))
        .merge(for_owners().route_layer(only(Role::Owner)))
        .layer(from_fn(guard::reject_cross_site))
        .layer(DefaultBodyLimit::max(MAX_FORM))
        .layer(map_response_with_state(office.clone(), guard::finish))
        .with_state(office)
}

/// Sends an event for each change of an invoice or a payout. It tells nothing else about them.
async fn changes(context: OfficeContext, Path(subject): Path<String>) -> PageResult {
    let subject: InvoiceId = identifier(&subject)?;
    Ok(context.office.streams.clone().open(context.shop(), subject.0))
}

fn for_staff() -> Router<Office> {
    Router::new()
        // The handler sends the staff on to the point of sale.
        .route(PATH, get(dashboard::show))
        .route("/office/pos", get(pos::show).post(pos::sell))
        .route("/office/pos/{invoice}/cancel", post(pos::cancel))
        .route("/office/changes/{subject}", get(changes))
        .route("/office/account", get(account::show).post(account::change_password))
        .route("/office/logout", post(account::log_out))
        .route("/office/{*unknown}", any(async || OfficeError::NotFound))
}

fn for_owners() -> Router<Office> {
    Router::new()
        .route("/office/invoices", get(invoices::list).post(new_invoice::create))
        .route("/office/invoices/{invoice}", get(invoice::show))
        .route("/office/invoices/{invoice}/decision", post(invoice::decide))
        .route("/office/invoices/{invoice}/refund", post(invoice::refund))
        .route("/office/links", get(links::list).post(links::change))
        .route("/office/payouts", get(transfers::list))
        .route("/office/payouts/{payout}", get(transfers::show).post(transfers::decide))
        .route("/office/uncertain", get(uncertain::list).post(uncertain::decide))
        .route("/office/books", get(books::show).post(books::download))
        .route("/office/books/reopen", post(books::reopen))
        .route("/office/audit", get(books::audit_log))
        .route("/office/authorize", get(authorize::show_consent).post(authorize::grant))
        .route("/office/keys", get(keys::list).post(keys::create))
        .route("/office/keys/{key}/confirm", post(keys::confirm))
        .route("/office/keys/{key}/revoke", post(keys::revoke))
        .route("/office/webhooks", get(webhooks::list).post(webhooks::create))
        .route("/office/webhooks/{webhook}", get(webhooks::show).post(webhooks::change))
        .route("/office/items", get(items::list).post(items::change))
        .route("/office/users", get(users::list).post(users::change))
        .route("/office/settings", get(settings::show).post(settings::save))
}

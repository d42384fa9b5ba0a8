//! The pages that need no session: the login, and an invitation.

use axum::{
    body::Bytes,
    extract::{Path, RawQuery, State},
    http::{HeaderMap, StatusCode},
    response::{AppendHeaders, IntoResponse as _, Redirect, Response},
};
use jiff::tz::TimeZone;
use maud::html;
use serde_json::json;

use super::{
    Office, PATH,
    context::{Fields, OfficeError, PageResult, record},
    guard::{self, SESSION},
    layout::{card, new_password, problem},
    passwords,
};
use crate::{
    UserError,
    shop::users::{User, label},
};

/// The name of the cookie with the [device token](passwords::device_token), and its lifetime in
/// seconds.
const BROWSER: &str = "till_browser";
const BROWSER_S: u64 = 365 * 24 * 3_600;

pub(super) async fn form(State(office): State<Office>, RawQuery(query): RawQuery) -> PageResult {
    login_page(&office, &Fields::parse(query.unwrap_or_default().as_bytes()), None)
}

fn login_page(office: &Office, fields: &Fields, error: Option<&OfficeError>) -> PageResult {
    let has_users = !office.shop().users().roster()?.users.is_empty();
    let content = html! {
        @if let Some(error) = error { (problem(error)) }
        form.stack method="post" action="/office/login" {
            input type="hidden" name="next" value=(guard::safe_redirect_path(fields.get("next")));
            label { "Name"
                input name="name" value=(fields.get("name")) autocomplete="username"
                    autocapitalize="none" required autofocus[error.is_none()];
            }
            label { "Password"
                input type="password" name="password" autocomplete="current-password" required
                    autofocus[error.is_some()];
            }
            button.button.primary { "Log in" }
        }
        p.hint {
            @if has_users { "Forgot your password? An owner can send you a new link. " }
            @else { "This shop has no user yet. " }
            "On the server, " code { "till user NAME" } " prints a link that sets a password."
        }
    };
    let status = error.map_or(StatusCode::OK, OfficeError::status);
    Ok((status, card(office.shop(), "Log in", &content)).into_response())
}

pub(super) async fn log_in(
    State(office): State<Office>,
    headers: HeaderMap,
    form: Bytes,
) -> PageResult {
    let (shop, fields) = (office.shop(), Fields::parse(&form));
    let (name, password) = (fields.get("name"), fields.get("password"));
    let roster = shop.users().roster()?;
    let is_own = |device_token: &&str| {
        roster.user(name).is_some_and(|it| passwords::is_device_token(device_token, it))
    };
    let browser = crate::web::cookies(&headers, BROWSER).find(is_own);
    match office.passwords.check(shop, (name, password), browser).await {
        // The owner may have removed the user after the backup, or the user may have replaced a stolen password.
        Ok(user) if user.is_restored => {
            login_page(&office, &fields, Some(&OfficeError::RestoredUser))
        }
        Ok(user) => {
            record(shop, "user logged in", json!({ "key": label(&user.name) })).await?;
            Ok(start_session(&office, &guard::origin(&headers), user, fields.get("next"), None))
        }
        Err(error) => login_page(&office, &fields, Some(&error)),
    }
}

/// Starts a session, and leads to the page `next`.
pub(super) fn start_session(
    office: &Office,
    origin: &str,
    user: User,
    next: &str,
    notice: Option<&str>,
) -> Response {
    let device_token = format!("{BROWSER}={}; Max-Age={BROWSER_S}", passwords::device_token(&user));
    let cookie = office.sessions.start(user, office.shop().ledger().steady());
    let notice =
        notice.map(|text| super::sessions::Notice { content: html! { (text) }, refused: None });
    office.sessions.swap_notice(&cookie, notice);
    let cookies =
        [format!("{SESSION}={cookie}"), device_token].map(|it| guard::set_cookie(origin, &it));
    (AppendHeaders(cookies), Redirect::to(guard::safe_redirect_path(next))).into_response()
}

pub(super) async fn invitation(
    State(office): State<Office>,
    Path(secret): Path<String>,
) -> PageResult {
    join_page(&office, &secret, &Fields::default(), None)
}

fn join_page(
    office: &Office,
    secret: &str,
    fields: &Fields,
    error: Option<&OfficeError>,
) -> PageResult {
    let roster = office.shop().users().roster()?;
    let invitation = roster.invitation(secret).ok_or(UserError::Invitation)?;
    let name = invitation.name.as_deref();
    let content = html! {
        @if let Some(error) = error { (problem(error)) }
        form.stack method="post" {
            input type="hidden" name="zone" data-zone;
            label { "Name"
                input name="name" value=(name.unwrap_or(fields.get("name"))) autocomplete="username"
                    autocapitalize="none" required readonly[name.is_some()] autofocus[name.is_none()];
            }
            (new_password())
            button.button.primary { "Set the password" }
        }
    };
    let title = if name.is_some() { "Choose your password" } else { "Create the owner's account" };
    let status = error.map_or(StatusCode::OK, OfficeError::status);
    Ok((status, card(office.shop(), title, &content)).into_response())
}

pub(super) async fn join(
    State(office): State<Office>,
    Path(secret): Path<String>,
    headers: HeaderMap,
    form: Bytes,
) -> PageResult {
    let (shop, fields) = (office.shop(), Fields::parse(&form));
    // Check the invitation first, so that anonymous clients cannot trigger an Argon2 hash.
    shop.users().roster()?.invitation(&secret).ok_or(UserError::Invitation)?;
    let joined = async {
        let typed = ["new-password", "password-again"].map(|name| fields.get(name));
        let password = office.passwords.hash_new(typed[0], typed[1]).await?;
        Ok(shop.users().join(secret.clone(), fields.get("name").to_owned(), password).await?)
    };
    let user = match joined.await {
        Ok(user) => user,
        Err(error) => return join_page(&office, &secret, &fields, Some(&error)),
    };
    // The first owner's browser supplies the shop's time zone.
    let zone = fields.get("zone").to_owned();
    if user.role == crate::Role::Owner
        && shop.preferences().time_zone.is_none()
        && TimeZone::get(&zone).is_ok()
    {
        shop.update_preferences(label(&user.name), |it| it.time_zone = Some(zone)).await?;
    }
    Ok(start_session(&office, &guard::origin(&headers), user, PATH, None))
}

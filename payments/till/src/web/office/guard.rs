//! Stands before each page: checks the login, the role and the origin of a form, and adds the headers
//! that protect the browser.

use axum::{
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, header},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use maud::html;

use super::{
    MAX_FORM, Office, PATH, layout,
    passwords::is_same,
    sessions::{Notice, Session},
    visit::{Fields, Problem, Refusal, Visit},
};
use crate::Role;

/// The name of the session's cookie.
pub(super) const SESSION: &str = "till_session";

/// Refuses forms that the browser has got from another site. The login has no session yet, and so
/// no token.
pub(super) async fn refuse_other_sites(request: Request, next: Next) -> Response {
    match request.method().is_safe() || is_from_own_site(request.headers()) {
        true => next.run(request).await,
        false => Refusal::OtherSite.into_response(),
    }
}

fn is_from_own_site(headers: &HeaderMap) -> bool {
    match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Browsers send the first header only over HTTPS and to this machine.
        (None, Some(origin)) => origin.split_once("://").map(|it| it.1) == text(headers, "host"),
        (None, None) => true,
    }
}

/// Lets in users who have at least `role`, and gives the handler a [`Visit`].
pub(super) async fn admit(
    State((office, role)): State<(Office, Role)>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    let (mut parts, body) = request.into_parts();
    let is_page = parts.method.is_safe();
    let path = parts.uri.path_and_query().map_or(PATH, |it| it.as_str()).to_owned();
    let Some((cookie, session)) = session(&office, &parts.headers)? else {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.append_pair("next", if is_page { &path } else { PATH }).finish();
        return Ok(Redirect::to(&format!("/office/login?{query}")).into_response());
    };
    if session.user.role < role {
        return Err(Refusal::OnlyOwners);
    }
    let fields = match is_page {
        true => Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
        false => Fields::parse(&to_bytes(body, MAX_FORM).await.map_err(|_| Refusal::TooLong)?),
    };
    if !is_page && !is_same(fields.get("token"), &session.token) {
        return Err(Refusal::OldForm);
    }
    let is_shown = parts.method == Method::GET;
    let notice = is_shown.then(|| office.sessions.swap_notice(&cookie, None)).flatten();
    let origin = origin(&parts.headers);
    let visit = Visit { office, cookie, session, fields, notice, origin, path };
    parts.extensions.insert(visit.clone());
    let response = next.run(Request::from_parts(parts, Body::empty())).await;
    match response.extensions().get::<Problem>() {
        // The form's page appears again, with the problem and what the user has typed.
        Some(Problem { text, is_of_form: true }) if !is_page => {
            let refused = Some(visit.fields.without_passwords());
            let notice = Notice { content: html! { (text) }, refused };
            visit.office.sessions.swap_notice(&visit.cookie, Some(notice));
            Ok(Redirect::to(inside(visit.field("back"))).into_response())
        }
        _ => Ok(response),
    }
}

/// The cookie and the session of a request, if its user is still the one who has logged in.
fn session(office: &Office, headers: &HeaderMap) -> Result<Option<(String, Session)>, Refusal> {
    for cookie in cookies(headers, SESSION) {
        if let Some(session) = office.sessions.find(cookie, office.shop().ledger().steady())
            && office.shop().users().roster()?.users.contains(&session.user)
        {
            return Ok(Some((cookie.to_owned(), session)));
        }
    }
    Ok(None)
}

/// `path` if it is one of the back office, and otherwise that of the first page.
pub(super) fn inside(path: &str) -> &str {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let before_query = path.split('?').next().unwrap_or_default();
    let stays = !before_query.contains("..") && !before_query.contains('%');
    if path.starts_with(PATH) && is_plain && stays { path } else { PATH }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The scheme, the host and the port at which the browser has reached the back office.
pub(super) fn origin(headers: &HeaderMap) -> String {
    let scheme = text(headers, "x-forwarded-proto").filter(|it| it.eq_ignore_ascii_case("https"));
    let scheme = if scheme.is_some() { "https" } else { "http" };
    format!("{scheme}://{}", text(headers, "host").unwrap_or("localhost"))
}

/// The values of the cookies with a name.
pub(super) fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|it| it.to_str().ok());
    let pairs = lines.flat_map(|line| line.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.filter(move |(it, _)| *it == name).map(|(_, value)| value)
}

/// A header that sets a cookie for the back office alone. `SameSite=Strict` would hide the login from
/// the consent page, to which another site leads.
pub(super) fn set_cookie(origin: &str, cookie: &str) -> (HeaderName, String) {
    let secure = if origin.starts_with("https:") { "; Secure" } else { "" };
    (header::SET_COOKIE, format!("{cookie}; Path=/office; HttpOnly; SameSite=Lax{secure}"))
}

/// The content security policy of a page whose forms may also lead to the site of `url`.
pub(super) fn policy(url: &str) -> HeaderValue {
    const OWN: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                       base-uri 'none'; frame-ancestors 'none'; form-action 'self'";
    let site = url.split_once("://").map(|(scheme, rest)| {
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
        // A policy cannot name an IPv6 address.
        match host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(&byte)) {
            true => format!("{scheme}://{host}"),
            false => format!("{scheme}:"),
        }
    });
    let site = site.filter(|site| site.starts_with("http:") || site.starts_with("https:"));
    let policy = site.and_then(|site| format!("{OWN} {site}").try_into().ok());
    policy.unwrap_or(HeaderValue::from_static(OWN))
}

/// Writes the page of an error, and adds the headers.
pub(super) async fn finish(State(office): State<Office>, mut response: Response) -> Response {
    const HEADERS: [(HeaderName, &str); 3] = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, browsers would hide the origin of our own forms.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    if let Some(Problem { text, .. }) = response.extensions().get() {
        let content = html! {
            p role="alert" { (text) }
            a.button href=(PATH) { "Go to the first page" }
        };
        let page = layout::card(office.shop(), "That did not work", &content);
        response = (response.status(), page).into_response();
    }
    let headers = response.headers_mut();
    headers.extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    // A sale leads to the payer's page.
    let public = &office.shop().config().public_url;
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert_with(|| policy(public));
    response
}

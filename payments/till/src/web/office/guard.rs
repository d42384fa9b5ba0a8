//! The middleware of the back office: authentication, roles, CSRF protection and security headers.

use axum::{
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, header},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use maud::html;

use super::{
    MAX_FORM, Office, PATH,
    context::{Fields, OfficeContext, OfficeError, Problem},
    layout,
    passwords::secrets_equal,
    sessions::{Notice, Session},
};
use crate::Role;

/// The name of the session's cookie.
pub(super) const SESSION: &str = "till_session";

/// Rejects cross-site form posts. This also protects the login, which has no CSRF token yet.
pub(super) async fn reject_cross_site(request: Request, next: Next) -> Response {
    match request.method().is_safe() || is_from_own_site(request.headers()) {
        true => next.run(request).await,
        false => OfficeError::OtherSite.into_response(),
    }
}

fn is_from_own_site(headers: &HeaderMap) -> bool {
    match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        // Browsers send `Sec-Fetch-Site` only over HTTPS and to localhost.
        (None, Some(origin)) => origin.split_once("://").map(|it| it.1) == text(headers, "host"),
        (None, None) => true,
    }
}

/// Lets in users who have at least `role`, and gives the handler an [`OfficeContext`].
pub(super) async fn require_role(
    State((office, role)): State<(Office, Role)>,
    request: Request,
    next: Next,
) -> Result<Response, OfficeError> {
    let (mut parts, body) = request.into_parts();
    let is_page = parts.method.is_safe();
    let path = parts.uri.path_and_query().map_or(PATH, |it| it.as_str()).to_owned();
    let Some((cookie, session)) = session(&office, &parts.headers)? else {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.append_pair("next", if is_page { &path } else { PATH }).finish();
        return Ok(Redirect::to(&format!("/office/login?{query}")).into_response());
    };
    if session.user.role < role {
        return Err(OfficeError::OnlyOwners);
    }
    let fields = match is_page {
        true => Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
        false => Fields::parse(&to_bytes(body, MAX_FORM).await.map_err(|_| OfficeError::TooLong)?),
    };
    if !is_page && !secrets_equal(fields.get("token"), &session.token) {
        return Err(OfficeError::StaleCsrfToken);
    }
    let is_shown = parts.method == Method::GET && !is_background(&parts.headers);
    let notice = is_shown.then(|| office.sessions.swap_notice(&cookie, None)).flatten();
    let origin = origin(&parts.headers);
    let context = OfficeContext { office, cookie, session, fields, notice, origin, path };
    parts.extensions.insert(context.clone());
    let response = next.run(Request::from_parts(parts, Body::empty())).await;
    match response.extensions().get::<Problem>() {
        // The form's page appears again, with the problem and what the user has typed.
        Some(Problem { text, is_form_error: true }) if !is_page => {
            let refused = Some(context.fields.without_passwords());
            let notice = Notice { content: html! { (text) }, refused };
            context.office.sessions.swap_notice(&context.cookie, Some(notice));
            Ok(Redirect::to(safe_redirect_path(context.field("back"))).into_response())
        }
        _ => Ok(response),
    }
}

/// The cookie and session of a request, unless the user's password or role has changed since the
/// login.
fn session(office: &Office, headers: &HeaderMap) -> Result<Option<(String, Session)>, OfficeError> {
    for cookie in crate::web::cookies(headers, SESSION) {
        // An open page must not keep the login at an unattended screen alive.
        let is_in_use = !is_background(headers);
        if let Some(session) =
            office.sessions.find(cookie, office.shop().ledger().steady(), is_in_use)
            && office.shop().users().roster()?.users.contains(&session.user)
        {
            return Ok(Some((cookie.to_owned(), session)));
        }
    }
    Ok(None)
}

/// Whether an open page asks by itself, and not its user.
fn is_background(headers: &HeaderMap) -> bool {
    headers.contains_key("x-background") || text(headers, "accept") == Some("text/event-stream")
}

/// Prevents open redirects: returns `path` if it is within the back office, and otherwise the
/// dashboard's path.
pub(super) fn safe_redirect_path(path: &str) -> &str {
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

/// A header that sets a cookie for the back office alone.
///
/// It is `SameSite=Lax`, because plugins link from their own site to the page that grants an API
/// key. With `Strict`, the browser would not send the session cookie there.
pub(super) fn set_cookie(origin: &str, cookie: &str) -> (HeaderName, String) {
    let secure = if origin.starts_with("https:") { "; Secure" } else { "" };
    (header::SET_COOKIE, format!("{cookie}; Path=/office; HttpOnly; SameSite=Lax{secure}"))
}

/// The content security policy of a page whose forms may also lead to the site of `url`.
pub(super) fn policy(url: &str) -> HeaderValue {
    const OWN: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                       connect-src 'self'; base-uri 'none'; frame-ancestors 'none'; form-action 'self'";
    let site = url.split_once("://").map(|(scheme, rest)| {
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
        // CSP has no syntax for an IPv6 address, so such a host gets the whole scheme allowed.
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
    // `form-action` must allow the redirect from the point of sale to the checkout.
    let public = &office.shop().config().public_url;
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert_with(|| policy(public));
    response
}

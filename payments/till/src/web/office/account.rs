//! A user's own password, and the end of a session.

use axum::response::{IntoResponse as _, Redirect};
use maud::html;
use serde_json::json;

use super::{
    guard::{self, SESSION},
    layout::{new_password, own_password, page},
    login,
    visit::{Answer, Visit},
};

const PATH: &str = "/office/account";

pub(super) async fn show(visit: Visit) -> Answer {
    let user = &visit.session.user;
    let content = html! {
        section.panel.narrow {
            h2 { "Change your password" }
            p.hint { "You are logged in as " (user.name) " (" (user.role) "). A new password ends your other sessions." }
            form.stack method="post" {
                (visit.hidden())
                input hidden name="name" value=(user.name) autocomplete="username";
                (own_password("Current password", true))
                (new_password())
                button.button.primary { "Change the password" }
            }
        }
    };
    page(&visit, "Account", &content)
}

pub(super) async fn change_password(visit: Visit) -> Answer {
    visit.confirm_password().await?;
    let typed = ["new-password", "password-again"].map(|name| visit.fields.get(name));
    let password = visit.office.passwords.choose(typed[0], typed[1]).await?;
    let user = visit.shop().users().set_password(visit.session.user.clone(), password).await?;
    Ok(login::enter(&visit.office, &visit.origin, user, PATH, Some("Your password is changed.")))
}

pub(super) async fn log_out(visit: Visit) -> Answer {
    visit.office.sessions.end(&visit.cookie);
    visit.record("user logged out", json!({})).await?;
    let cookie = guard::set_cookie(&visit.origin, &format!("{SESSION}=; Max-Age=0"));
    Ok(([cookie], Redirect::to("/office/login")).into_response())
}

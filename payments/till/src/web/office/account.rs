//! A user's own password, and the end of a session.

use axum::response::{IntoResponse as _, Redirect};
use maud::html;
use serde_json::json;

use super::{
    context::{OfficeContext, PageResult},
    guard::{self, SESSION},
    layout::{current_password_field, new_password, page},
    login,
};

const PATH: &str = "/office/account";

pub(super) async fn show(context: OfficeContext) -> PageResult {
    let user = &context.session.user;
    let content = html! {
        section.panel.narrow {
            h2 { "Change your password" }
            p.hint { "You are logged in as " (user.name) " (" (user.role) "). A new password ends your other sessions." }
            form.stack method="post" {
                (context.hidden_fields())
                input hidden name="name" value=(user.name) autocomplete="username";
                (current_password_field("Current password", true))
                (new_password())
                button.button.primary { "Change the password" }
            }
        }
    };
    page(&context, "Account", &content)
}

pub(super) async fn change_password(context: OfficeContext) -> PageResult {
    context.confirm_password().await?;
    let typed = ["new-password", "password-again"].map(|name| context.fields.get(name));
    let password = context.office.passwords.hash_new(typed[0], typed[1]).await?;
    let user = context.shop().users().set_password(context.session.user.clone(), password).await?;
    Ok(login::start_session(
        &context.office,
        &context.origin,
        user,
        PATH,
        Some("Your password is changed."),
    ))
}

pub(super) async fn log_out(context: OfficeContext) -> PageResult {
    context.office.sessions.end(&context.cookie);
    context.record("user logged out", json!({})).await?;
    let cookie = guard::set_cookie(&context.origin, &format!("{SESSION}=; Max-Age=0"));
    Ok(([cookie], Redirect::to("/office/login")).into_response())
}

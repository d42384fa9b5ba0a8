//! The list of users, and invitations.

use maud::{Markup, html};

use super::{
    invitation_path,
    layout::{copyable, input, own_password, page, select},
    visit::{Answer, Refusal, Visit},
};
use crate::Role;

const PATH: &str = "/office/users";
const ROLES: [(&str, &str); 2] =
    [("staff", "Staff: can only sell"), ("owner", "Owner: can do everything")];

pub(super) async fn list(visit: Visit) -> Answer {
    let roster = visit.shop().users().roster()?;
    let invited = roster.invitations.iter().filter_map(|it| Some((it.name.as_ref()?, it.role)));
    let content = html! {
        div.columns {
            section.panel {
                h2 { "Who can log in" }
                ul.list {
                    @for user in &roster.users { (entry(&visit, &user.name, user.role, invited.clone().any(|(name, _)| *name == user.name))) }
                    @for (name, role) in invited.filter(|(name, _)| roster.user(name).is_none()) {
                        (entry(&visit, name, role, true))
                    }
                }
            }
            section.panel {
                h2 { "Invite somebody" }
                form.stack method="post" {
                    (visit.hidden())
                    (input(&visit, ("name", "Name"), "", "For a forgotten password or another role, invite the same name again."))
                    (select(("role", "Role"), &visit.typed("role", ""), ROLES))
                    (own_password("Your password", true))
                    button.button.primary { "Make the link" }
                }
            }
        }
    };
    page(&visit, "Users", &content)
}

fn entry(visit: &Visit, name: &str, role: Role, is_invited: bool) -> Markup {
    html! {
        li {
            div { strong { bdi { (name) } } " " span.badge { (role) } @if is_invited { " " span.badge.waits { "has an open link" } } }
            @if name != visit.session.user.name {
                form method="post" data-confirm="This user will be logged out at once. Remove the user?" {
                    (visit.hidden())
                    button.button.small.danger name="remove" value=(name) aria-label={ "Remove " (name) } { "Remove" }
                }
            }
        }
    }
}

pub(super) async fn change(visit: Visit) -> Answer {
    let users = visit.shop().users();
    let role = match (visit.field("remove"), visit.field("role")) {
        ("", "staff") => Role::Staff,
        ("", "owner") => Role::Owner,
        ("", _) => return Err(Refusal::invalid("choose a role from the list")),
        (name, _) => {
            users.remove(name, &visit.label()).await?;
            return visit.done(PATH, html! { "The user " bdi { (name) } " is removed." });
        }
    };
    visit.confirm_password().await?;
    let (secret, _) = users.invite(visit.field("name"), Some(role), &visit.label()).await?;
    let link = format!("{}{}", visit.origin, invitation_path(&secret));
    let notice = html! {
        "Give this link to " bdi { (visit.field("name")) } ". It sets a password once, within a day."
        (copyable("the link", &link))
    };
    visit.done(PATH, notice)
}

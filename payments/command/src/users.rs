//! `till user`: invites, lists and removes the users of the back office.

use std::path::PathBuf;

use clap::Args;
use warpline_till::{Role, office};

use crate::{
    admin::{self, AdminRequest, UserRequest},
    config::Settings,
};

/// The arguments of `till user`.
#[derive(Args, Debug)]
pub struct UserArgs {
    /// The name with which the user logs in.
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// What the user can do: an `owner` everything, and `staff` only sell. Each new user after the first owner needs it.
    #[arg(long, value_parser = ["owner", "staff"], ignore_case = true)]
    role: Option<String>,
    /// List the users who have set a password.
    #[arg(long, conflicts_with_all = ["name", "role", "remove"])]
    list: bool,
    /// Remove the user, and end the user's sessions.
    #[arg(long, conflicts_with = "role")]
    remove: bool,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) async fn run(args: UserArgs) -> anyhow::Result<()> {
    let ask =
        async |request| admin::with_records(&args.directory, AdminRequest::User(request)).await;
    let Some(name) = args.name else {
        let users: Vec<(String, Role)> = serde_json::from_value(ask(UserRequest::List).await?)?;
        if users.is_empty() {
            anstream::println!("The shop has no users. `till user NAME` invites one.");
        }
        users.iter().for_each(|(name, role)| anstream::println!("{role}  {name}"));
        return Ok(());
    };
    if args.remove {
        ask(UserRequest::Remove(name.clone())).await?;
        anstream::println!("The user {name} is removed.");
        return Ok(());
    }
    let role = args
        .role
        .map(|it| if it.eq_ignore_ascii_case("staff") { Role::Staff } else { Role::Owner });
    let invited = ask(UserRequest::Invite(name.clone(), role)).await?;
    let (secret, role): (String, Role) = serde_json::from_value(invited)?;
    anstream::println!(
        "This link sets the password of {name} ({role}). It works once, within a day, while the shop runs."
    );
    print_links(&Settings::read(&args.directory)?, &office::invitation_path(&secret));
    Ok(())
}

/// Prints the local URL of a page of the back office. A `public_url` with HTTPS implies a reverse
/// proxy, so the URL on that host is printed too.
pub(crate) fn print_links(settings: &Settings, path: &str) {
    anstream::println!("office http://{}{path}", settings.api);
    if let Some(rest) = settings.public_url.strip_prefix("https://") {
        let host = rest.split('/').next().unwrap_or(rest);
        anstream::println!("    or https://{host}{path} (if your reverse proxy passes /office on)");
    }
}

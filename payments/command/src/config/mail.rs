//! Sends the shop's concerns to its owner by SMTP.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use lettre::{
    Message, SmtpTransport, Transport as _,
    message::{Mailbox, header::ContentType},
};
use serde::{Deserialize, Serialize};
use url::Url;
use warpline_till::Shop;

use super::Urls;
use crate::folder::SETTINGS;

const PATIENCE: Duration = Duration::from_secs(15);
const FORM: &str =
    "`server` must be smtps://HOST, or smtp://HOST for STARTTLS, with an optional port";

/// The section `[mail]`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MailSettings {
    server: String,
    user: Option<String>,
    password: Option<String>,
    from: String,
    to: Urls,
}

#[derive(Clone)]
pub(crate) struct Mailer {
    transport: SmtpTransport,
    from: Mailbox,
    to: Vec<Mailbox>,
}

impl MailSettings {
    pub(crate) fn read(&self) -> anyhow::Result<Mailer> {
        let mailbox = |text: &String| {
            text.trim().parse::<Mailbox>().with_context(|| {
                format!("{text:?} is not one e-mail address. A name with a comma needs quotes")
            })
        };
        let read = || {
            let to = match &self.to {
                Urls::One(one) => std::slice::from_ref(one),
                Urls::Several(all) => all,
            };
            ensure!(!to.is_empty(), "`to` needs an address");
            Ok(Mailer {
                transport: self.transport()?,
                from: mailbox(&self.from)?,
                to: to.iter().map(mailbox).collect::<anyhow::Result<_>>()?,
            })
        };
        read().with_context(|| format!("{SETTINGS}: [mail]"))
    }

    fn transport(&self) -> anyhow::Result<SmtpTransport> {
        let is_bare = |it: &Url| {
            it.username().is_empty()
                && it.password().is_none()
                && it.path().len() < 2
                && it.query().is_none()
        };
        let url = Url::parse(&self.server).ok().filter(is_bare).context(FORM)?;
        let host = url.host_str().context(FORM)?.trim_matches(['[', ']']);
        let is_local = host == "localhost"
            || host.parse::<std::net::IpAddr>().is_ok_and(|it| it.is_loopback());
        let mut server = match url.scheme() {
            "smtps" => SmtpTransport::relay(host)?,
            "smtp" if is_local => SmtpTransport::builder_dangerous(host),
            "smtp" => SmtpTransport::starttls_relay(host)?,
            _ => bail!(FORM),
        };
        ensure!(
            self.user.is_some() == self.password.is_some(),
            "set both `user` and `password`, or neither"
        );
        if let Some(login) = self.user.clone().zip(self.password.clone()) {
            server = server.credentials(login.into());
        }
        Ok(url
            .port()
            .into_iter()
            .fold(server, |it, port| it.port(port))
            .timeout(Some(PATIENCE))
            .build())
    }
}

impl Mailer {
    /// Runs until the task is cancelled.
    pub(crate) async fn run(self, shop: Shop) {
        let send = |subject: String, text| {
            let mailer = self.clone();
            let sent = tokio::task::spawn_blocking(move || mailer.send(&subject, text));
            async {
                sent.await.unwrap_or_else(|panic| Err(panic.into())).map_err(|it| {
                    format!(
                        "{it}. Check the scheme, the port and the login of [mail] in {SETTINGS}"
                    )
                })
            }
        };
        shop.tell_owner(send).await;
    }

    fn send(self, subject: &str, text: String) -> anyhow::Result<()> {
        let message =
            self.to.into_iter().fold(Message::builder().from(self.from), |it, to| it.to(to));
        let message = message
            .message_id(None)
            .subject(subject.replace(char::is_control, " "))
            .header(ContentType::TEXT_PLAIN);
        Ok(self.transport.send(&message.body(text)?).map(drop)?)
    }
}

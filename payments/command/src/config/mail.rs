//! Sends the shop's alerts to its owner by SMTP.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use lettre::{
    Message, SmtpTransport, Transport as _,
    address::Envelope,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        client::{Tls, TlsParameters},
        extension::ClientId,
    },
};
use serde::{Deserialize, Serialize};
use url::Url;
use warpline_till::Shop;

use super::OneOrMany;
use crate::folder::SETTINGS_FILE;

const SMTP_TIMEOUT: Duration = Duration::from_secs(15);
const SERVER_FORMAT_ERROR: &str =
    "`server` must be smtps://HOST, or smtp://HOST for STARTTLS, with an optional port";

/// The section `[mail]`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MailSettings {
    server: String,
    user: Option<String>,
    password: Option<String>,
    from: String,
    to: OneOrMany,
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
                OneOrMany::One(one) => std::slice::from_ref(one),
                OneOrMany::Several(all) => all,
            };
            ensure!(!to.is_empty(), "`to` needs an address");
            let from = mailbox(&self.from)?;
            Ok(Mailer {
                transport: self.transport(from.email.domain())?,
                from,
                to: to.iter().map(mailbox).collect::<anyhow::Result<_>>()?,
            })
        };
        read().with_context(|| format!("{SETTINGS_FILE}: [mail]"))
    }

    fn transport(&self, domain: &str) -> anyhow::Result<SmtpTransport> {
        let is_bare = |it: &Url| {
            it.username().is_empty()
                && it.password().is_none()
                && it.path().len() < 2
                && it.query().is_none()
        };
        let url = Url::parse(&self.server).ok().filter(is_bare).context(SERVER_FORMAT_ERROR)?;
        let host = url.host_str().context(SERVER_FORMAT_ERROR)?.trim_matches(['[', ']']);
        let is_local = host == "localhost"
            || host.parse::<std::net::IpAddr>().is_ok_and(|it| it.is_loopback());
        let mut server = match url.scheme() {
            "smtps" => SmtpTransport::relay(host)?,
            "smtp" if is_local => {
                // Do not verify a server on loopback: its certificate is for its public name, or is
                // self-signed.
                let tls = TlsParameters::builder(host.to_owned())
                    .dangerous_accept_invalid_certs(true)
                    .dangerous_accept_invalid_hostnames(true);
                SmtpTransport::builder_dangerous(host).tls(Tls::Opportunistic(tls.build()?))
            }
            "smtp" => SmtpTransport::starttls_relay(host)?,
            _ => bail!(SERVER_FORMAT_ERROR),
        };
        ensure!(
            self.user.is_some() == self.password.is_some(),
            "set both `user` and `password`, or neither"
        );
        if let Some(login) = self.user.clone().zip(self.password.clone()) {
            server = server.credentials(login.into());
        }
        // Google's relay refuses a client that greets as `[127.0.0.1]`. A greeting must be ASCII (RFC 5321, 4.1.1.1).
        if let Ok(url::Host::Domain(name)) = url::Host::parse(domain) {
            server = server.hello_name(ClientId::Domain(name));
        }
        if let Some(port) = url.port() {
            server = server.port(port);
        }
        Ok(server.timeout(Some(SMTP_TIMEOUT)).build())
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
                        "{it}. Check the scheme, the port and the login of [mail] in {SETTINGS_FILE}"
                    )
                })
            }
        };
        shop.tell_owner(send).await;
    }

    /// Succeeds if one recipient gets the mail. Each has its own envelope, so that the log can name a refused one.
    pub(crate) fn send(self, subject: &str, text: String) -> anyhow::Result<()> {
        let message = self
            .to
            .iter()
            .cloned()
            .fold(Message::builder().from(self.from.clone()), |it, to| it.to(to));
        let message = message
            .message_id(None)
            .subject(subject.replace(char::is_control, " "))
            .header(ContentType::TEXT_PLAIN);
        let (message, mut is_sent, mut failure) = (message.body(text)?.formatted(), false, None);
        for to in self.to {
            let envelope = Envelope::new(Some(self.from.email.clone()), vec![to.email.clone()])?;
            let Err(error) = self.transport.send_raw(&envelope, &message) else {
                is_sent = true;
                continue;
            };
            tracing::warn!(%error, "cannot send a mail to {}", to.email);
            // Try the next recipient only after a reply code with the middle digit 5, which
            // concerns a mailbox (RFC 5321, 4.2.1). Other failures, such as a refused login, must
            // not be repeated.
            if failure.insert(error).status().is_none_or(|it| u16::from(it) / 10 % 10 != 5) {
                break;
            }
        }
        failure.filter(|_| !is_sent).map_or(Ok(()), |it| Err(it.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
        sync::mpsc,
        thread,
    };

    use super::*;

    /// Mails to two recipients. Returns whether that succeeds, and the lines that the server has got.
    fn send(reply: fn(&str) -> Option<&'static str>) -> (bool, Vec<String>) {
        let (server, (seen, lines)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
        let text = format!(
            "server = 'smtp://{}'\nfrom = 'till@example.org'\nto = ['gone@example.org', 'owner@example.org']",
            server.local_addr().unwrap()
        );
        thread::spawn(move || {
            for mut client in server.incoming().flatten() {
                client.write_all(b"220 ready\r\n").unwrap();
                for line in
                    BufReader::new(client.try_clone().unwrap()).lines().map_while(Result::ok)
                {
                    let usual = match line.split(' ').next().unwrap() {
                        "DATA" => Some("354 go on"),
                        "EHLO" | "MAIL" | "RCPT" | "QUIT" | "." => Some("250 ok"),
                        _ => None,
                    };
                    let reply = reply(&line).or(usual);
                    drop((seen.send(line), reply.map(|it| write!(client, "{it}\r\n"))));
                }
            }
        });
        let sent = toml::from_str::<MailSettings>(&text)
            .unwrap()
            .read()
            .unwrap()
            .send("subject", "text".to_owned());
        (sent.is_ok(), lines.try_iter().collect())
    }

    #[test]
    fn one_refused_recipient_stops_no_other() {
        let (is_sent, lines) =
            send(|line| line.starts_with("RCPT TO:<gone").then_some("550 no such user"));
        assert_eq!(
            (is_sent, &*lines[0], lines.iter().filter(|it| *it == "DATA").count()),
            (true, "EHLO example.org", 1)
        );
        assert!(!send(|line| line.starts_with("RCPT").then_some("550 no such user")).0);
    }

    #[test]
    fn a_refused_login_is_tried_once() {
        let (is_sent, lines) = send(|line| line.starts_with("MAIL").then_some("530 log in first"));
        assert_eq!((is_sent, lines.iter().filter(|it| it.starts_with("EHLO")).count()), (false, 1));
    }
}

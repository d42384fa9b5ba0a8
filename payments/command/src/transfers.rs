//! Commands that send and receive money.
//!
//! The merchant's [policy](warpline_till::Policy) can allow, hold or refuse each
//! [transfer](warpline_till::Transfer).

use std::{
    io::{IsTerminal as _, Write as _},
    path::PathBuf,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use bitcoin::{Address, Network};
use clap::Args;
use rust_decimal::Decimal;
use serde_json::{Value, json};
use warpline_money::{Msat, Price, TransferState, Unit};
use warpline_till::{Clock, InvoiceId, PegRequest, Transfer};

use crate::{
    client::{ApiError, ShopUnreachable, call, payment_link, print_qr_code, request},
    config::ApiCredentials,
    send_journal::{JournalEntry, REFUSE_WITHIN, SendJournal},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the commands wait for a Lightning invoice, and for the result of a payment.
const PAYMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The codes of the API's errors which prove that a request has paid nothing. An invalid field has no code.
const NOTHING_PAID: [&str; 4] = ["not-paid", "return-issued-money", "not-found", ""];

/// The arguments of `till send`.
#[derive(Args, Clone, Debug)]
pub struct SendArgs {
    /// The receiver: a Lightning invoice, a BOLT 12 offer, an LNURL, an account (`0x…`), or a Lightning address such as
    /// `ana@example.org`. Before it comes the amount, for example `5000 sat`, unless the invoice names one.
    #[arg(num_args = 1..=3, value_name = "[AMOUNT CURRENCY] TO", required = true)]
    payment: Vec<String>,
    /// Do not ask before sending.
    #[arg(long)]
    yes: bool,
    /// Pay although the same command has paid within a day.
    #[arg(long)]
    again: bool,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

pub(crate) fn send(args: &SendArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    let (to, price) = args.payment.split_last().context("expected an amount and a receiver")?;
    let price = (!price.is_empty()).then(|| Price::read(&price.join(" "), None));
    let price = price.transpose()?;
    let account = to.trim().parse::<alloy_primitives::Address>().ok();
    let receiver = account.map_or_else(|| to.trim().to_lowercase(), |account| account.to_string());
    let amount = price.map(|price| price.to_string()).unwrap_or_default();
    let journal = SendJournal::open(&args.directory, &format!("{amount} {receiver}"), args.again)?;
    let entry = journal.request(|| {
        let preview = confirm(args, access, to, price)?;
        let mut body = json!({ "destination": to, "amount": preview["amount"], "approved": true });
        if account.is_some() {
            body["maxFee"] = (parse_btc(&preview["maxFee"])?.get() / 1_000).into();
        }
        Ok(body)
    })?;
    let payment = post(access, "/stores/till/payouts", &journal, &entry);
    let payment =
        payment.and_then(|it| wait_for_outcome(access, it["id"].as_str().unwrap_or_default()));
    let payment = payment.map_err(|error| match error.is::<ShopUnreachable>() {
        true => error.context(
            "the payment can still leave. Look at `till transfers` before you send it again",
        ),
        false => error,
    })?;
    let reported = report(&payment);
    // A held payment can still leave, so it counts as made.
    if reported.is_ok() || payment["state"] == "AwaitingApproval" {
        journal.finish(entry)?;
    } else {
        journal.clear()?;
    }
    reported
}

/// Sends the request in `entry`, and takes it out of the `journal` if the shop has refused it.
fn post(
    access: &ApiCredentials,
    path: &str,
    journal: &SendJournal,
    entry: &JournalEntry,
) -> anyhow::Result<Value> {
    // A retry after a lost response is safe, because it has the same idempotency key.
    let send = || request(access, "POST", path, Some(&entry.body), Some(&entry.idempotency_key));
    let answer = send().or_else(|_| send());
    let refusal = answer.as_ref().err().and_then(|error| error.downcast_ref::<ApiError>());
    if refusal.is_some_and(|refusal| NOTHING_PAID.contains(&refusal.code.as_str())) {
        journal.clear()?;
    }
    answer
}

/// Shows what a payment costs, and asks the user. Returns the shop's preview.
fn confirm(
    args: &SendArgs,
    access: &ApiCredentials,
    to: &str,
    price: Option<Price>,
) -> anyhow::Result<Value> {
    let params = json!({
        "destination": to,
        "amount": price.map(|price| price.amount().to_string()),
        "currency": price.map(|price| price.unit().code()),
    });
    let preview = call(access, "/stores/till/payouts/preview", Some(&params))?;
    let (amount, max_fee) = (parse_btc(&preview["amount"])?, parse_btc(&preview["maxFee"])?);
    if !args.again {
        refuse_repeat(access, to, amount)?;
    }
    anstream::println!("{amount} to {to}, with a fee of at most {max_fee}");
    if let (Some(price), Some(rate)) = (price, preview["rate"]["perBitcoin"].as_str()) {
        let sources = preview["rate"]["sources"].as_array().map_or(0, Vec::len);
        let unit = price.unit().code();
        anstream::println!("{price} at {rate} {unit} for 1 BTC, the median of {sources} sources");
    }
    if !args.yes {
        ensure!(std::io::stdin().is_terminal(), "add --yes to send without a question");
        anstream::print!("Send it? [y/N] ");
        std::io::stdout().flush()?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        ensure!(answer.trim().eq_ignore_ascii_case("y"), "nothing was sent");
    }
    Ok(preview)
}

/// The journal knows only equal commands. The shop also knows a payment in another unit, or by the API.
fn refuse_repeat(access: &ApiCredentials, to: &str, amount: Msat) -> anyhow::Result<()> {
    let since = Clock::system().now().saturating_sub(REFUSE_WITHIN.as_secs());
    let is_equal = |payout: &&Value| {
        let receiver = payout["destination"].as_str().unwrap_or_default();
        payout["type"] == "payment"
            && payout["state"] != "Cancelled"
            && payout["date"].as_u64().is_some_and(|date| date >= since)
            && receiver.eq_ignore_ascii_case(to.trim())
            && parse_btc(&payout["payoutAmount"]).is_ok_and(|paid| paid == amount)
    };
    let payouts = call(access, "/stores/till/payouts", None)?;
    if let Some(earlier) = payouts.as_array().into_iter().flatten().find(is_equal) {
        bail!(
            "nothing was sent: the payment {} of the last day has the same amount and receiver. To pay a second time, \
             add --again",
            earlier["id"].as_str().unwrap_or_default()
        );
    }
    Ok(())
}

fn report(payment: &Value) -> anyhow::Result<()> {
    let problem = payment["problem"].as_str().unwrap_or("it has failed");
    match payment["state"].as_str() {
        Some("Completed") => {
            anstream::println!("Sent. The fee was {}.", parse_btc(&payment["fee"])?);
            Ok(())
        }
        Some("AwaitingApproval") => bail!(
            "your policy holds the payment: {problem}\nDo not send it again. `till transfers` releases or cancels it"
        ),
        _ => bail!("nothing was sent: {problem}"),
    }
}

/// Polls a transfer until it has ended or needs a manual decision.
fn wait_for_outcome(access: &ApiCredentials, id: &str) -> anyhow::Result<Value> {
    let path = format!("/stores/till/payouts/{id}");
    let start = Instant::now();
    loop {
        let transfer = call(access, &path, None)?;
        if transfer["state"] != "InProgress" || transfer["type"] == "withdrawal" {
            return Ok(transfer);
        }
        ensure!(
            start.elapsed() < PAYMENT_TIMEOUT,
            "the payment has not ended yet. Do not send it again. `till transfers` will show its state"
        );
        sleep(POLL_INTERVAL);
    }
}

/// The address to which the policy lets a planned withdrawal go.
pub(crate) fn allowed_receiver(planned: &Transfer, network: Network) -> anyhow::Result<Address> {
    match &planned.state {
        TransferState::Allowed { to } => Ok(to.parse::<Address<_>>()?.require_network(network)?),
        TransferState::Held { reason, .. } => bail!(
            "your policy holds the withdrawal: {reason}\nRelease it with `till transfers --release {} --name \
             \"YOUR NAME\" --reason \"YOUR REASON\"`, and withdraw again",
            planned.id
        ),
        TransferState::Refused { reason } => {
            bail!("your policy refuses the withdrawal: {reason}")
        }
        state => bail!("the withdrawal has changed meanwhile: {state:?}"),
    }
}

/// Explains the state of the peg-out `id`. The operators are the sidechain's federation, which
/// first accepts a request and then pays it on Bitcoin.
pub(crate) fn describe_request(request: PegRequest, id: &str) -> String {
    let number = request.number;
    match request.is_accepted {
        true => format!(
            "The operators have accepted request {number}, and pay it with their next bitcoin transaction."
        ),
        false => format!(
            "Request {number} waits for the operators. They accept it when the fee and the peg's daily limit \
             suffice. Until then, `till transfers --cancel {id}` takes it back."
        ),
    }
}

/// An amount that the API gives in bitcoin.
fn parse_btc(amount: &Value) -> anyhow::Result<Msat> {
    let amount: Decimal = amount.as_str().context("the shop names no amount")?.parse()?;
    if amount.is_zero() {
        return Ok(Msat::ZERO);
    }
    Price::new(amount, Unit::Bitcoin)?.in_bitcoin().context("the amount is impossible")
}

/// The arguments of `till receive`.
#[derive(Args, Clone, Debug)]
pub struct ReceiveArgs {
    /// The amount, for example `12.50 EUR` or `5000 sat`.
    #[arg(num_args = 1..=2, value_names = ["AMOUNT", "CURRENCY"], required = true)]
    amount: Vec<String>,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

pub(crate) fn receive(args: &ReceiveArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    let price = Price::read(&args.amount.join(" "), None)?;
    let body = json!({ "amount": price.amount().to_string(), "currency": price.unit().code() });
    let invoice = call(access, "/stores/till/invoices", Some(&body))?;
    let path = format!("/stores/till/invoices/{}", invoice["id"].as_str().unwrap_or_default());
    let link = payment_link(access, &path, PAYMENT_TIMEOUT)?;
    let link = link.context("the shop cannot take this payment: see the log")?;
    print_qr_code(&link);
    anstream::println!("{price}\n{link}\nWaiting for the payment. Ctrl-C ends this command.");
    let mut shown = json!("New");
    loop {
        let status = call(access, &path, None)?["status"].clone();
        match status.as_str() {
            Some("Settled") => {
                anstream::println!("Paid.");
                return Ok(());
            }
            Some("Expired" | "Invalid") => bail!("nobody has paid in time"),
            Some("Processing") if status != shown => {
                anstream::println!(
                    "The payment has arrived. It is final after the next bitcoin block."
                );
            }
            _ => sleep(POLL_INTERVAL),
        }
        shown = status;
    }
}

/// The arguments of `till refund`.
#[derive(Args, Debug)]
pub struct RefundArgs {
    /// The identifier of the invoice, or your number for the order.
    invoice: String,
    /// Return only this amount, for example `5 EUR`.
    #[arg(num_args = 1..=2, value_names = ["AMOUNT", "CURRENCY"])]
    amount: Vec<String>,
    /// Refund this amount although the same command has done so within a day.
    #[arg(long, requires = "amount")]
    again: bool,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn refund(args: &RefundArgs) -> anyhow::Result<()> {
    let access = ApiCredentials::read(&args.directory)?;
    let invoice = if args.invoice.parse::<InvoiceId>().is_ok() {
        args.invoice.clone()
    } else {
        let order: String = form_urlencoded::byte_serialize(args.invoice.as_bytes()).collect();
        let found = call(&access, &format!("/stores/till/invoices?orderId={order}"), None)?;
        let is_paid = |invoice: &&Value| {
            let has_money = ["PaidPartial", "PaidLate", "PaidOver"].map(|status| json!(status));
            ["Settled", "Invalid"].contains(&invoice["status"].as_str().unwrap_or_default())
                || has_money.contains(&invoice["additionalStatus"])
        };
        let mut paid = found.as_array().into_iter().flatten().filter(is_paid);
        let invoice = paid.next().with_context(|| {
            format!(
                "no paid invoice for {}: check the order, or wait for its confirmations",
                args.invoice
            )
        })?;
        ensure!(paid.next().is_none(), "this order has several paid invoices: name one of them");
        invoice["id"].as_str().unwrap_or_default().to_owned()
    };
    let body = if args.amount.is_empty() {
        json!({ "refundVariant": "RateThen" })
    } else {
        let price = Price::read(&args.amount.join(" "), None)?;
        json!({
            "refundVariant": "Custom",
            "customAmount": price.amount().to_string(),
            "customCurrency": price.unit().code(),
        })
    };
    // The shop refunds no more than has arrived, so only a part can be refunded twice.
    let allows_repeat = args.again || args.amount.is_empty();
    let journal = SendJournal::open(&args.directory, &format!("{invoice} {body}"), allows_repeat)?;
    let entry = journal.request(|| Ok(body))?;
    let path = format!("/stores/till/invoices/{invoice}/refund");
    let refund = match post(&access, &path, &journal, &entry) {
        Err(error) => match error.downcast_ref::<ApiError>() {
            // This is no failure: the merchant must refund stablecoins from an external wallet.
            Some(api_error) if api_error.code == "return-issued-money" => {
                anstream::println!("{api_error}");
                return Ok(());
            }
            _ => return Err(error),
        },
        Ok(refund) => refund,
    };
    let link = refund["viewLink"].as_str().unwrap_or_default();
    print_qr_code(link);
    anstream::println!(
        "{}\nSend this link to your customer: {link}",
        parse_btc(&refund["amount"])?
    );
    if let Some(returns) = refund["issuedMoney"].as_str() {
        anstream::println!("The customer has paid a part with issued money: {returns}");
    }
    journal.finish(entry)
}

/// The arguments of `till transfers`.
#[derive(Args, Clone, Debug)]
pub struct TransfersArgs {
    /// Record that you have paid a refund from your own wallet, or that an uncertain payment has arrived.
    #[arg(long, value_name = "ID")]
    paid: Option<String>,
    /// Cancel a refund that your customer has not taken, a payment that AML screening holds or your wallet calls failed, or a peg-out that the
    /// peg's operators have not accepted. After eight days, this also cancels a payment that is in flight or unanswered.
    #[arg(long, value_name = "ID", conflicts_with = "paid")]
    cancel: Option<String>,
    /// With `--cancel`: the bank will not carry out its order for this payout. Ask your partner first. Otherwise,
    /// the bank pays, and the customer gets the money back, too.
    #[arg(long, requires = "cancel")]
    bank_refused: bool,
    /// Send a payment that AML screening holds. Say who decides, and why.
    #[arg(long, value_name = "ID", conflicts_with_all = ["paid", "cancel"], requires_all = ["name", "reason"])]
    release: Option<String>,
    /// Your name, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "")]
    name: String,
    /// The reason for your decision, for the audit log.
    #[arg(long, value_name = "TEXT", default_value = "")]
    reason: String,
    /// The folder of the shop.
    #[arg(long, default_value = "till", value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

pub(crate) fn transfers(args: &TransfersArgs, access: &ApiCredentials) -> anyhow::Result<()> {
    let path = "/stores/till/payouts";
    let decision =
        json!({ "name": args.name, "reason": args.reason, "bankRefused": args.bank_refused });
    let mut transfers = None;
    if let Some(id) = &args.paid {
        transfers = Some(call(access, &format!("{path}/{id}/mark-paid"), Some(&json!({})))?);
    }
    if let Some(id) = &args.cancel {
        transfers =
            Some(request(access, "DELETE", &format!("{path}/{id}"), Some(&decision), None)?);
    }
    if let Some(id) = &args.release {
        call(access, &format!("{path}/{id}/release"), Some(&decision))?;
        transfers = Some(wait_for_outcome(access, id)?);
    }
    let transfers = match transfers {
        Some(changed) => json!([changed]),
        None => call(access, path, None)?,
    };
    let uncertain = call(access, "/stores/till/uncertain-payments", None)?;
    for transfer in transfers.as_array().into_iter().flatten() {
        let text = |name: &str| transfer[name].as_str().unwrap_or_default().to_owned();
        let (amount, to) = (parse_btc(&transfer["payoutAmount"])?, text("destination"));
        let state = match text("state").as_str() {
            "AwaitingDestination" => {
                format!("the customer can take it at {}. {}", text("viewLink"), text("problem"))
            }
            "AwaitingApproval" => {
                format!("held on its way to {to}. Release or cancel it: {}", text("problem"))
            }
            "AwaitingPayment" if text("payoutMethodId") == "BANK" => {
                match transfer["bankOrder"].as_str() {
                    Some(order) => format!("ordered from the bank in {order}. It goes to {to}"),
                    None => format!("waits for `till bank pay`. It goes to {to}"),
                }
            }
            "AwaitingPayment" => format!("pay it from your own wallet to {to}"),
            "InProgress" if transfer["pegRequest"].is_object() => {
                let request = serde_json::from_value(transfer["pegRequest"].clone())?;
                format!("on its way to {to}. {}", describe_request(request, &text("id")))
            }
            "InProgress" if text("type") == "withdrawal" => {
                format!("`till withdraw` can send it to {to}")
            }
            "InProgress" => format!("on its way to {to}"),
            "Completed" => {
                let to = if to.is_empty() { String::new() } else { format!(" to {to}") };
                match transfer["paymentProof"]["id"].as_str() {
                    Some(id) if text("type") == "withdrawal" => format!("paid{to} in {id}"),
                    _ => format!("paid{to}"),
                }
            }
            _ => format!("not paid. {}", text("problem")),
        };
        let invoice = transfer["metadata"]["invoiceId"].as_str();
        let invoice = invoice.map(|id| format!("  for invoice {id}")).unwrap_or_default();
        // The name is untrusted, so its control characters are escaped.
        let name = transfer["name"].as_str().map(|name| format!("  {name:?}")).unwrap_or_default();
        anstream::println!("{}  {amount}{invoice}{name}  {}", text("id"), state.trim_end());
        for payment in
            uncertain.as_array().into_iter().flatten().filter(|it| it["subject"] == transfer["id"])
        {
            anstream::println!("  Uncertain: {}", payment["advice"].as_str().unwrap_or_default());
        }
    }
    Ok(())
}

//! Refunds of invoices. The response is a [pull payment](super::pull_payments).

use axum::{
    Json,
    extract::{Path, State},
    http::HeaderMap,
};
use serde_json::json;
use warpline_money::RefundWish;

use super::{ApiResult, Caller, checkout::names, error::ApiError, params::Params, pull_payments};
use crate::{
    Cashier, CashierError, Permission, Shop, cashier::RefundOptions, ledger::PullTerms,
    options::Method, shop::rights::Right,
};

/// The longest name and description, in characters.
const MAX_NAME: usize = 200;
const MAX_DESCRIPTION: usize = 10_000;

pub(super) async fn create(
    caller: Caller,
    State(cashier): State<Cashier>,
    State(shop): State<Shop>,
    path: Path<String>,
    headers: HeaderMap,
    body: String,
) -> ApiResult {
    caller.require(Right::Propose)?;
    let mut request = Params::of_body(&body)?;
    let refund_amount = refund_amount(&mut request)?;
    let options = RefundOptions {
        kept_percent: request.percent("subtractPercentage")?.unwrap_or_default(),
        methods: methods(&mut request, &shop)?,
        // The merchant's AML screening gets this metadata. BTCPay Server lacks this field.
        metadata: request.object("metadata")?.unwrap_or_default(),
        pull: PullTerms {
            needs_approval: caller.require(Permission::Pay).is_err(),
            ..texts(&mut request)?
        },
    };
    request.deny_unknown()?;
    let invoice = super::id(path, "invoice")?;
    let has_issued =
        shop.get(invoice)?.is_some_and(|it| it.invoice.payments.iter().any(|it| it.is_issued()));
    if !options.kept_percent.is_zero() && has_issued {
        let problem = "the customer has paid with issued money: use `refundVariant: Custom`";
        return Err(ApiError::invalid("subtractPercentage", problem));
    }
    let once = super::idempotency_key(&headers, &format!("refund {invoice} {body}"));
    let refund = cashier.refund(invoice, refund_amount, options, &caller.info, once).await?;
    let issued = match refund_amount {
        RefundWish::AsPaid => match shop.issued().returns(invoice, refund_amount).await {
            Ok(returns) => returns.map(|returns| format!("send {returns}")),
            Err(CashierError::Refunded) => None,
            Err(error) => Some(error.to_string()),
        },
        _ => None,
    };
    let mut response = pull_payments::describe(&caller, &shop, &refund)?;
    // The stablecoins (issued money) that the merchant must refund from an external wallet. BTCPay
    // Server lacks this field.
    response["issuedMoney"] = json!(issued);
    Ok(Json(response))
}

/// Reads `name` and `description` into otherwise default terms of a pull payment.
pub(super) fn texts(request: &mut Params) -> Result<PullTerms, ApiError> {
    let mut text = |name, max| {
        let text = request.get::<String>(name)?.unwrap_or_default();
        match text.chars().count() <= max {
            true => Ok(text.trim().to_owned()),
            false => Err(ApiError::invalid(name, format!("longer than {max} characters"))),
        }
    };
    let (name, description) = (text("name", MAX_NAME)?, text("description", MAX_DESCRIPTION)?);
    Ok(PullTerms { name, description, ..PullTerms::default() })
}

fn refund_amount(request: &mut Params) -> Result<RefundWish, ApiError> {
    let variant = request.get::<String>("refundVariant")?.map(|name| name.to_lowercase());
    let refund_amount = match variant.as_deref() {
        None | Some("ratethen") => RefundWish::AsPaid,
        Some("currentrate" | "fiat") => RefundWish::AsPriced,
        Some("overpaidamount") => RefundWish::Excess,
        Some("custom") => {
            let price = super::price(request, "customAmount", "customCurrency")?;
            let missing = || ApiError::invalid("customAmount", "`customAmount` is missing");
            return price.map(RefundWish::Exactly).ok_or_else(missing);
        }
        Some(_) => {
            let expected = "expected RateThen, CurrentRate, Fiat, OverpaidAmount or Custom";
            return Err(ApiError::invalid("refundVariant", expected));
        }
    };
    // Ignoring the amount would refund the whole payment.
    for name in ["customAmount", "customCurrency"] {
        request.refuse(name, &format!("`{name}` needs `refundVariant: Custom`"))?;
    }
    Ok(refund_amount)
}

/// The payment methods that the receiver may choose. An empty list allows all.
pub(super) fn methods(request: &mut Params, shop: &Shop) -> Result<Vec<Method>, ApiError> {
    // Each version of BTCPay Server has its own name for this field. The newest counts.
    let mut wanted: Vec<Method> = Vec::new();
    for name in ["paymentMethod", "paymentMethods", "payoutMethodId", "payoutMethods"] {
        wanted = Some(request.list(name)?).filter(|it| !it.is_empty()).unwrap_or(wanted);
    }
    let mut possible = vec![Method::Bitcoin];
    possible.extend(shop.pays_by_lightning().then_some(Method::Lightning));
    possible.extend(shop.config().coins.as_ref().map(|_| Method::Coins));
    let allowed: Vec<_> = possible.iter().copied().filter(|it| wanted.contains(it)).collect();
    if allowed.is_empty() && !wanted.is_empty() {
        let problem = format!("this shop returns money only by {}", names(&possible));
        return Err(ApiError::invalid("payoutMethods", problem));
    }
    Ok(allowed)
}

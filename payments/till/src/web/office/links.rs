//! Makes, lists and removes payment links.

use maud::html;
use serde_json::json;

use super::{
    context::{OfficeContext, OfficeError, PageResult, identifier},
    invoices,
    layout::{PER_PAGE, copyable, input, page, pager, skipped},
    text,
};
use crate::{InvoiceId, Shop, shop::payment_links::PaymentLink};

const PATH: &str = "/office/links";
pub(super) const MAX_ORDER: usize = 60;
pub(super) const MAX_DESCRIPTION: usize = 300;

pub(super) async fn list(context: OfficeContext) -> PageResult {
    let (shop, skip, links) =
        (context.shop(), skipped(&context)?, context.read(Shop::payment_links).await?);
    let content = html! {
        div.columns {
            section.panel {
                h2 { "Your links" }
                @if links.is_empty() { p.empty { "A link never expires. The rate is fixed when the payer opens it." } }
                ul.list {
                    @for link in links.iter().skip(skip).take(PER_PAGE) {
                        li {
                            div {
                                strong { bdi { (link.order) } ", " (text::price(link.price)) } " "
                                @if let Some(record) = shop.invoice_of(link)? { a href={ "/office/invoices/" (record.id) } { (invoices::status(&record, &shop.order_summary(&record)?)) } }
                                p.hint { bdi { (link.description) } }
                                (copyable("the link", &format!("{}/link/{}", shop.config().public_url, link.id)))
                            }
                            form.actions method="post" {
                                (context.hidden_fields())
                                button.button.small.danger name="remove" value=(link.id) aria-label={ "Remove " (link.order) } { "Remove" }
                            }
                        }
                    }
                }
                (pager(&context, skip, links.len() > skip.saturating_add(PER_PAGE)))
            }
            section.panel {
                h2 { "Make a link" }
                form.stack method="post" action=(PATH) {
                    (context.hidden_fields())
                    (input(&context, ("order", "Order"), "", ""))
                    (input(&context, ("description", "Description"), "", "The payer sees it."))
                    (input(&context, ("price", &format!("Price in {}", shop.config().currency.code())), "", ""))
                    button.button.primary { "Make the link" }
                }
            }
        }
    };
    page(&context, "Payment links", &content)
}

pub(super) async fn change(context: OfficeContext) -> PageResult {
    let shop = context.shop();
    if !context.field("remove").is_empty() {
        shop.remove_link(identifier(context.field("remove"))?).await?;
        return context.redirect_with_notice(PATH, "The link is removed. Its invoices stay.");
    }
    let link = PaymentLink {
        id: InvoiceId::random(),
        order: context.text("order", "the order", MAX_ORDER)?,
        description: context.text("description", "the description", MAX_DESCRIPTION)?,
        price: text::own_price(shop, context.field("price"), "the price")?,
        created_at: shop.now().time,
        invoices: Vec::new(),
    };
    if context.read(Shop::payment_links).await?.iter().any(|it| it.order == link.order) {
        return Err(OfficeError::invalid(
            "this order has a link already: use that one, or remove it",
        ));
    }
    context.record("link made", json!({ "order": link.order, "price": link.price })).await?;
    shop.save_link(link).await?;
    context.redirect_with_notice(PATH, "The link is made. Send it to the payer.")
}

//! The users and the point of sale of `till demo`.

use rust_decimal::Decimal;

use super::{context::OfficeError, passwords::Passwords};
use crate::{Role, Shop, id, shop::preferences::Item};

/// The actor that the audit log names for these changes.
const BY: &str = "till demo";
/// Titles and prices in euros.
const ITEMS: [(&str, &str); 8] = [
    ("Pot of tea", "4.20"),
    ("Chai latte", "4.80"),
    ("Iced tea", "3.90"),
    ("Espresso", "2.60"),
    ("Scone with jam", "3.50"),
    ("Shortbread", "1.80"),
    ("Carrot cake", "4.50"),
    ("Sandwich", "6.90"),
];

/// Gives a shop in euros some items, the owner `demo` and the user `staff`. Returns their password, or
/// the cause of a failure. This is for `till demo`, and not part of the API.
pub async fn prepare_demo(shop: &Shop) -> Result<String, String> {
    let prepare = async {
        let password = format!("tea-{:.8}", id::secret());
        let hash = Passwords::default().hash_new(&password, &password).await?;
        for (name, role) in [("demo", Role::Owner), ("staff", Role::Staff)] {
            let (secret, _) = shop.users().invite(name, Some(role), BY).await?;
            shop.users().join(secret, String::new(), hash.clone()).await?;
        }
        let item = |(title, price): (&str, &str)| {
            let price = format!("{price} EUR").parse().ok()?;
            Some(Item { title: title.to_owned(), price, tax_percent: None })
        };
        let items = ITEMS.into_iter().filter_map(item).collect();
        let change = shop.update_preferences(BY.to_owned(), |it| {
            (it.items, it.tip_percents, it.tax_percent) =
                (items, vec![5, 10, 15], Decimal::from(7));
            "1 Sample Street\nVAT number XX 123 456 789".clone_into(&mut it.receipt_text);
        });
        change.await?;
        Ok::<_, OfficeError>(password)
    };
    prepare.await.map_err(|error| error.to_string())
}

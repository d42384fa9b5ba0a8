//! A stranger liquidates the visitor's loan while the wallet page is open.

use std::{fs, path::Path};

use alloy_primitives::{Address, U256, aliases::U192};
use alloy_sol_types::{SolCall, sol};
use serde_json::json;
use warpline_primitives::Key;
use warpline_testkit::{Browser, wait_for};

use super::visit::Visit;

const DOLLAR: u128 = 10_u128.pow(18);

sol! {
    function report(uint192 price);
    function approve(address spender, uint256 value);
    function liquidate(address user, uint128 amount);
    function collateralOf(address user) returns (uint256);
}

/// Returns whether the call has succeeded.
fn send(visit: &Visit, key: &Key, contract: &str, call: &impl SolCall) -> bool {
    let to: Address = visit.demo.text(contract).parse().unwrap();
    let sent = visit.node.send(key, to, U256::ZERO, call.abi_encode().into());
    let receipt = sent
        .ok()
        .and_then(|hash| visit.node.wait(hash, std::time::Duration::from_secs(20)).unwrap());
    receipt.is_some_and(|receipt| receipt.has_succeeded())
}

/// The visitor has the third test account.
pub(super) fn leaves_a_trace_and_no_dust(visit: &Visit) {
    let user = visit.account(2);
    let market: Address = visit.demo.text("/market/address").parse().unwrap();
    let stranger = Key::new(visit.demo.text("/accounts/1/private_key").parse().unwrap());
    let owner = fs::read_to_string(Path::new(visit.demo.text("/folder")).join("keys/faucet.key"));
    let owner = Key::new(owner.unwrap().trim().parse().unwrap());
    visit.go("borrow");
    visit.enter("Amount to borrow", "150");
    visit.browser.press(Browser::ENTER);
    visit.choose("Borrow now");
    visit.shows("You owe");
    visit.choose("Send me 100 test dollars");
    visit.shows("349.99 USD");
    visit.demo.faucet("/dollars", &json!({ "account": stranger.address }));
    assert!(send(
        visit,
        &stranger,
        "/market/cash",
        &approveCall { spender: market, value: U256::MAX }
    ));

    // The demo reports its usual price each minute.
    let fall =
        || send(visit, &owner, "/market/feed", &reportCall { price: U192::from(48_000 * DOLLAR) });
    visit.go("home");
    wait_for("the warning", || {
        fall();
        let warning =
            visit.browser.run("return document.querySelector('.notice.bad')?.textContent ?? ''");
        warning.to_string().contains("83 % of your collateral").then_some(())
    });
    visit.look("warning");
    let take = liquidateCall { user, amount: u128::MAX };
    wait_for("the liquidation", || {
        (fall() && send(visit, &stranger, "/market/address", &take)).then_some(())
    });
    visit.has_row(&["Loan liquidated", "328,125", "sat taken"]);
    visit.has_row(&["Collateral", "take it back", "46,874.9"]);
    visit.look("liquidated");
    visit.choose("Loan liquidated");
    assert_eq!(visit.value("Debt repaid"), "150.00\u{a0}USD");
    assert!(visit.value("Collateral left").starts_with("46,874.9"));
    visit.look("liquidation");

    visit.choose("See your loan today");
    visit.has_row(&["Loan liquidated"]);
    visit.shows("Take all collateral back");
    visit.look("borrow");
    ["Take all collateral back", "Confirm"].iter().for_each(|it| visit.choose(it));
    visit.shows("You have no loan");
    let left =
        visit.node.view(market, &collateralOfCall { user }, visit.node.newest().unwrap().hash);
    assert_eq!(left.unwrap(), U256::ZERO);
}

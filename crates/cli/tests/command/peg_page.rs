//! The wallet page, and the commands for users that share its code.

mod chromium;
mod liquidation;
mod payroll;
mod safe;
mod stablecoins;
mod visit;

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use bitcoin::Amount;
use serde_json::{Value, json};
use warpline_http::Request;

use self::visit::json_of;
use crate::peg::world::{Server, World, address, after, wallet};

const FRIEND: &str = "0xfB6916095ca1df60bB79Ce92cE3Ea74c37c5d359";

/// The head of the answer to a request from the page of another site, in lower case.
fn head(server: &Server, request: &str) -> String {
    let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
    let headers = "Host: localhost\r\nOrigin: https://a.example\r\nConnection: close";
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split("\r\n\r\n").next().unwrap().to_lowercase()
}

#[tokio::test(flavor = "multi_thread")]
async fn browsers_reach_only_the_public_routes_and_the_listed_methods() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg("");
    let node = world.node();
    let plain = world.operator(&world.program, "a", &node, "");
    let with_page =
        world.operator(&world.program, "b", &node, &format!("--page --page.rpc {}", node.url));
    let is_allowed =
        |server, request| head(server, request).contains("access-control-allow-origin: *");
    assert!(head(&plain, "OPTIONS /addresses").contains("204"));
    assert!(is_allowed(&plain, "OPTIONS /addresses") && is_allowed(&plain, "GET /requests/0"));
    assert!(is_allowed(&with_page, "OPTIONS /wallet/rpc"));
    assert!(
        !is_allowed(&with_page, "OPTIONS /sweeps")
            && !is_allowed(&with_page, "OPTIONS /wallet/order")
    );
    assert!(head(&with_page, "GET /").contains("default-src 'none'; script-src 'self';"));
    for (server, request) in [
        (&plain, "GET /"),
        (&with_page, "POST /wallet/test/send"),
        (&with_page, "POST /wallet/faucet/bitcoin"),
    ] {
        assert!(head(server, request).starts_with("http/1.1 404"), "{request}");
    }
    let calls =
        json!([{ "id": 1, "method": "eth_accounts" }, { "id": "b", "method": "eth_chainId" }]);
    let answers = json_of(&Request::post(&with_page.url, calls.to_string()).path("/wallet/rpc"));
    assert_eq!(answers[0]["error"]["code"], -32601);
    assert_eq!(answers[1], json!({ "jsonrpc": "2.0", "id": "b", "result": "0x1b59" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_pay_once_and_withdraw_the_rest() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::new(folder.path()).await;
    world.start_peg("");
    let (node, account) = (world.node(), world.account());
    let [_a, operator] = world.operators(&node, &world.program, 1);
    let to = world
        .peg(&format!("address peg.toml {account} --key user.key --operator {}", operator.url));
    world.bitcoin.pay(&address(&to), Amount::from_sat(100_000));
    world.mine_until("the credit", || node.balance_sat(&account) > 0);

    let user = format!("--key user.key --rpc {}", node.url);
    let pay = |rest: &str| format!("pay peg.toml {rest} {user}");
    assert!(world.peg(&pay(&format!("{FRIEND} 2500"))).starts_with("paid 2500 satoshis to 0xfB69"));
    let uri = format!("ethereum:{FRIEND}@7001?value=2.5e13");
    for (rest, cause) in [
        (uri.clone(), "add --again"),
        (format!("{uri} 2501"), "asks for 2500 satoshis"),
        (uri.replace("7001", "1"), "for the chain 1,"),
        (FRIEND.to_owned(), "name the amount"),
        (format!("{FRIEND} 100000"), "can pay at most"),
        (format!("{} 2500", wallet(0)), "peg withdraw"),
    ] {
        let error = world.refusal(&format!("peg {}", pay(&rest)));
        assert!(error.contains(cause), "{rest}: {error}");
    }
    assert_eq!(node.balance_sat(FRIEND), 2_500);
    world.peg(&pay(&format!("{uri} --again")));
    assert_eq!(node.balance_sat(FRIEND), 5_000);

    let before = node.balance_sat(&account);
    let printed = world.peg(&format!("withdraw peg.toml {} all {user}", wallet(0)));
    let amount =
        Amount::from_str_in(&after(&printed, "request 0:"), bitcoin::Denomination::Bitcoin);
    let amount = amount.unwrap().to_sat();
    assert!(before - amount < 50, "{amount} of {before}");
    let request = || -> Value {
        serde_json::from_str(&world.peg(&format!("status {} --request 0", operator.url))).unwrap()
    };
    world.mine_until("the payment", || request()["state"] == "paid");
    let request = request();
    assert!(
        request["message"].as_str().unwrap().contains(request["transaction"].as_str().unwrap())
    );
    assert!(
        (amount - 5_000..amount).contains(&request["received_sat"].as_u64().unwrap()),
        "{request}"
    );
}

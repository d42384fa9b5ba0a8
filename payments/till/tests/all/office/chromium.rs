//! Each task of the back office in Chromium: on a phone and on a desktop, by pointer and by keyboard alone.
//!
//! With `WARPLINE_PICTURES=FOLDER`, the tests with a pointer save each page there, in light and dark.

use std::{cell::Cell, path::Path, time::Duration};

use serde_json::json;
use tokio::net::TcpListener;
use warpline_harness::Browser;
use warpline_money::Msat;
use warpline_till::{office, pages};

use super::{HOSTILE, PASSWORD};
use crate::world::World;

const PHONE: u32 = 360;
const DESKTOP: u32 = 1_280;
const CUSTOMER: &str = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";
/// Holds payments by Lightning.
const POLICY: &str = "grep -q lnheld && echo hold a large amount || echo allow";

struct Merchant {
    browser: Browser,
    width: u32,
    has_pointer: bool,
    pictures: Cell<u32>,
}

impl Merchant {
    /// Scrolls a control to the middle and clicks it. On a phone, bars cover the edges of the screen.
    fn click(&self, name: &str) {
        self.browser.run(&format!(
            "[...document.querySelectorAll('a, button, label, summary')].find((it) => it.checkVisibility() && \
             `${{it.ariaLabel}} ${{it.innerText}}`.includes({}))?.scrollIntoView({{ block: 'center' }})",
            json!(name)
        ));
        self.browser.click(name);
    }

    /// Presses a button, or follows a link.
    fn press(&self, name: &str) {
        if self.has_pointer {
            return self.click(name);
        }
        self.browser.tab_to(name);
        self.browser.press(Browser::ENTER);
    }

    /// Ticks a box, or moves from the radio button `first` to the one `steps` behind it.
    fn choose(&self, name: &str, (first, steps): (&str, usize)) {
        if self.has_pointer {
            return self.click(name);
        }
        self.browser.tab_to(first);
        self.browser.press(&if steps == 0 {
            Browser::SPACE.to_owned()
        } else {
            Browser::DOWN.repeat(steps)
        });
    }

    fn fill(&self, name: &str, text: &str) {
        if self.has_pointer {
            self.click(name)
        } else {
            self.browser.tab_to(name)
        }
        self.browser.press_with(Browser::CONTROL, "a");
        self.browser.press(text);
    }

    /// Presses a control that loads a page with the text `expected`.
    fn go(&self, name: &str, expected: &str) {
        self.browser.run("window.isOld = true");
        self.press(name);
        self.browser.wait_until("return !window.isOld && document.readyState == 'complete'");
        self.sees(expected);
    }

    fn menu(&self, name: &str, expected: &str) {
        if self.width == PHONE {
            self.press("Menu");
        }
        self.go(name, expected);
    }

    /// Waits for a text, and checks the whole page.
    fn sees(&self, expected: &str) {
        self.browser.wait_for(expected);
        let faults = "return [document.documentElement.scrollWidth > innerWidth && 'too wide', \
                      document.querySelector('img[src=x]') && 'a text became markup', \
                      [...document.querySelectorAll('input:not([type=hidden], [hidden]), select, textarea')]\
                      .some((it) => !it.labels.length && !it.ariaLabel) && 'no label'].filter(Boolean)";
        assert_eq!(self.browser.run(faults), json!([]), "{expected}");
        assert_eq!(self.browser.run("return innerWidth"), self.width);
        assert_eq!(self.browser.errors(), [""; 0], "{expected}");
        if let Some(folder) = std::env::var_os("WARPLINE_PICTURES").filter(|_| self.has_pointer) {
            let number = self.pictures.replace(self.pictures.get() + 1);
            for (scheme, is_dark) in [("dark", true), ("light", false)] {
                self.browser.set_dark(is_dark);
                let name = format!("office-{}-{scheme}-{number:02}.png", self.width);
                self.browser.save_screenshot(Path::new(&folder).join(name));
            }
        }
    }

    fn shown_secret(&self) -> String {
        let secret =
            self.browser.run("return document.querySelector('[role=status] code').textContent");
        secret.as_str().unwrap().to_owned()
    }

    async fn sets_up(&self, world: &World) {
        let secret = world.shop.users().invite_first().await.unwrap().unwrap();
        self.browser.open(&format!("{}{}", world.api, office::invitation_path(&secret)));
        self.sees("Create the owner's account");
        self.fill("Name", "olga");
        self.fill("New password", PASSWORD);
        self.fill("Repeat it", PASSWORD);
        self.go("Set the password", "No invoices yet");
        self.menu("Settings", "Time to pay");
        self.fill("Tax in %", "19");
        self.fill("Tips in %", "5 10");
        self.fill("Text on receipts", HOSTILE);
        self.go("Save the settings", "The settings are saved");
        self.menu("Items", "no items yet");
        for (title, price) in [("Pot of tea", "3,50"), (HOSTILE, "2")] {
            self.fill("Title", title);
            self.fill("Price in EUR", price);
            self.go("Save the item", title);
        }
    }

    async fn connects(&self, world: &mut World) {
        self.menu("API keys", "Connect a web shop");
        self.fill("Name of the key", HOSTILE);
        self.choose("See invoices and books", ("See invoices and books", 0));
        self.fill("Your password", PASSWORD);
        self.go("Make the key", "Copy the key now");
        let key = self.shown_secret();
        self.browser.clipboard();
        self.press("Copy the key");
        self.browser.wait_for("Copied");
        assert_eq!(self.browser.clipboard(), key);
        assert_eq!(world.shop.check_key(&key).unwrap().unwrap().permissions.len(), 2);
        self.press("Revoke <img");
        self.go("Revoke <img", "The key is revoked");
        assert_eq!(world.shop.check_key(&key).unwrap(), None);

        let (url, received) = world.receiver(&[]).await;
        self.menu("Webhooks", "Add a webhook");
        self.fill("URL", &url);
        self.go("Add the webhook", "whsec_");
        world.order("1", json!({ "orderId": HOSTILE })).await;
        world.until("a delivery", || received.lock().len() == 1).await;
        self.menu("Webhooks", &url);
        self.go(&url, "InvoiceCreated");
        self.press("InvoiceCreated");
        self.sees("Attempts");
        self.go("Send again", "sends the notification again");
        world.until("another delivery", || received.lock().len() == 2).await;
        self.go("Switch off", "The webhook is off");
        self.press("Remove");
        self.go("Remove", "The webhook is removed");
    }

    async fn decides(&self, world: &World) {
        let metadata = json!({ "orderId": format!("A-17 {HOSTILE}"), "itemDesc": HOSTILE, HOSTILE: [HOSTILE] });
        let late = world.order("20", metadata).await;
        world.advance(3_600);
        world.pay_by_lightning(late, 40_000).await;
        self.menu("Overview", "paid late, short or too much");
        self.menu("Invoices", "paid late");
        self.fill("Search", "a-17");
        self.go("Find", HOSTILE);
        self.go("A-17", "Your decision");
        self.go("Accept the payment", "The invoice is settled");
        assert_eq!(world.status(late), "Settled");

        self.choose("Another amount", ("The satoshis that arrived", 2));
        self.fill("Other amount in EUR", "5");
        self.go("Make the refund", "Link for the customer");
        world.waiting_refund(world.shop.transfers_of(late).unwrap().remove(0), CUSTOMER).await;
        world
            .waiting_refund(world.offered_refund(&format!("Offer {HOSTILE}")).await, "lnheld")
            .await;
        self.menu("Overview", "1 payout waits for your decision");
        self.menu("Refunds and payouts", "Waiting for you");
        self.go("Refund: A-17", "0.0001");
        self.go("I have paid it", "marked as sent");
        self.menu("Refunds and payouts", "of the last 90 days");
        self.go("Offer <img", HOSTILE);
        self.go("Approve", "The payout is approved");
        warpline_harness::wait_for("the policy", || {
            self.browser.open(self.browser.run("return location.href").as_str().unwrap());
            self.browser.wait_for("Details").contains("A large amount").then_some(())
        });
        self.sees("Your reason");
        self.fill("Your reason", HOSTILE);
        self.go("Release", "The payout is released");
        world
            .until("the payment", || {
                world.payments() == [("lnheld".to_owned(), Msat::from_sat(10_000))]
            })
            .await;
    }

    fn downloads(&self, world: &World) {
        let folder = world.directory.path();
        let wanted = json!({ "behavior": "allow", "downloadPath": folder });
        self.browser.devtools("Browser.setDownloadBehavior", &wanted);
        self.menu("Books", "Download for your accountant");
        self.press("Download");
        let file = folder.join("2096-10-01_2096-10-02_books.csv");
        let read = || std::fs::read_to_string(&file).ok().filter(|table| !table.is_empty());
        assert!(
            warpline_harness::wait_for("the books", read).contains("customers,lightning,40000")
        );
        self.menu("Audit log", "Books downloaded");
        self.press("Refund released");
        self.sees(HOSTILE);
    }

    fn hands_over(&self) {
        self.menu("Users", "Who can log in");
        self.fill("Name", "sam");
        self.fill("Your password", PASSWORD);
        self.go("Make the link", "Give this link to sam");
        let link = self.shown_secret();
        self.menu("Log out", "Log in");
        self.browser.open(&link);
        self.fill("New password", PASSWORD);
        self.fill("Repeat it", PASSWORD);
        self.go("Set the password", "Pot of tea");
        self.menu("sam", "Change your password");
        self.fill("Current password", PASSWORD);
        self.fill("New password", "my own password");
        self.fill("Repeat it", "my own password");
        self.go("Change the password", "Your password is changed");
        self.menu("Log out", "Log in");
        self.fill("Name", "sam");
        self.fill("Password", "my own password");
        self.go("Log in", "Pot of tea");
    }

    async fn sells(&self, world: &World) {
        for name in ["Pot of tea", "Pot of tea", "Pot of tea", "One less: Pot of tea", "<img"] {
            self.press(name);
        }
        if self.has_pointer {
            for key in ["1", ".", "2", "9", "", "5", "7"] {
                self.browser.run(&format!(
                    "document.querySelector('[data-key=\"{key}\"]').ariaLabel = 'key {key}!'"
                ));
                self.click(&format!("key {key}!"));
            }
        } else {
            self.fill("Other amount", "1.25");
        }
        self.choose("10\u{a0}%", ("No tip", 2));
        self.sees("11.28");
        self.go("Charge", "11.28");
        let sale =
            world.shop.list(0, 1, |it| it.metadata.contains_key("soldBy")).unwrap().remove(0);
        world.pay_by_lightning(sale.id, 22_560).await;
        self.sees("Paid");
        self.go("Receipt", &sale.id.to_string());
        for text in [HOSTILE, "1.64", "1.03", "50,000", "2096"] {
            self.browser.wait_for(text);
        }
        self.go("Next sale", "Point of sale");
        assert_eq!(self.browser.run("return document.querySelector('output').textContent"), "");
    }
}

async fn does_each_task(width: u32, has_pointer: bool) {
    let mut world = World::with_policy(POLICY, Duration::from_secs(60)).await;
    let public = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", public.local_addr().unwrap());
    world.reopen(|_| {}, |config| config.public_url = url).await;
    tokio::spawn(axum::serve(public, pages::routes(world.shop.clone())).into_future());
    let merchant =
        Merchant { browser: Browser::start(DESKTOP), width, has_pointer, pictures: Cell::new(0) };
    merchant.browser.set_viewport(width, 760);
    merchant.browser.set_language("en");
    merchant
        .browser
        .devtools("Emulation.setTimezoneOverride", &json!({ "timezoneId": "Europe/Berlin" }));

    merchant.sets_up(&world).await;
    merchant.connects(&mut world).await;
    merchant.decides(&world).await;
    merchant.downloads(&world);
    merchant.hands_over();
    merchant.sells(&world).await;
    let expected = "password set by invitation, preferences changed, key made, key revoked, webhook added, \
                    webhook sent again, webhook switched off, webhook removed, invoice marked as settled, \
                    refund ordered, refund sent, refund approved, refund released, books downloaded, \
                    user invited, user logged out";
    let mut events = world.events_of("olga").await;
    events.dedup();
    assert_eq!(events.join(", "), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn each_task_works_on_a_desktop() {
    does_each_task(DESKTOP, true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn each_task_works_on_a_phone() {
    does_each_task(PHONE, true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn each_task_works_on_a_desktop_by_keyboard_alone() {
    does_each_task(DESKTOP, false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromedriver"]
async fn each_task_works_on_a_phone_by_keyboard_alone() {
    does_each_task(PHONE, false).await;
}

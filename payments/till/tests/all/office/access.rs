//! Who gets in: routes, passwords, sessions and invitations.

use serde_json::json;
use warpline_harness::Interface;
use warpline_till::{Cashier, Role, UserError, api, office, pages};

use super::PASSWORD;
use crate::world::World;

/// The routes that need no login. All others must refuse visitors.
const FOR_VISITORS: [&str; 6] = [
    "/office",
    "/office/login",
    "/office/join/{}",
    "/office/style.css",
    "/office/script.js",
    "/office/icon.svg",
];
/// The routes that the staff can use. All others must refuse it. The last one finds no page.
const FOR_STAFF: [&str; 7] = [
    "/office/changes/{}",
    "/office/pos/{}/cancel",
    "/office/",
    "/office/pos",
    "/office/account",
    "/office/logout",
    "/office/{}",
];

/// The methods and the patterns of all routes of a router.
fn routes(router: &axum::Router) -> Vec<(String, String)> {
    let routes = Interface::default().add_routes("", router);
    let split = |route: &String| route.split_once(' ').map(|(a, b)| (a.to_owned(), b.to_owned()));
    routes.iter().filter_map(split).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_route_refuses_visitors_the_staff_and_other_sites_where_it_should() {
    let world = World::with_lightning().await;
    let (mut owner, mut staff) =
        (world.user("olga", Role::Owner).await, world.user("sam", Role::Staff).await);
    let token =
        |user: &mut super::Visitor| format!("token={}", user.get("/office/account").field("token"));
    let (of_owner, of_staff) = (token(&mut owner), token(&mut staff));
    let (id, key) = (world.paid_invoice(5_000).await.to_string(), format!("token {}", world.key));
    let (all, seal) = (
        routes(&office::routes(Cashier::new(world.shop.clone(), None))),
        world.shop.seal().unwrap(),
    );
    assert!(all.len() > 35, "{all:?}");
    for (method, pattern) in &all {
        let path = pattern.replace("{}", &id);
        let route = (method.as_str(), path.as_str());
        if method == "POST" {
            for site in [
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-site", "same-site"),
                ("origin", "https://other.example"),
                ("origin", "null"),
            ] {
                owner.send(route, &[site], &of_owner).shows("Another site");
            }
        }
        if FOR_VISITORS.contains(&pattern.as_str()) {
            continue;
        }
        // A key of the API is no login.
        let reply = world.visitor().send(route, &[("authorization", &key)], &of_owner);
        assert!(reply.header("location").starts_with("/office/login?"), "{route:?}: {reply:?}");
        assert!(
            reply.header("content-security-policy").contains("frame-ancestors 'none'"),
            "{route:?}"
        );
        assert_eq!(reply.header("cache-control"), "no-store", "{route:?}");
        if !FOR_STAFF.contains(&pattern.as_str()) {
            staff.send(route, &[], &of_staff).shows("Only an owner");
        }
        if method == "POST" {
            for form in ["", "token=", &of_staff] {
                assert_eq!(owner.send(route, &[], form).status, 403, "{route:?} {form}");
            }
        }
    }
    assert_eq!(world.shop.seal().unwrap(), seal);
    staff.get("/office/").shows("Point of sale").lacks("Invoices");
    owner.get("/office/").shows("Sales per day");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_opens_no_route_of_the_api_and_the_public_pages_have_no_office() {
    let world = World::new().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let all = routes(&api::routes(Cashier::new(world.shop.clone(), None)));
    let private =
        all.iter().filter(|(_, path)| path.starts_with("/api/") && path != "/api/v1/health");
    for (method, pattern) in private {
        let reply = owner.send((method, &pattern.replace("{}", "0")), &[], "{}");
        assert_eq!(reply.status, 401, "{method} {pattern}");
    }
    assert!(
        routes(&pages::routes(world.shop.clone())).iter().all(|(_, path)| !path.contains("office"))
    );
    assert_eq!(world.page("/office/login").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_get_five_guesses_and_cannot_lock_out_a_known_browser() {
    let world = World::new().await;
    let mut known = world.user("olga", Role::Owner).await;
    for name in ["olga", "nobody"] {
        for _ in 0..5 {
            world.visitor().log_in(name, "a guess").shows("The name or the password is wrong.");
        }
        let reply = world.visitor().log_in(&format!(" {}", name.to_uppercase()), PASSWORD);
        assert_eq!(reply.shows("try again in 15 min").status, 429);
    }
    let mut forger = world.user("sam", Role::Staff).await;
    assert_eq!(forger.log_in("olga", PASSWORD).status, 429);
    known.log_in("olga", PASSWORD).shows("Overview");
    world.skip(15 * 60);
    world.visitor().log_in("Olga ", PASSWORD).shows("Overview");
    let events = world.events_of("olga").await;
    assert_eq!(events[2..], ["too many wrong passwords", "user logged in", "user logged in"]);
    let database = std::fs::read(world.directory.path().join("till.redb")).unwrap();
    let contains = |text: &str| database.windows(text.len()).any(|it| it == text.as_bytes());
    assert!(contains("$argon2id$v=19$m=19456,t=2,p=1$") && !contains(PASSWORD));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_sets_a_guarded_cookie_and_leads_only_into_the_office() {
    let world = World::new().await;
    world.user("olga", Role::Owner).await;
    let page = world.visitor().get("/office/invoices?q=a%26b&status=new");
    assert_eq!(page.field("next"), "/office/invoices?q=a%26b&amp;status=new");
    let https = [("x-forwarded-proto", "https")];
    for (next, expected) in [
        ("/office/invoices?q=a%26b", "/office/invoices?q=a%26b"),
        ("https://other.example/office/", "/office/"),
        ("//other.example", "/office/"),
        ("/office/%2e%2e//other.example", "/office/"),
        ("/office/\r\nx: y", "/office/"),
    ] {
        let fields = [("name", "olga"), ("password", PASSWORD), ("next", next)];
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let reply = world.visitor().send(("POST", "/office/login"), &https, &form);
        assert_eq!(reply.header("location"), expected);
        assert!(
            reply.header("set-cookie").ends_with("; Path=/office; HttpOnly; SameSite=Lax; Secure")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_a_logout_a_new_password_a_removal_and_time() {
    let world = World::new().await;
    let mut owner = world.user("olga", Role::Owner).await;
    let is_in = |user: &mut super::Visitor| user.get("/office/pos").text().contains("Log out");

    let mut other = world.visitor();
    other.log_in("olga", PASSWORD);
    let (mut copy, page) = (other.clone(), other.get("/office/account"));
    other.submit_to(&page, "/office/logout", &[]).shows("Log in");
    assert!(!is_in(&mut copy) && is_in(&mut owner));

    other.log_in("olga", PASSWORD);
    let new = [("new-password", "another password"), ("password-again", "another password")];
    owner
        .submit("/office/account", &[&new[..], &[("password", "wrong")]].concat())
        .shows("Your password is wrong");
    owner
        .submit("/office/account", &[&new[..], &[("password", PASSWORD)]].concat())
        .shows("is changed");
    assert!(!is_in(&mut other) && is_in(&mut owner));
    other.log_in("olga", PASSWORD).shows("wrong");

    let mut staff = world.user("sam", Role::Staff).await;
    owner.submit("/office/users", &[("remove", "sam")]).shows("is removed");
    assert!(!is_in(&mut staff));

    // A week of use, and then half a day without any.
    for hours in (11..7 * 24).step_by(11) {
        world.skip(11 * 3_600);
        assert!(is_in(&mut owner), "{hours}");
    }
    world.skip(11 * 3_600);
    assert!(!is_in(&mut owner));
    owner.log_in("olga", "another password");
    // An open page loads itself, which is no use.
    for _ in 0..12 {
        owner.send(("GET", "/office/pos"), &[("x-background", "1")], "").shows("Log out");
        world.skip(3_600);
    }
    assert!(!is_in(&mut owner));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invitation_works_once_and_the_last_owner_stays() {
    let mut world = World::new().await;
    let invite_first = async || world.shop.users().invite_first().await.unwrap();
    let (replaced, first) = (invite_first().await.unwrap(), invite_first().await.unwrap());
    world.visitor().join(&replaced, "eve", PASSWORD).shows("has expired");
    world.visitor().join(&first, "olga", "too short").shows("10 to 256 characters");
    world.visitor().join(&first, super::HOSTILE, PASSWORD).shows("A name has");
    let mut owner = world.visitor();
    owner.join(&first, "Olga", PASSWORD).shows("Overview");
    world.visitor().join(&first, "eve", PASSWORD).shows("was used");
    assert_eq!(invite_first().await, None);

    let mut invite = |name, role, password| {
        owner.submit("/office/users", &[("name", name), ("role", role), ("password", password)])
    };
    invite("sam", "staff", "wrong").shows("Your password is wrong").lacks("Give this link");
    invite("olga", "staff", PASSWORD).shows("only owner");
    let [sam, late] = ["sam", "lea"]
        .map(|name| invite(name, "staff", PASSWORD).between("/office/join/", "<").to_owned());
    // The link decides about the name.
    world.visitor().join(&sam, "olga", PASSWORD).shows("sam").lacks("Invoices");
    world.skip(24 * 3_600);
    world.visitor().join(&late, "lea", PASSWORD).shows("has expired");
    assert!(matches!(
        world.shop.users().remove("OLGA", "test").await,
        Err(UserError::LastOwner(_))
    ));

    // The only owner has forgotten the password.
    assert!(matches!(
        world.shop.users().invite("olg", None, "test").await,
        Err(UserError::Unknown(_))
    ));
    let (reset, role) = world.shop.users().invite("olga", None, "test").await.unwrap();
    world.restart(|_| {}).await;
    world.visitor().join(&reset, "", "a new password").shows("Overview");
    let users = world.shop.users().list().await.unwrap();
    assert_eq!(json!((users, role)), json!([[["sam", "staff"], ["Olga", "owner"]], "owner"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_links_of_a_removed_owner_end() {
    let world = World::new().await;
    let (mut stays, mut leaves) =
        (world.user("olga", Role::Owner).await, world.user("eve", Role::Owner).await);
    let links = ["olga", "friend"].map(|name| {
        let fields = [("name", name), ("role", "owner"), ("password", PASSWORD)];
        leaves.submit("/office/users", &fields).between("/office/join/", "<").to_owned()
    });
    stays.get("/office/users").shows("olga owner has an open link");
    stays.submit("/office/users", &[("remove", "Eve")]).lacks("open link");
    for link in links {
        world.visitor().join(&link, "", "the thief's password").shows("has expired");
    }
}

// A request for money: a link and a QR code. Only the link and the browser have it, and no server.

import { activityItems, activityRow } from "./activity.mjs";
import { sat } from "./amounts.mjs";
import { card, copyable, form, h, heading, notice, secondaryButton, setChildren, toSentence } from "./dom.mjs";
import { amountField, qrCode, textField } from "./fields.mjs";
import { rpc, settings } from "./server.mjs";
import { live } from "./state.mjs";
import { loadLocal, saveLocal } from "./storage.mjs";

const MAX_NOTE_LENGTH = 100;
const MAX_SAVED = 10;
/** The wei of a thousandth of a satoshi, the smallest amount that the page shows. */
export const MARK_LIMIT = 10_000_000n;

/** A transfer names no request. So a few random wei on top of the amount tell its payment from all others. */
const newMark = () => 1n + (crypto.getRandomValues(new BigUint64Array(1))[0] % (MARK_LIMIT - 1n));

/** @type {import("./state.mjs").View} */
export function request(root, session, query) {
  // The page's address has an open request, so a reload keeps it.
  const since = query.get("since") ?? "";
  const asked = query.get("value") ?? "";
  if (/^\d+$/.test(since) && /^\d+$/.test(asked) && query.get("account") === session.account.toLowerCase()) {
    const shown = show(root, session, BigInt(asked), query.get("note") ?? "", Number(since));
    return void shown.catch((error) => setChildren(root, heading("Your request"), notice("warn", toSentence(error))));
  }
  const [amount, note] = [amountField("Amount (optional)"), textField("Note (optional)", "What is it for?", 1)];
  const create = async () => {
    const value = amount.isEmpty() ? 0n : amount.read() + newMark();
    const text = note.input.value.trim();
    if (text.length > MAX_NOTE_LENGTH) throw new Error(`The note can have ${MAX_NOTE_LENGTH} characters.`);
    const newest = Number(await rpc("eth_blockNumber"));
    const terms = { account: session.account.toLowerCase(), value: String(value), note: text, since: String(newest) };
    saveLocal(storageKey, [terms, ...savedRequests()].slice(0, MAX_SAVED));
    location.hash = `#request?${new URLSearchParams(terms)}`;
  };
  const storageKey = `requests ${session.account.toLowerCase()}`;
  /** @returns {Record<"account" | "value" | "note" | "since", string>[]} */
  const savedRequests = () => loadLocal(storageKey) ?? [];
  const earlier = savedRequests().map((terms) =>
    activityRow({
      link: `#request?${new URLSearchParams(terms)}`,
      icon: "request",
      title: terms.note || "Request",
      figure: BigInt(terms.value) ? sat(BigInt(terms.value)) : "Any amount",
    }),
  );
  setChildren(
    root,
    heading("Request money", "Make a link and a QR code that anybody on this chain can pay."),
    card(form("Create the request", create, amount.element, note.element)),
    earlier.length > 0 && card(h("h2", "", "Your latest requests"), ...earlier),
    card(live(() => [copyable(`Your account on the chain ${settings.chain_id}`, session.account)])),
  );
}

/**
 * @param {HTMLElement} root
 * @param {import("./state.mjs").Session} session
 * @param {bigint} value In wei, or 0 if the payer chooses.
 * @param {string} text
 * @param {number} startBlock The last block before the request.
 */
async function show(root, session, value, text, startBlock) {
  // EIP-681 has no note, so other wallets get the URI without it.
  const uri = `ethereum:${session.account}@${settings.chain_id}${value ? `?value=${value}` : ""}`;
  const uriWithNote = text ? `${uri}${value ? "&" : "?"}message=${encodeURIComponent(text)}` : uri;
  const link = `${location.origin}${location.pathname}#pay?to=${uriWithNote.replace(/[%&?]/g, encodeURIComponent)}`;
  const payments = () => {
    const received = activityItems(session).filter((it) => it.entry?.kind === "received" && it.block > startBlock);
    const own = received.filter((item) => value > 0n && item.change === value);
    if (own.length > 0) return [notice("good", "This request is paid."), ...own.map(activityRow)];
    // A payer who types the account by hand sends no mark.
    const others = "These payments have arrived since. Check whether one is for this request.";
    const status = h("p", "soft centre", received.length > 0 ? others : "Waiting for the payment…");
    const older = session.horizon > startBlock && secondaryButton("Look at older payments", () => session.readOlder());
    return [older || status, ...received.map(activityRow)];
  };
  const share = () => navigator.share({ url: link }).catch(() => {});
  setChildren(
    root,
    heading("Your request", "The payer scans the code with a phone's camera, or opens the link."),
    card(
      h("p", "figure centre", value ? sat(value) : "Any amount"),
      text && h("p", "centre", text),
      h("div", "code", await qrCode(link, "QR code of the link")),
      live(payments, { role: "status" }),
      copyable("Link", link),
      "share" in navigator && h("button", { class: "button", click: share }, "Share the link"),
    ),
    h(
      "details",
      "card",
      h("summary", "", "For another wallet app"),
      h("div", "code", await qrCode(uri, "QR code of the payment URI")),
      copyable("Payment URI", uri),
    ),
  );
  root.querySelector("h1")?.focus();
}

// A request for money: a link and a QR code. The request is only in the link, so no server stores it.

import { activityItems, activityRow } from "./activity.mjs";
import { sat } from "./amounts.mjs";
import { card, copyable, form, h, heading, notice, setChildren } from "./dom.mjs";
import { amountField, qrCode, textField } from "./fields.mjs";
import { rpc, settings } from "./server.mjs";
import { live } from "./state.mjs";

const MAX_NOTE_LENGTH = 100;

/** @type {import("./state.mjs").View} */
export function request(root, session) {
  const [amount, note] = [amountField("Amount (optional)"), textField("Note (optional)", "What is it for?", 1)];
  const create = async () => {
    const [value, text] = [amount.isEmpty() ? 0n : amount.read(), note.input.value.trim()];
    if (text.length > MAX_NOTE_LENGTH) throw new Error(`The note can have ${MAX_NOTE_LENGTH} characters.`);
    await show(root, session, value, text);
  };
  setChildren(
    root,
    heading("Request money", "Make a link and a QR code that anybody on this chain can pay."),
    card(form("Create the request", create, amount.element, note.element)),
    card(live(() => [copyable(`Your account on the chain ${settings.chain_id}`, session.account)])),
  );
}

/**
 * @param {HTMLElement} root
 * @param {import("./state.mjs").Session} session
 * @param {bigint} value In wei, or 0 if the payer chooses.
 * @param {string} text
 */
async function show(root, session, value, text) {
  const startBlock = Number(await rpc("eth_blockNumber"));
  // EIP-681 has no note, so other wallets get the URI without it.
  const uri = `ethereum:${session.account}@${settings.chain_id}${value ? `?value=${value}` : ""}`;
  const uriWithNote = text ? `${uri}${value ? "&" : "?"}message=${encodeURIComponent(text)}` : uri;
  const link = `${location.origin}${location.pathname}#pay?to=${uriWithNote.replace(/[%&?]/g, encodeURIComponent)}`;
  const payments = () => {
    const received = activityItems(session).filter((it) => it.entry.kind === "received" && it.entry.block > startBlock);
    const isPaid = received.some((it) => it.change === value || !value);
    const status = isPaid
      ? notice("good", "The payment has arrived.")
      : h("p", "soft centre", "Waiting for the payment…");
    return [status, ...received.map(activityRow)];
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

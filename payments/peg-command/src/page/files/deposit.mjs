// The deposit address, and the progress of payments to it.
//
// The address contains the user's public key, which can take a payment back if the operators do nothing.
// Wallets do not expose that key, so the page asks for one signature, from which the operator recovers it.

import { fromSat, sat } from "./amounts.mjs";
import {
  card,
  copyable,
  factList,
  form,
  h,
  heading,
  notice,
  pluralize,
  secondaryButton,
  setChildren,
  stepper,
  testnetPanel,
  toSentence,
} from "./dom.mjs";
import { qrCode } from "./fields.mjs";
import { fetchJson, settings } from "./server.mjs";
import { isStranded, live, refresh, state } from "./state.mjs";
import { loadLocal, saveLocal } from "./storage.mjs";
import { request } from "./wallets.mjs";

/** @typedef {import("./state.mjs").Session} Session */

const MESSAGE =
  "Show my public key for a Warpline deposit address, so that I can reclaim a deposit. This signature moves no money.";
const FAUCET_SAT = 1_000_000;

/** @param {Session} session */
const signatureStorageKey = (session) => `signature ${session.account.toLowerCase()}`;

/** @type {import("./state.mjs").View} */
export function deposit(root, session) {
  const [addressBox, faucetBox] = [h("div", "stack"), h("div", "stack")];
  const create = async () => {
    const address = await addressOf(session);
    const code = h(
      "a",
      { class: "code", href: `bitcoin:${address}` },
      await qrCode(`bitcoin:${address}`.toUpperCase(), "QR code of your deposit address"),
    );
    setChildren(
      addressBox,
      live(() => (state.status?.is_stopped ? [] : [code.cloneNode(true), copyable("Your bitcoin address", address)])),
    );
    const pay = () => fetchJson("wallet/faucet/bitcoin", { address, amount_sat: FAUCET_SAT }).then(() => refresh());
    setChildren(
      faucetBox,
      settings.has_faucet && testnetPanel(secondaryButton(`Send me ${sat(fromSat(FAUCET_SAT))}`, pay)),
    );
  };
  const reason = h(
    "p",
    "",
    "Your wallet signs a short message once. That costs nothing, and puts your own key into the address.",
  );
  const signForm = form("Show my deposit address", create, reason);
  setChildren(addressBox, signForm);
  setChildren(
    root,
    heading("Deposit", "Send bitcoin from any wallet or exchange to your own address."),
    live(() => progress(session), { "aria-live": "polite" }),
    card(addressBox, live(terms)),
    faucetBox,
    reclaimHelp(session),
  );
  if (session.wallet.isTest || loadLocal(signatureStorageKey(session))) signForm.dispatchEvent(new Event("submit"));
}

/** @param {Session} session */
async function addressOf(session) {
  const { wallet, account } = session;
  const message = `0x${[...new TextEncoder().encode(MESSAGE)].map((it) => it.toString(16).padStart(2, "0")).join("")}`;
  const signature =
    loadLocal(signatureStorageKey(session)) ?? (await request(wallet, "personal_sign", message, account));
  const owner = await fetchJson("wallet/owner", { account, message, signature });
  saveLocal(signatureStorageKey(session), signature);
  return String((await fetchJson("addresses", { terms: { recipient: account, owner } })).address);
}

function terms() {
  if (!state.status) return [];
  const { limits, quote, treasury, not_signing } = state.status;
  const [minSat, maxSat] = [
    quote?.min_deposit_sat ?? limits.min_peg_in,
    Math.min(limits.max_peg_in, limits.max_treasury - treasury.value),
  ];
  const range = `Send ${sat(fromSat(minSat))} to ${sat(fromSat(maxSat))} in one payment. Any other amount may be stuck for two weeks.`;
  return [
    ...settings.weaknesses.map((weakness) => notice("warn", toSentence(weakness))),
    not_signing && notice("warn", "Deposits can take longer, because this operator signs nothing at the moment."),
    maxSat < minSat ? notice("bad", "The treasury is full. Do not deposit at the moment.") : notice("info", range),
    factList(
      ["Bitcoin fee", quote ? `about ${sat(fromSat(quote.deposit_fee_sat))}` : "unknown at the moment"],
      ["Arrives after", `at least ${pluralize(settings.confirmations + 1, "bitcoin block")}`],
    ),
    h("p", "", "Take the address from this page for each deposit. It changes when the operators are replaced."),
  ];
}

/**
 * The deposits under way, or else the last one.
 * @param {Session} session
 */
function progress({ deposits, entries }) {
  const pending = deposits.filter((it) => it.missing_blocks !== 0);
  const names = [
    "A bitcoin block has your payment",
    "The operators move it into the treasury",
    "The coins are in your balance",
  ];
  const cards = pending.map((deposit) => {
    const { payment, amount_sat, missing_blocks, waits } = deposit;
    const mustReclaim = isStranded(deposit);
    const detail = missing_blocks
      ? `This needs ${pluralize(missing_blocks, "more bitcoin block")}.`
      : waits && toSentence(waits.message);
    return card(
      h("h2", "", `${sat(fromSat(amount_sat))} ${mustReclaim ? "will not arrive" : "on the way"}`),
      mustReclaim ? notice("bad", detail) : stepper(names, missing_blocks ? 2 : 1, detail),
      copyable("Payment", payment),
    );
  });
  const [last] = deposits;
  const isCredited = entries.some(
    (it) => it.kind === "deposit" && BigInt(it.change) === fromSat(last?.credit_sat ?? 0),
  );
  if (cards.length > 0 || !last?.credit_sat || !isCredited) return cards;
  const [credit, bitcoinFee] = [sat(fromSat(last.credit_sat)), sat(fromSat(last.amount_sat - last.credit_sat))];
  return [
    notice(
      "good",
      `Your last deposit has arrived: ${credit}, after a fee of ${bitcoinFee}. `,
      h("a", { href: "#home" }, "See your balance"),
    ),
  ];
}

/** @param {Session} session */
function reclaimHelp({ account }) {
  const operator = new URL(".", location.href).href;
  return h(
    "details",
    "card",
    h("summary", "", "If a deposit does not arrive"),
    h(
      "p",
      "",
      "A payment shows here once a bitcoin block has it. If the operators have not taken it in after two weeks, your own key takes it back.",
    ),
    h(
      "p",
      "",
      "For that, save ",
      h("a", { href: "wallet/peg.toml", download: "peg.toml" }, "peg.toml"),
      " today. Later, export this account's private key from your wallet into the file my.key. Never enter that key into a web page.",
    ),
    copyable(
      "Take a deposit back",
      `warpline peg reclaim peg.toml --key my.key --account ${account} --payment TRANSACTION:OUTPUT --to ADDRESS --bitcoin URL`,
    ),
    h(
      "p",
      "",
      "Before a large deposit, compare peg.toml with the copy of another operator, and compute the address yourself.",
    ),
    copyable("Compute the address", `warpline peg address peg.toml ${account} --key my.key --operator ${operator}`),
  );
}

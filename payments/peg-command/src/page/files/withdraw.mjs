// Peg-outs: requests for a payment on Bitcoin.

import { fromSat, sat, wholeSat } from "./amounts.mjs";
import { card, copyable, form, h, heading, notice, secondaryButton, setChildren, testnetPanel } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { review, spendable } from "./review.mjs";
import { encode, fetchJson, settings } from "./server.mjs";
import { live } from "./state.mjs";

/**
 * Upper bounds for the gas limits of a request and of its cancellation.
 * @type {import("./review.mjs").GasBudget[]}
 */
const [WITHDRAW_GAS, CANCEL_GAS] = [
  [300_000n, 1_200_000n],
  [80_000n, 120_000n],
];
/** The smallest output that bitcoin nodes relay to any address. */
const DUST_SAT = 546;
/** The highest fee if the operator cannot tell the present one. */
const DEFAULT_MAX_FEE_SAT = 5000;

/** @type {import("./state.mjs").View} */
export function withdraw(root, session, query) {
  const to = textField("Bitcoin address", "Address or bitcoin: link");
  const amount = amountField("Amount", {
    maxButton: { label: "Everything", amount: () => spendable(session, WITHDRAW_GAS, CANCEL_GAS) },
  });
  to.input.value = query.get("to") ?? "";
  if (/^\d{1,30}$/.test(query.get("amount") ?? "")) amount.set(BigInt(query.get("amount") ?? 0));
  const submit = async () => {
    if (!to.input.value.trim()) throw new Error("Paste a bitcoin address.");
    const destination = await fetchJson("wallet/destination", { text: to.input.value });
    if (destination.kind !== "bitcoin")
      throw new Error("A withdrawal needs a plain bitcoin address. For this destination, use Pay.");
    const requested = BigInt(destination.value ?? 0);
    if (requested > 0n && !amount.isEmpty() && amount.read() !== requested)
      throw new Error(`The link asks for ${sat(requested)}. Leave the amount empty.`);
    await review(
      root,
      session,
      plan(await fetchJson("status"), destination, requested || amount.read(), requested > 0n),
    );
  };
  const hint = live(() => [
    h("p", "soft small", `You have ${sat(wholeSat(session.balance))}. The bitcoin fee comes out of the amount.`),
  ]);
  const sample = async () => (to.input.value = (await fetchJson("wallet/faucet/address", {})).address);
  setChildren(
    root,
    heading("Withdraw", "Turn coins back into bitcoin. That takes a few bitcoin blocks."),
    card(form("Review", submit, to.element, amount.element, hint)),
    settings.has_faucet && testnetPanel(secondaryButton("Fill in a test address", sample)),
  );
}

/**
 * @param {import("./state.mjs").Status} status
 * @param {{ address: string, script: string }} destination
 * @param {bigint} amount In wei.
 * @param {boolean} isFeeOnTop Whether the receiver needs the whole amount, so that the fee comes on top.
 * @returns {import("./review.mjs").Plan}
 */
function plan({ quote, is_stopped, not_signing }, { address, script }, amount, isFeeOnTop) {
  if (is_stopped) throw new Error("The operators have stopped deposits and withdrawals. Ask them what happens next.");
  // With room for rising fees, the request seldom has to wait.
  const maxFeeSat = quote ? 2 * quote.withdrawal_fee_sat : DEFAULT_MAX_FEE_SAT;
  const [maxFee, minimum] = [fromSat(maxFeeSat), fromSat(maxFeeSat + DUST_SAT)];
  const value = isFeeOnTop ? amount + maxFee : amount;
  if (value < minimum) throw new Error(`At the present bitcoin fees, the smallest withdrawal is ${sat(minimum)}.`);
  if (quote && value > fromSat(quote.max_withdrawal_sat)) {
    throw new Error(`The operators pay at most ${sat(fromSat(quote.max_withdrawal_sat))} a day. Withdraw in parts.`);
  }
  const bytes = script.slice(2);
  const data =
    encode("withdraw(bytes,uint64)", 64, maxFeeSat, bytes.length / 2) +
    bytes.padEnd(Math.ceil(bytes.length / 64) * 64, "0");
  const expectedFee = quote && `about ${sat(fromSat(quote.withdrawal_fee_sat))}`;
  return {
    title: "Review the withdrawal",
    amount: sat(value),
    action: "Withdraw now",
    facts: [
      ["Bitcoin fee", h("span", "", expectedFee, h("small", "", `at most ${sat(maxFee)}`))],
      ["Arrives on Bitcoin", `at least ${sat(value - maxFee)}`],
    ],
    notes: [
      copyable("To the bitcoin address", address),
      not_signing && notice("warn", "The request can take longer, because this operator signs nothing at the moment."),
      quote &&
        value > fromSat(quote.available_today_sat) &&
        notice("warn", "Other withdrawals use the daily limit, so yours may wait for a day."),
      isFeeOnTop &&
        notice(
          "warn",
          "The link names an amount, so the fee comes on top. An invoice may expire before a withdrawal arrives.",
        ),
      "You can cancel until the operators accept the request. A few satoshis stay in your balance for that.",
    ],
    steps: [{ name: "Withdraw", to: settings.peg, value, data }],
    spareGas: CANCEL_GAS,
  };
}

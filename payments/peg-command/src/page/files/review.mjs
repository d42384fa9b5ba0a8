// The confirmation screen. It shows the fees of a plan, which is a sequence of transactions, and sends them.
//
// A review pins the account's nonce. If an answer of the wallet gets lost and the user confirms again, the nonce
// has changed, and the page refuses to pay twice.

import { fee, sat, wholeSat } from "./amounts.mjs";
import { card, factList, form, h, heading, notice, setChildren, stepper } from "./dom.mjs";
import { exitReserve } from "./market.mjs";
import { hex, rpc, settings } from "./server.mjs";
import { refresh } from "./state.mjs";
import { saveLocal } from "./storage.mjs";
import { request, switchChain } from "./wallets.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 *
 * @typedef {[bigint, bigint]} GasBudget Gas before Amsterdam, and since that fork, which charges more for new state.
 *
 * @typedef {object} Step One transaction.
 * @property {string} name
 * @property {string} to
 * @property {bigint} [value]
 * @property {string} [data]
 * @property {() => Promise<string>} [prepare] Makes `data`, if that depends on the earlier steps.
 * @property {GasBudget} [gas] Its usual gas, if only the earlier steps make an estimate possible.
 * @property {GasBudget} [extraGas] What it may need beyond the estimate.
 *
 * @typedef {object} Plan
 * @property {string} title
 * @property {string} amount
 * @property {string} action The label of the button.
 * @property {Step[]} steps
 * @property {Parameters<typeof factList>} facts
 * @property {import("./dom.mjs").Child[]} [notes]
 * @property {boolean} [isSpending] Whether it must leave a borrower the gas to repay, although it sends no coins.
 * @property {GasBudget} [spareGas] The gas that must remain to undo the plan.
 * @property {{ name?: string, text?: string | null, value?: string }} [label] What the history says about it.
 * @property {() => Promise<unknown>} [before] Runs before the wallet is asked for each step.
 * @property {() => Promise<unknown>} [after] Runs when the last transaction is sent.
 * @property {string} [next] The view that follows the last block, in place of the transaction's progress.
 */

const TRANSFER_GAS = 21_000n;
const RECEIPT_TIMEOUT_MS = 120_000;

/** The prices of gas in wei. The highest leaves room for a rising base fee, up to the cap. `gas` picks a budget's value for the current fork. */
async function gasPrices() {
  const [block, tip] = await Promise.all([
    rpc("eth_getBlockByNumber", "latest", false),
    rpc("eth_maxPriorityFeePerGas"),
  ]);
  const base = BigInt(block.baseFeePerGas);
  const expected = base + BigInt(tip);
  const cap = BigInt(settings.max_gas_price ?? expected + base);
  if (expected > cap) {
    const [currentFee, maxFee] = [expected, cap].map((it) => fee(it * TRANSFER_GAS));
    throw new Error(
      `The chain asks ${currentFee} for a payment, and this page offers at most ${maxFee}. Try again later.`,
    );
  }
  /** @type {(budget?: GasBudget) => bigint} */
  const gas = (budget) => budget?.[block.slotNumber ? 1 : 0] ?? 0n;
  return { tip: BigInt(tip), expected, highest: expected + base < cap ? expected + base : cap, gas };
}

/**
 * The whole satoshis that the account can send, if it keeps enough for `budgets` and for the repayment of its loan.
 * @param {Session} session
 * @param {GasBudget[]} budgets
 */
export async function spendable(session, ...budgets) {
  const [balance, { highest, gas }] = await Promise.all([
    rpc("eth_getBalance", session.account, "latest"),
    gasPrices(),
  ]);
  const reserve = await exitReserve(session.account);
  const rest = BigInt(balance) - (sum(budgets.map(gas)) + gas(reserve?.gas)) * highest;
  return rest > 0n ? wholeSat(rest) : 0n;
}

/** @type {(from: string, step: Step) => { from: string, to: string, value: string, data: string }} */
const call = (from, { to, value = 0n, data = "0x" }) => ({ from, to, value: hex(value), data });
/** @type {(gas: bigint, extra: bigint) => bigint} */
const gasLimit = (gas, extra) => (gas === TRANSFER_GAS ? gas : (gas * 5n) / 4n) + extra;
/** @type {(account: string, block: string) => Promise<number>} */
const nonceAt = async (account, block) => Number(await rpc("eth_getTransactionCount", account, block));
/** @param {bigint[]} numbers */
const sum = (numbers) => numbers.reduce((a, b) => a + b, 0n);

/**
 * Checks that the account can afford a plan, and returns its gas.
 * @param {Session} session
 * @param {Plan} plan
 */
async function estimate(session, { steps, spareGas, isSpending }) {
  const value = sum(steps.map((it) => it.value ?? 0n));
  const balance = BigInt(await rpc("eth_getBalance", session.account, "latest"));
  if (value > balance) throw new Error(`This needs ${fee(value)}, and you have ${sat(wholeSat(balance))}.`);
  const price = await gasPrices();
  /** @param {Step} step */
  const gasOf = async (step) =>
    step.gas ? price.gas(step.gas) : BigInt(await rpc("eth_estimateGas", call(session.account, step)));
  const gases = await Promise.all(steps.map(gasOf));
  const limit = sum(steps.map((it, index) => gasLimit(gases[index], price.gas(it.extraGas))));
  const missing = value + (limit + price.gas(spareGas)) * price.highest - balance;
  if (missing > 0n) throw new Error(`You need ${fee(missing)} more, because the network fee needs coins too.`);
  const reserve = value > 0n || isSpending ? await exitReserve(session.account) : undefined;
  const kept = price.gas(reserve?.gas) * price.highest;
  if (missing + kept > 0n) throw new Error(`You must keep ${fee(kept)} for the network fees that ${reserve?.purpose}.`);
  return { value, price, expected: sum(gases) * price.expected, highest: limit * price.highest };
}

/** @param {string} hash */
export async function waitForReceipt(hash) {
  for (const end = Date.now() + RECEIPT_TIMEOUT_MS; Date.now() < end;) {
    const settledBlock = await rpc("eth_getBlockByNumber", settings.block_tag, false);
    const receipt = await rpc("eth_getTransactionReceipt", hash);
    if (receipt?.status === "0x0") throw new Error("The transaction has failed, and has cost only its network fee.");
    if (receipt && Number(receipt.blockNumber) <= Number(settledBlock.number)) return;
    await new Promise((resolve) => setTimeout(resolve, 300));
  }
  throw new Error("No block has the transaction yet. It stays valid, so look at your activity before you try again.");
}

/**
 * Shows the review of a plan in place of the view in `root`.
 * @param {HTMLElement} root
 * @param {Session} session
 * @param {Plan} plan
 */
export async function review(root, session, plan) {
  const { account, wallet } = session;
  const firstNonce = await nonceAt(account, settings.block_tag);
  if ((await nonceAt(account, "pending")) > firstNonce) {
    throw new Error("Your last transaction still waits for a block. Wait for it, so that you do not pay twice.");
  }
  const { value, price, expected, highest } = await estimate(session, plan);
  const progress = h("div", { role: "status" });
  const names = plan.steps.map((it) => it.name);
  /** @type {(done: number, detail: string) => void} */
  const show = (done, detail) =>
    setChildren(progress, names.length > 1 ? stepper(names, done, detail) : detail && h("p", "soft centre", detail));
  let [sent, isClosed] = [0, false];

  /** @param {Step} step */
  const send = async (step) => {
    const nonce = firstNonce + sent;
    if ((await nonceAt(account, "pending")) !== nonce) {
      throw new Error(
        "Your account has sent a transaction since this review. Look at your activity before you try again.",
      );
    }
    if (step.prepare) step.data = await step.prepare();
    const gas = gasLimit(BigInt(await rpc("eth_estimateGas", call(account, step))), price.gas(step.extraGas));
    await switchChain(wallet);
    const fees = { gas: hex(gas), maxFeePerGas: hex(price.highest), maxPriorityFeePerGas: hex(price.tip) };
    return request(wallet, "eth_sendTransaction", {
      ...call(account, step),
      ...fees,
      nonce: hex(nonce),
      chainId: hex(settings.chain_id),
    });
  };
  const confirm = async () => {
    if (isClosed) throw new Error("This review is over. Look at your activity before you try again.");
    try {
      for (const step of plan.steps.slice(sent)) {
        await plan.before?.();
        show(sent, wallet.isTest ? "Signing…" : "Confirm this in your wallet.");
        const hash = await send(step);
        if (plan.label) saveLocal(`label ${hash}`, plan.label);
        show(sent++, "Waiting for a block…");
        // The next step must never follow one that has failed.
        isClosed = true;
        if (plan.next) await waitForReceipt(hash);
        isClosed = sent === names.length;
      }
    } finally {
      show(sent, "");
    }
    await plan.after?.();
    await refresh();
    if (!progress.isConnected) return;
    const next = `#${plan.next ?? `entry?nonce=${firstNonce}`}`;
    if (location.hash === next) dispatchEvent(new HashChangeEvent("hashchange"));
    else location.hash = next;
  };

  // A form comes back with what the user has typed. Any other view is drawn again, because it may be out of date.
  const previousView = [...root.childNodes];
  const back = () => {
    if (sent > 0 || !previousView.some((it) => it instanceof Element && it.querySelector("input, textarea"))) {
      dispatchEvent(new HashChangeEvent("hashchange"));
    } else {
      setChildren(root, ...previousView);
      root.querySelector("h1")?.focus();
    }
  };
  show(0, "");
  const network = h("span", "", `about ${fee(expected)}`, h("small", "", `at most ${fee(highest)}`));
  const total = h("strong", "", `about ${fee(value + expected)}`);
  const rows = factList(...plan.facts, ["Network fee", network], value > 0n && ["You send", total]);
  const notes = (plan.notes ?? []).map((it) => (typeof it === "string" ? it && notice("info", it) : it));
  const cancel = h("button", { type: "button", class: "button quiet", click: back }, "Back");
  setChildren(
    root,
    heading(plan.title),
    card(h("p", "figure centre", plan.amount), rows, ...notes, form(plan.action, confirm, progress), cancel),
  );
  root.querySelector("h1")?.focus();
}

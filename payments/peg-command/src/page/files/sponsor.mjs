// Signed calls of the pool, whose gas an employer or a shop pays (`warpline confidential sponsor`).

import { card, facts, fill, form, h, heading, notice, stages } from "./dom.mjs";
import { textField } from "./fields.mjs";
import { included, review } from "./review.mjs";
import { SELECTORS, ask, encode, rpc, view } from "./server.mjs";
import { recall, remember } from "./storage.mjs";
import { CONTRACT } from "./viewkey.mjs";
import { signTyped } from "./wallets.mjs";

/** @typedef {import("./state.mjs").Session} Session */

const CALL = "Call(address owner,string action,address to,bytes data,uint64 nonce,uint64 deadline)";
const VALID_S = 600;
const STORED = `sponsor ${CONTRACT.address}`;

/** @type {string} */
let url = recall(STORED) ?? "";

export function sponsorForm() {
  const [field, status] = [textField("Address of your sponsor", "https://…", 1), h("p", { class: "soft", role: "status" })];
  const show = () => (status.textContent = url ? "Your sponsor pays them." : "You pay them, unless an employer or a shop sponsors you.");
  const choose = async () => {
    const chosen = field.input.value.trim().replace(/\/+$/, "");
    if (chosen && !/^https?:\/\//i.test(chosen)) throw new Error("The address must start with https://.");
    if (chosen) await ask(`${chosen}/health`, undefined, "sponsor");
    url = chosen;
    remember(STORED, url);
    show();
  };
  field.input.value = url;
  show();
  return card(h("h2", "", "Network fees"), status, form("Apply", choose, field.element));
}

/** The ABI encoding of `bytes`, without a prefix. @param {string} hex */
const dynamic = (hex) => (hex.length / 2 - 1).toString(16).padStart(64, "0") + hex.slice(2).padEnd(Math.ceil((hex.length - 2) / 64) * 64, "0");

/** @type {(session: Session, data: string, nonce: bigint) => Promise<void>} */
async function send(session, data, nonce) {
  const [owner, pool] = [session.account, CONTRACT.address];
  await rpc("eth_call", { from: owner, to: pool, data }, "latest");
  const action = Object.entries(SELECTORS).find(([, it]) => data.startsWith(it))?.[0].split("(")[0];
  const to = action === "pay" ? `0x${data.slice(34, 74)}` : owner;
  const { timestamp } = await rpc("eth_getBlockByNumber", "latest", false);
  const deadline = Math.max(Number(timestamp), Math.floor(Date.now() / 1000)) + VALID_S;
  const signature = await signTyped(session, CONTRACT, CALL, { owner, action, to, data, nonce: String(nonce), deadline });
  const [call, signed] = [data, signature].map(dynamic);
  const input = (encode("execute(address,bytes,uint64,bytes)", owner, 128, deadline, 128 + call.length / 2) + call + signed).toLowerCase();
  const { transaction } = await ask(`${url}/calls`, { pool, input }, "sponsor");
  await included(transaction);
  // The sponsor could name any successful transaction.
  const found = await rpc("eth_getTransactionByHash", transaction);
  if (found.to?.toLowerCase() !== pool || found.input !== input) throw new Error("The sponsor has not sent your call.");
}

/**
 * Shows the review of calls of the pool, which go through the user's sponsor if there is one.
 * @type {typeof review}
 */
export async function reviewCalls(root, session, plan) {
  if (!url || plan.steps.some((it) => it.to !== CONTRACT.address)) return review(root, session, plan);
  const readNonce = async () => (await view(CONTRACT.address, "statusOf(address)", session.account))[1];
  // The review holds the nonce, so a second confirmation after a lost answer cannot pay twice.
  const [first, progress] = [await readNonce(), h("div", { role: "status" })];
  let sent = 0;
  const confirm = async () => {
    await plan.before?.();
    for (const step of plan.steps.slice(sent)) {
      const nonce = first + BigInt(sent);
      if ((await readNonce()) !== nonce) throw new Error("A call of yours has arrived since this review. Go back, and look at your movements.");
      fill(progress, stages(plan.steps.map((it) => it.name), sent, "Sign this in your wallet."));
      await send(session, (await step.prepare?.()) ?? step.data ?? "0x", nonce).finally(() => fill(progress));
      sent++;
    }
    await plan.after?.();
    if (back.isConnected) back.click();
  };
  const back = h("a", { class: "button quiet", href: `#${plan.next}` }, "Back");
  const notes = (plan.notes ?? []).map((it) => (typeof it === "string" ? notice("info", it) : it));
  const terms = facts(...plan.facts, ["Network fee", "paid by your sponsor"]);
  fill(root, heading(plan.title), card(h("p", "figure centre", plan.amount), terms, ...notes, form(plan.action, confirm, progress), back));
  root.querySelector("h1")?.focus();
}

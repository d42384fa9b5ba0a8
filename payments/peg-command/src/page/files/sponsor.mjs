// Signed calls of the pool, whose gas an employer or a shop pays (`warpline confidential sponsor`).

import { card, factList, form, h, heading, notice, setChildren, stepper } from "./dom.mjs";
import { textField } from "./fields.mjs";
import { review, waitForReceipt } from "./review.mjs";
import { SELECTORS, callView, encode, fetchJson, rpc } from "./server.mjs";
import { loadLocal, saveLocal } from "./storage.mjs";
import { POOL_DOMAIN } from "./viewkey.mjs";
import { signTyped } from "./wallets.mjs";

/** @typedef {import("./state.mjs").Session} Session */

const EIP712_TYPE = "Call(address owner,string action,address to,bytes data,uint64 nonce,uint64 deadline)";
const SIGNATURE_VALIDITY_S = 600;
const STORAGE_KEY = `sponsor ${POOL_DOMAIN.address}`;

/** @type {string} */
let url = loadLocal(STORAGE_KEY) ?? "";

export function sponsorForm() {
  const [field, status] = [
    textField("Address of your sponsor", "https://…", 1),
    h("p", { class: "soft", role: "status" }),
  ];
  const show = () =>
    (status.textContent = url ? "Your sponsor pays them." : "You pay them, unless an employer or a shop sponsors you.");
  const choose = async () => {
    const chosen = field.input.value.trim().replace(/\/+$/, "");
    if (chosen && !/^https?:\/\//i.test(chosen)) throw new Error("The address must start with https://.");
    if (chosen) await fetchJson(`${chosen}/health`, undefined, "sponsor");
    url = chosen;
    saveLocal(STORAGE_KEY, url);
    show();
  };
  field.input.value = url;
  show();
  return card(h("h2", "", "Network fees"), status, form("Apply", choose, field.element));
}

/** The ABI encoding of `bytes`, without a prefix. @param {string} hex */
const encodeBytes = (hex) =>
  (hex.length / 2 - 1).toString(16).padStart(64, "0") + hex.slice(2).padEnd(Math.ceil((hex.length - 2) / 64) * 64, "0");

/** @type {(session: Session, data: string, nonce: bigint) => Promise<void>} */
async function send(session, data, nonce) {
  const [owner, pool] = [session.account, POOL_DOMAIN.address];
  await rpc("eth_call", { from: owner, to: pool, data }, "latest");
  const action = Object.entries(SELECTORS)
    .find(([, it]) => data.startsWith(it))?.[0]
    .split("(")[0];
  const to = action === "pay" ? `0x${data.slice(34, 74)}` : owner;
  const { timestamp } = await rpc("eth_getBlockByNumber", "latest", false);
  const deadline = Math.max(Number(timestamp), Math.floor(Date.now() / 1000)) + SIGNATURE_VALIDITY_S;
  const signature = await signTyped(session, POOL_DOMAIN, EIP712_TYPE, {
    owner,
    action,
    to,
    data,
    nonce: String(nonce),
    deadline,
  });
  const [call, signed] = [data, signature].map(encodeBytes);
  const input = (
    encode("execute(address,bytes,uint64,bytes)", owner, 128, deadline, 128 + call.length / 2) +
    call +
    signed
  ).toLowerCase();
  const { transaction } = await fetchJson(`${url}/calls`, { pool, input }, "sponsor");
  await waitForReceipt(transaction);
  // The sponsor could name any successful transaction.
  const found = await rpc("eth_getTransactionByHash", transaction);
  if (found.to?.toLowerCase() !== pool || found.input !== input) throw new Error("The sponsor has not sent your call.");
}

/**
 * Shows the review of calls of the pool, which go through the user's sponsor if there is one.
 * @type {typeof review}
 */
export async function reviewCalls(root, session, plan) {
  if (!url || plan.steps.some((it) => it.to !== POOL_DOMAIN.address)) return review(root, session, plan);
  const readNonce = async () => (await callView(POOL_DOMAIN.address, "statusOf(address)", session.account))[1];
  // The review pins the nonce, so a second confirmation after a lost answer cannot pay twice.
  const [firstNonce, progress] = [await readNonce(), h("div", { role: "status" })];
  let sent = 0;
  const confirm = async () => {
    for (const step of plan.steps.slice(sent)) {
      await plan.before?.();
      const nonce = firstNonce + BigInt(sent);
      if ((await readNonce()) !== nonce)
        throw new Error("A call of yours has arrived since this review. Go back, and look at your movements.");
      setChildren(
        progress,
        stepper(
          plan.steps.map((it) => it.name),
          sent,
          "Sign this in your wallet.",
        ),
      );
      await send(session, (await step.prepare?.()) ?? step.data ?? "0x", nonce).finally(() => setChildren(progress));
      sent++;
    }
    await plan.after?.();
    if (back.isConnected) back.click();
  };
  const back = h("a", { class: "button quiet", href: `#${plan.next}` }, "Back");
  const notes = (plan.notes ?? []).map((it) => (typeof it === "string" ? notice("info", it) : it));
  const terms = factList(...plan.facts, ["Network fee", "paid by your sponsor"]);
  setChildren(
    root,
    heading(plan.title),
    card(h("p", "figure centre", plan.amount), terms, ...notes, form(plan.action, confirm, progress), back),
  );
  root.querySelector("h1")?.focus();
}

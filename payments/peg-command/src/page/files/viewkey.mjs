// Where a view key comes from: the wallet's signature, or a file.

import { card, fill, form, h, heading, notice } from "./dom.mjs";
import { ask, settings } from "./server.mjs";
import { signTyped } from "./wallets.mjs";

/** @typedef {import("./state.mjs").Session} Session */

/** The domain of all signatures for the pool. */
export const CONTRACT = { name: "Confidential money", address: settings.pool ?? "" };
const MAX_FILE_BYTES = 4096;

/** @param {number} bytes */
export const randomHex = (bytes) =>
  `0x${Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (it) => it.toString(16).padStart(2, "0")).join("")}`;

/** The secret is `r` and `s` of a signature, so the operator must never see that. @type {(session: Session, seed: bigint) => Promise<string>} */
export async function derive(session, seed) {
  const warning = settings.unlock_warning;
  const signature = await (seed === 0n
    ? signTyped(session, CONTRACT, "Unlock(string warning)", { warning })
    : signTyped(session, CONTRACT, "UnlockWithSeed(string warning,bytes32 seed)", { warning, seed: `0x${seed.toString(16).padStart(64, "0")}` }));
  return signature.slice(0, 130).padEnd(130, "0");
}

/** @param {string} secret */
export const downloadLink = (secret) =>
  h("a", { class: "button", download: "pool.view", href: `data:application/octet-stream,${secret}%0A` }, "Download the view key");

/** @type {(label: string, use: (secret: string) => Promise<void>) => HTMLElement} */
export function importForm(label, use) {
  const input = h("input", { type: "file" });
  const read = async () => {
    const text = (await input.files?.[0]?.slice(0, MAX_FILE_BYTES).text()) ?? "";
    const [, digits] = /^(?:0x)?([\da-f]{128})$/.exec(text.trim().toLowerCase()) ?? [];
    if (!digits) throw new Error("Choose the file of a view key. It has 128 hexadecimal digits.");
    await use(`0x${digits}`);
  };
  return form(label, read, h("label", "field", h("span", "label", "File of the view key"), input));
}

/**
 * Gives `use` a new secret that the user can find again. If the wallet cannot repeat it, the user must show its file first.
 * @type {(root: HTMLElement, session: Session, seed: bigint, use: (secret: string) => Promise<void>) => Promise<void>}
 */
export async function withNewKey(root, session, seed, use) {
  const purpose = "This signature tests your wallet. It moves no money, and reveals nothing.";
  const signature = await signTyped(session, CONTRACT, "Check(string purpose)", { purpose });
  if (await ask("wallet/has-key", { account: session.account, purpose, signature })) {
    const derived = await derive(session, seed);
    if (derived === (await derive(session, seed))) return use(derived);
  }
  const secret = randomHex(64);
  const confirm = importForm("Continue", async (saved) => {
    if (saved !== secret) throw new Error("This is another file. Choose the one that you have just downloaded.");
    await use(secret);
  });
  const reason = "This account is a contract, or its signatures vary. So its wallet cannot give the same key each time.";
  const warning = notice("warn", "Without this file, nobody can spend the private balance. Keep it in two safe places.");
  fill(root, heading("Save your view key", reason), card(warning, downloadLink(secret), confirm));
}

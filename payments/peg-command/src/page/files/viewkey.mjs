// Where a view key comes from: the wallet's signature, or a file.

import { card, form, h, heading, notice, setChildren } from "./dom.mjs";
import { fetchJson, settings } from "./server.mjs";
import { signTyped } from "./wallets.mjs";

/** @typedef {import("./state.mjs").Session} Session */

/** The EIP-712 domain of all signatures for the pool. */
export const POOL_DOMAIN = { name: "Confidential money", address: settings.pool ?? "" };
const MAX_FILE_BYTES = 4096;

/** @param {number} bytes */
export const randomHex = (bytes) =>
  `0x${Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (it) => it.toString(16).padStart(2, "0")).join("")}`;

/** The secret is `r` and `s` of a signature, so the operator must never see that. @type {(session: Session, seed: bigint) => Promise<string>} */
export async function deriveSecret(session, seed) {
  const warning = settings.unlock_warning;
  const signature = await (seed === 0n
    ? signTyped(session, POOL_DOMAIN, "Unlock(string warning)", { warning })
    : signTyped(session, POOL_DOMAIN, "UnlockWithSeed(string warning,bytes32 seed)", {
        warning,
        seed: `0x${seed.toString(16).padStart(64, "0")}`,
      }));
  return signature.slice(0, 130).padEnd(130, "0");
}

/** @param {string} secret */
export const downloadLink = (secret) =>
  h(
    "a",
    { class: "button", download: "pool.view", href: `data:application/octet-stream,${secret}%0A` },
    "Download the view key",
  );

/** @type {(label: string, onSecret: (secret: string) => Promise<void>) => HTMLElement} */
export function importForm(label, onSecret) {
  const input = h("input", { type: "file" });
  const read = async () => {
    const text = (await input.files?.[0]?.slice(0, MAX_FILE_BYTES).text()) ?? "";
    const [, digits] = /^(?:0x)?([\da-f]{128})$/.exec(text.trim().toLowerCase()) ?? [];
    if (!digits) throw new Error("Choose the file of a view key. It has 128 hexadecimal digits.");
    await onSecret(`0x${digits}`);
  };
  return form(label, read, h("label", "field", h("span", "label", "File of the view key"), input));
}

/**
 * Gives `onSecret` a new secret that the user can recover. If the wallet's signatures are not deterministic,
 * the secret is random, and the user must first download its file and import it again.
 * @type {(root: HTMLElement, session: Session, seed: bigint, onSecret: (secret: string) => Promise<void>) => Promise<void>}
 */
export async function withNewKey(root, session, seed, onSecret) {
  const purpose = "This signature tests your wallet. It moves no money, and reveals nothing.";
  const signature = await signTyped(session, POOL_DOMAIN, "Check(string purpose)", { purpose });
  if (await fetchJson("wallet/has-key", { account: session.account, purpose, signature })) {
    const derived = await deriveSecret(session, seed);
    if (derived === (await deriveSecret(session, seed))) return onSecret(derived);
  }
  const secret = randomHex(64);
  const confirm = importForm("Continue", async (saved) => {
    if (saved !== secret) throw new Error("This is another file. Choose the one that you have just downloaded.");
    await onSecret(secret);
  });
  const reason =
    "This account is a contract, or its signatures vary. So its wallet cannot give the same key each time.";
  const warning = notice(
    "warn",
    "Without this file, nobody can spend the private balance. Keep it in two safe places.",
  );
  setChildren(root, heading("Save your view key", reason), card(warning, downloadLink(secret), confirm));
}

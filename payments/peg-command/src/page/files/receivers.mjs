// Reads whom a user wants to pay: a shop's invoice, a request for a token (EIP-681), or an account.

import { h } from "./dom.mjs";
import { fetchJson, settings } from "./server.mjs";
import { readOfferedTokens } from "./tokens.mjs";

/**
 * @typedef {object} Shop
 * @property {string} [name]
 * @property {string} [site] The shop's host, which the shop cannot choose freely.
 * @property {string | null} [text]
 * @property {number} [expires_at]
 * @property {string} [url] Where the shop serves the invoice.
 * @property {string} [offer] The invoice's link or Lightning invoice that the user pays.
 *
 * @typedef {{ contract: string, account: string, tag: string, value: bigint, offer?: string }} TokenRequest With a value of 0, the payer chooses.
 * @typedef {{ url: string, valid_before: number, nonce: string }} Sponsor The terms of a gasless transfer (EIP-3009) that the shop relays.
 */

/** @type {Record<string, string | undefined>} */
const STATUS_TEXTS = { Processing: "is paid already", Settled: "is paid already", Expired: "has expired" };

/**
 * The browser fetches the invoice directly from the shop, and not through the operator.
 * @param {string} url
 * @returns {Promise<{ shop: Shop, coins?: string, lightning?: string, requests: TokenRequest[], signed: any[] }>}
 */
export async function readInvoice(url) {
  const invoice = await fetchJson(url, undefined, "shop").catch(() => {
    throw new Error(
      "The page cannot read this invoice. Open the link, and paste its Warpline link or its Lightning invoice here.",
    );
  });
  if (invoice.status !== "New") throw new Error(`This invoice ${STATUS_TEXTS[invoice.status] ?? "is closed"}.`);
  const { coins, lightning, description, expires_at, issued = [], signed = [] } = invoice;
  const shop = {
    name: String(invoice.shop),
    site: new URL(url).host,
    text: description && String(description),
    expires_at,
    url,
  };
  return { shop, coins, lightning, signed, requests: issued.map(readRequest).filter(Boolean) };
}

/** The link of an invoice shows its amount, so the operator must not see it. @param {string} text */
export function invoiceUrl(text) {
  const [, link] = /^\W*(https?:[^?#\s]*\/i\/[a-z\d]+)/i.exec(text) ?? [];
  return link && `${link}/request`;
}

/**
 * @param {string} text
 * @returns {TokenRequest | undefined} Nothing unless the text asks for a token on this chain.
 */
export function readRequest(text) {
  const [, contract, chain, query] =
    /^ethereum:(0x[\da-f]{40})(?:@(\d+))?\/(?:transfer|pay)\?(.*)$/i.exec(text.trim()) ?? [];
  const { address = "", bytes32 = "0x0", uint256 = "0", ...others } = Object.fromEntries(new URLSearchParams(query));
  const [, whole, fraction = "", exponent = "0"] = /^(\d+)(?:\.(\d+))?(?:e(\d\d?))?$/i.exec(uint256) ?? [];
  const zeros = Number(exponent) - fraction.length;
  const isValid = /^0x[\da-f]{40} 0x[\da-f]{1,64}$/i.test(`${address} ${bytes32}`) && whole && zeros >= 0;
  if (!isValid || Object.keys(others).length > 0 || Number(chain ?? settings.chain_id) !== settings.chain_id)
    return undefined;
  return {
    contract: contract.toLowerCase(),
    account: address,
    tag: bytes32,
    value: BigInt(whole + fraction + "0".repeat(zeros)),
    offer: text,
  };
}

/**
 * @param {string} text
 * @param {string} contract The token or the pool that pays.
 * @param {{ isEmpty: () => boolean, read: () => bigint }} amount
 * @param {string} sender The user's account.
 * @returns {Promise<TokenRequest & Shop & { sponsor?: Sponsor }>}
 */
export async function readReceiver(text, contract, amount, sender) {
  if (!text.trim()) throw new Error("Paste an account, or the link of an invoice.");
  const url = invoiceUrl(text);
  const invoice = url ? await readInvoice(url) : undefined;
  let request = invoice ? invoice.requests.find((it) => it.contract === contract) : readRequest(text);
  if (!request && !text.includes("/")) {
    const { kind, account, value } = await fetchJson("wallet/destination", { text });
    if (kind === "account" && !value) request = { contract, account, tag: "0x0", value: 0n };
  }
  if (invoice && !request) throw new Error("The shop does not take this money for the invoice. Paste its link in Pay.");
  if (request?.contract !== contract) throw new Error("This request asks for other money, or for another chain.");
  await checkReceiver(request.account, sender);
  const value = request.value > 0n && amount.isEmpty() ? request.value : amount.read();
  if (request.value > 0n && value !== request.value) throw new Error("The request names its amount. Leave it empty.");
  const terms = invoice?.signed.find((it) => it.token === contract);
  return { ...request, ...invoice?.shop, value, sponsor: terms && { ...terms, url } };
}

/**
 * @param {Shop} shop
 * @returns {Parameters<typeof import("./dom.mjs").factList>}
 */
export const invoiceFacts = ({ name, site, text }) => [
  name && ["To", h("span", "", name, h("small", "", site))],
  text && ["For", text],
];

/**
 * Refuses the user's own account, and the contracts that the page knows. None of them credits a plain transfer to its
 * sender, so the money would be lost.
 * @param {string} receiver
 * @param {string} sender
 */
export async function checkReceiver(receiver, sender) {
  /** @param {string | null} account */
  const isReceiver = (account) => account?.toLowerCase() === receiver.toLowerCase();
  if (isReceiver(sender)) throw new Error("This is your own account.");
  const tokens = await readOfferedTokens();
  /** @type {[string | null, string][]} */
  const contracts = [
    [settings.peg, "To get bitcoin, use Withdraw."],
    [settings.swap, "To pay by Lightning, paste the Lightning invoice."],
    [settings.market, "To borrow or to repay, use Borrow."],
    [settings.pool, "To make money private, use Private."],
  ];
  for (const token of tokens) contracts.push([token.address, "Ask the receiver for their own account."]);
  const advice = contracts.find(([contract]) => isReceiver(contract))?.[1];
  if (advice) throw new Error(`This address is a contract, and a payment to it would be lost. ${advice}`);
}

/**
 * Asks the shop again, just before the wallet signs. While the review was open, somebody else may have paid the invoice
 * or a part of it, or the shop may have cancelled it.
 * @param {Shop} shop
 */
export async function checkInvoice({ url, offer, expires_at = Infinity }) {
  if (Date.now() / 1000 >= expires_at) throw new Error("The invoice has expired. Ask for a new one.");
  if (!url) return;
  const { coins, lightning, requests } = await readInvoice(url);
  const offers = [coins, lightning, ...requests.map((it) => it.offer)];
  if (!offers.includes(offer)) throw new Error("The invoice has changed. Go back, and review it again.");
}

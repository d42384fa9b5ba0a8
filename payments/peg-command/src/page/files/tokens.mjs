// Stablecoins (ERC-20): their names, and an account's balances.

import { formatDecimal } from "./amounts.mjs";
import { callView, encode, rpc, settings } from "./server.mjs";

/**
 * @typedef {{ address: string, name: string, unit: import("./amounts.mjs").Unit }} Token
 * @typedef {Token & { balance: bigint }} Holding
 */

/** @type {Map<string, Token>} */
const tokenCache = new Map();
/** @type {Token[] | undefined} */
let offeredTokens;

/** @param {bigint} word */
export const address = (word) => `0x${word.toString(16).padStart(40, "0")}`;
/** @param {string} digits Hexadecimal, without a prefix. */
export const bytes = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (it) => parseInt(it, 16));
/** Formats an amount without rounding. @type {(token: Token, amount: bigint) => string} */
export const formatTokenExact = ({ unit }, amount) =>
  `${formatDecimal(amount, unit.scale, unit.decimals, unit.scale)}\u00a0${unit.name}`;
/** @type {(of: { unit: Token["unit"] }, amount: bigint) => string} */
export const formatToken = ({ unit }, amount) =>
  `${formatDecimal(amount, unit.scale, unit.decimals, unit.decimals)}\u00a0${unit.name}`;

/** Some old tokens return `bytes32` in place of a string. @param {bigint[]} answer */
function decodeString(answer) {
  const digits = answer.slice(answer.length > 1 ? 2 : 0).map((it) => it.toString(16).padStart(64, "0"));
  return new TextDecoder().decode(bytes(digits.join(""))).replaceAll("\0", "");
}

/**
 * @param {string} address In lower case.
 * @returns {Promise<Token>}
 */
export async function readToken(address) {
  const found = tokenCache.get(address);
  if (found) return found;
  const [name, symbol, [digits]] = await Promise.all([
    callView(address, "name()").then(decodeString, () => "Token"),
    callView(address, "symbol()").then(decodeString),
    callView(address, "decimals()"),
  ]);
  if (digits === undefined) throw new Error(`The chain has no token at ${address}.`);
  const scale = Number(digits);
  const unit = { name: symbol, spellings: [symbol.toLowerCase()], scale, decimals: Math.min(scale, 2) };
  tokenCache.set(address, { address, name, unit });
  return { address, name, unit };
}

/** @type {(contract: string, getter: import("./server.mjs").Signature) => Promise<Token>} */
export async function tokenOf(contract, getter) {
  const [word] = await callView(contract, getter);
  if (word === undefined) throw new Error(`The chain has no contract at ${contract}.`);
  return readToken(address(word));
}

/** The tokens that the operator names, with those of its market and its pool. */
export async function readOfferedTokens() {
  const { tokens, market, pool } = settings;
  offeredTokens ??= await Promise.all([
    ...tokens.map(readToken),
    ...(market ? [tokenOf(market, "cash()")] : []),
    ...(pool ? [tokenOf(pool, "token()")] : []),
  ]);
  return [...new Map(offeredTokens.map((it) => [it.address, it])).values()];
}

/**
 * The account's final balance in each token that the operator names.
 * @param {string} account
 * @returns {Promise<Holding[]>}
 */
export async function readHoldings(account) {
  const data = encode("balanceOf(address)", account);
  const tokens = await readOfferedTokens();
  return Promise.all(
    tokens.map(async (it) => ({
      ...it,
      balance: BigInt(await rpc("eth_call", { to: it.address, data }, settings.block_tag)),
    })),
  );
}

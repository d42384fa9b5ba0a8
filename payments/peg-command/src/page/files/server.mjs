// HTTP requests to the operator that serves the page, and through it to the chain.

/** A shop waits up to a minute for a block. */
const REQUEST_TIMEOUT_MS = 70_000;

/** The selectors of the contracts' functions and errors. A test in `files.rs` checks them. */
export const SELECTORS = {
  "withdraw(bytes,uint64)": "0x9813954e",
  "cancel(uint256)": "0x40e58ee5",
  "statesOf(bytes32[])": "0xf8b72a0b",
  "refund((bytes32,address,address,uint256,uint256,uint256),bytes)": "0x8bab2768",
  "addCollateral()": "0x9e816999",
  "removeCollateral(uint128)": "0xa6a629ab",
  "borrow(uint128)": "0x81fc3b69",
  "repay(uint128)": "0xb0c4e383",
  "collateralOf(address)": "0x1aefb107",
  "owedBy(address)": "0x31f46cdd",
  "index()": "0x2986c0e5",
  "cash()": "0x961be391",
  "feed()": "0x37a7b7d8",
  "latest()": "0x52bfe789",
  "symbol()": "0x95d89b41",
  "decimals()": "0x313ce567",
  "balanceOf(address)": "0x70a08231",
  "approve(address,uint256)": "0x095ea7b3",
  "name()": "0x06fdde03",
  "transfer(address,uint256)": "0xa9059cbb",
  "token()": "0xfc0c546a",
  "auditor()": "0x3ec045a6",
  "holdingOf(address)": "0xd81155cf",
  "register(bytes32[3])": "0x92519bad",
  "deposit(uint48)": "0x88cae90a",
  "collect()": "0xe5225381",
  "pay(address,bytes32,bytes32[2],bytes)": "0x21baff49",
  "withdraw(uint48,bytes32[2],bytes)": "0x68f30e83",
  "statusOf(address)": "0x97a5d5b5",
  "earlierKeysOf(address)": "0xdff42604",
  "beginKeyChange()": "0x8bae64ab",
  "replaceKey(bytes32[3],bytes32,bytes32,bytes)": "0xf97466b1",
  "execute(address,bytes,uint64,bytes)": "0x8df3b5fd",
  "AccountFrozen(address)": "0x4f2a367e",
  "AccountNotAllowed(address)": "0xedd9a13e",
  "Paused()": "0x9e87fac8",
  "NotOpen()": "0xddafad98",
  "NoAddress()": "0x33d48f80",
  "NotLocked(bytes32)": "0xe6b6c16f",
  "LoanTooLarge(uint256,uint256)": "0xc63df782",
  "TooLittleCash(uint256,uint256)": "0x633c2c5c",
  "PriceTooOld(uint256)": "0x59cfe08f",
};
/** @typedef {keyof typeof SELECTORS} Signature */

/** @type {[Signature, string][]} */
const REVERT_MESSAGES = [
  ["AccountFrozen(address)", "The issuer of this money has frozen an account of this payment."],
  ["AccountNotAllowed(address)", "The issuer of this money has not allowed the receiver."],
  ["Paused()", "The issuer of this money has paused all payments."],
  ["NotOpen()", "The operators have accepted this withdrawal, or you have cancelled it already."],
  ["NoAddress()", "Bitcoin nodes forward no payments to this kind of address."],
  ["NotLocked(bytes32)", "This swap has ended already."],
  ["LoanTooLarge(uint256,uint256)", "The loan would be more than 60 % of the value of its collateral."],
  ["TooLittleCash(uint256,uint256)", "The market does not have so much to lend at the moment."],
  [
    "PriceTooOld(uint256)",
    "The market's price is too old. Until it has a new one, you can only repay and add collateral.",
  ],
];
const BARE_REVERT = "The receiving contract refuses this, and names no reason. Check the address and the amount.";

/**
 * Sends `body` as JSON by POST. Without a body, the request is a GET.
 * @param {string} url
 * @param {object} [body]
 * @param {string} [server] Its name in errors.
 * @returns {Promise<any>}
 */
export async function fetchJson(url, body, server = "operator") {
  const post = body && {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  };
  const response = await fetch(url, {
    ...post,
    credentials: "same-origin",
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  }).catch(() => {
    throw new Error(`The ${server} does not answer.`);
  });
  const answer = await response.json().catch(() => undefined);
  if (response.ok && answer !== undefined) return answer;
  throw new Error(answer?.error ?? `The ${server} gives no usable answer (status ${response.status}).`);
}

/**
 * Calls a method of the chain's JSON-RPC.
 * @param {string} method
 * @param {...unknown} params
 * @returns {Promise<any>}
 */
export async function rpc(method, ...params) {
  const { result, error } = await fetchJson("wallet/rpc", { jsonrpc: "2.0", id: 1, method, params });
  if (!error) return result;
  const reason = REVERT_MESSAGES.find(([name]) => error.data?.startsWith(SELECTORS[name]))?.[1];
  const isBare = /^execution reverted(: (custom error )?0x.*)?$/.test(error.message);
  throw new Error(reason ?? (isBare ? BARE_REVERT : error.message.replace(/^execution reverted: /, "")));
}

/** @param {bigint | number} number */
export const hex = (number) => `0x${number.toString(16)}`;

/**
 * The calldata of a call whose arguments take 32 bytes each.
 * @param {Signature} name
 * @param {...(bigint | number | string)} values
 */
export const encode = (name, ...values) =>
  SELECTORS[name] + values.map((it) => BigInt(it).toString(16).padStart(64, "0")).join("");

/**
 * Splits hexadecimal digits without a prefix into ABI words of 32 bytes.
 * @param {string} digits
 */
export const words = (digits) => (digits.match(/.{64}/g) ?? []).map((it) => BigInt(`0x${it}`));

/**
 * Calls a function of a contract, and returns the ABI words of its result.
 * @param {string} to
 * @param {Signature} name
 * @param {...(bigint | number | string)} values
 */
export async function callView(to, name, ...values) {
  return words((await rpc("eth_call", { to, data: encode(name, ...values) }, "latest")).slice(2));
}

/**
 * What the operator offers. It does not change while the page is open.
 * @type {{
 *   chain_id: number, network: string, confirmations: number, emergency: { threshold: number, keys: string[] },
 *   peg: string, swap: string, market: string | null, has_hub: boolean, has_faucet: boolean, test_accounts: string[],
 *   max_gas_price: string | null, block_tag: string, tokens: string[], pool: string | null, unlock_warning: string,
 *   weaknesses: string[],
 * }}
 */
export const settings = await fetchJson("wallet/settings", {});
/** Whether the operators make blocks final, as from version 3 of a peg. */
export const hasFinality = settings.block_tag === "finalized";

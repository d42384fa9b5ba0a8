// The wallets that sign: those in the browser (EIP-1193, found by EIP-6963), and the accounts of a test network.

import { fetchJson, hex, settings } from "./server.mjs";

/**
 * @typedef {object} Provider
 * @property {(call: { method: string, params?: any[] }) => Promise<any>} request
 * @property {(event: string, listener: (value: any) => void) => void} [on]
 *
 * @typedef {object} Wallet
 * @property {string} id
 * @property {string} name
 * @property {Provider} provider
 * @property {string} [image]
 * @property {boolean} [isTest]
 */

const USER_REJECTED = 4001;
const INJECTED = "window.ethereum";

/** @type {Map<string, Wallet>} */
const announced = new Map();

/**
 * Calls `onChange` whenever a wallet announces itself.
 * @param {() => void} onChange
 */
export function discover(onChange) {
  addEventListener("eip6963:announceProvider", (event) => {
    const { info, provider } = /** @type {CustomEvent} */ (event).detail;
    const image = String(info.icon).startsWith("data:image/") ? info.icon : undefined;
    announced.set(info.rdns, { id: info.rdns, name: info.name, provider, image });
    onChange();
  });
  dispatchEvent(new Event("eip6963:requestProvider"));
}

/** @returns {Wallet[]} */
export function wallets() {
  const provider = Reflect.get(window, "ethereum");
  const injected = provider && announced.size === 0 ? [{ id: INJECTED, name: "Browser wallet", provider }] : [];
  return [...announced.values(), ...injected, ...testWallets];
}

/** @type {Wallet[]} */
const testWallets = settings.test_accounts.map((account, index) => ({
  id: account,
  name: `Test account ${index + 1}`,
  isTest: true,
  provider: {
    async request({ method, params = [] }) {
      if (method === "eth_chainId") return hex(settings.chain_id);
      if (method === "personal_sign") return fetchJson("wallet/test/sign", { account, message: params[0] });
      if (method === "eth_signTypedData_v4")
        return fetchJson("wallet/test/typed", { account, typed: JSON.parse(params[1]) });
      if (method === "eth_sendTransaction") return fetchJson("wallet/test/send", params[0]);
      return [account];
    },
  },
}));

/**
 * Sends an EIP-1193 request to a wallet. Its errors keep their code.
 * @param {Wallet} wallet
 * @param {string} method
 * @param {...unknown} params
 */
export async function request(wallet, method, ...params) {
  try {
    return await wallet.provider.request({ method, params });
  } catch (error) {
    if (Object(error).code !== USER_REJECTED) throw error;
    throw Object.assign(new Error("You have declined this in your wallet."), { code: USER_REJECTED });
  }
}

/**
 * Switches the wallet to this chain, and adds the chain if the wallet lacks it.
 * @param {Wallet} wallet
 */
export async function switchChain(wallet) {
  const chainId = hex(settings.chain_id);
  const isChosen = async () => BigInt(await request(wallet, "eth_chainId")) === BigInt(chainId);
  const choose = () => request(wallet, "wallet_switchEthereumChain", { chainId });
  if (await isChosen()) return;
  try {
    await choose();
  } catch (error) {
    // Wallets on phones report an unknown chain with other codes than 4902.
    if (Object(error).code === USER_REJECTED) throw error;
    const isMainnet = settings.network === "bitcoin";
    await request(wallet, "wallet_addEthereumChain", {
      chainId,
      chainName: `Warpline ${settings.chain_id}${isMainnet ? "" : ` (${settings.network})`}`,
      nativeCurrency: {
        name: isMainnet ? "Bitcoin" : "Test bitcoin",
        symbol: isMainnet ? "BTC" : "tBTC",
        decimals: 18,
      },
      rpcUrls: [new URL("wallet/rpc", location.href).href],
    });
    if (!(await isChosen())) await choose();
  }
  // On another chain, the same transaction would spend other money.
  if (!(await isChosen()))
    throw new Error(`Your wallet is on another chain. Choose the chain ${settings.chain_id} there.`);
}

/**
 * Asks for the signature of a message for a contract (EIP-712).
 * @param {{ wallet: Wallet, account: string }} signer
 * @param {{ name: string, address: string }} contract
 * @param {string} type Such as `Unlock(string warning)`.
 * @param {object} message
 * @returns {Promise<string>}
 */
export async function signTyped({ wallet, account }, { name, address }, type, message) {
  const [primaryType, fields] = type.split(/[()]/);
  const [EIP712Domain, members] = ["string name,string version,uint256 chainId,address verifyingContract", fields].map(
    (list) => list.split(",").map((it) => ({ type: it.split(" ")[0], name: it.split(" ")[1] })),
  );
  const domain = { name, version: "1", chainId: settings.chain_id, verifyingContract: address };
  const typed = { types: { EIP712Domain, [primaryType]: members }, primaryType, domain, message };
  await switchChain(wallet);
  return request(wallet, "eth_signTypedData_v4", account, JSON.stringify(typed));
}

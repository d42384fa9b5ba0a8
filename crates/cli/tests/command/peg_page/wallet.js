// A browser wallet for tests (EIP-1193 and EIP-6963). ethers does all its signing, and speaks to the chain.
// Like MetaMask, it starts on another chain, must be given this one, and chooses the nonce itself.

/* global ethers */
const signer = new ethers.Wallet(ethers.toBeHex(6, 32));
const chains = new Map();
let chain = "0x1";

/** The test sets `decline` or `lose` here, for the next transaction. With `foreign`, another key signs the next message. */
window.mishap = "";
window.chains = chains;

async function send({ to, value, data, gas, maxFeePerGas, maxPriorityFeePerGas, chainId }) {
  const { mishap } = window;
  window.mishap = "";
  if (mishap === "decline") throw { code: 4001, message: "User rejected the request." };
  if (chainId !== chain) throw { code: -32602, message: "the transaction is for another chain" };
  const node = new ethers.JsonRpcProvider(chains.get(chain), undefined, { cacheTimeout: -1 });
  const transaction = { to, value, data, gasLimit: gas, maxFeePerGas, maxPriorityFeePerGas, chainId };
  const { hash } = await signer.connect(node).sendTransaction(transaction);
  if (mishap === "lose") throw { code: -32603, message: "the wallet has lost its connection" };
  return hash;
}

const methods = {
  eth_accounts: () => [signer.address.toLowerCase()],
  eth_requestAccounts: () => [signer.address.toLowerCase()],
  eth_chainId: () => chain,
  eth_sendTransaction: send,
  eth_signTypedData_v4(_, text) {
    const { domain, types, primaryType, message } = JSON.parse(text);
    if (Number(chain) !== domain.chainId) throw { code: -32602, message: "the message is for another chain" };
    const key = window.mishap === "foreign" ? new ethers.Wallet(ethers.toBeHex(5, 32)) : signer;
    if (key !== signer) window.mishap = "";
    return key.signTypedData(domain, { [primaryType]: types[primaryType] }, message);
  },
  personal_sign: (message) => signer.signMessage(ethers.getBytes(message)),
  wallet_addEthereumChain: ({ chainId, rpcUrls }) => void chains.set(chainId, rpcUrls[0]),
  wallet_switchEthereumChain({ chainId }) {
    if (!chains.has(chainId)) throw { code: 4902, message: "Unrecognized chain ID." };
    chain = chainId;
  },
};

const provider = { request: async ({ method, params = [] }) => methods[method](...params) };
const info = {
  uuid: "0f9c1a52-6a4e-4c41-9d53-3f5a3a2a7c11",
  name: "Wallet of ethers",
  icon: "",
  rdns: "example.wallet",
};
addEventListener("eip6963:requestProvider", () => {
  dispatchEvent(new CustomEvent("eip6963:announceProvider", { detail: { info, provider } }));
});

// Calls of the contracts, for the page and for start.mjs. All arguments and results here are numbers and addresses,
// so each takes 32 bytes.

/** The first bytes of calls and errors, and whole hashes of events. The tests of the command check them. */
export const HASHES = {
  "addCollateral()": "0x9e816999",
  "removeCollateral(uint128)": "0xa6a629ab",
  "borrow(uint128)": "0x81fc3b69",
  "repay(uint128)": "0xb0c4e383",
  "deposit(uint128)": "0x54469aea",
  "withdraw(uint128)": "0x02387a7b",
  "liquidate(address,uint128)": "0x8c1ee59a",
  "spread(uint256)": "0x638769f5",
  "collateralOf(address)": "0x1aefb107",
  "owedBy(address)": "0x31f46cdd",
  "suppliedBy(address)": "0xbba97823",
  "available()": "0x48a0d754",
  "index()": "0x2986c0e5",
  "cash()": "0x961be391",
  "feed()": "0x37a7b7d8",
  "latest()": "0x52bfe789",
  "report(uint192)": "0x4d3c244e",
  "symbol()": "0x95d89b41",
  "decimals()": "0x313ce567",
  "balanceOf(address)": "0x70a08231",
  "allowance(address,address)": "0xdd62ed3e",
  "approve(address,uint256)": "0x095ea7b3",
  "transfer(address,uint256)": "0xa9059cbb",
  "LoanTooLarge(uint256,uint256)": "0xc63df782",
  "LoanIsSafe(uint256,uint256)": "0xc12d1dbe",
  "TooLittleCash(uint256,uint256)": "0x633c2c5c",
  "PriceTooOld(uint256)": "0x59cfe08f",
  "InsufficientBalance(address,uint256,uint256)": "0xdb42144d",
  "AccountNotAllowed(address)": "0xedd9a13e",
  "AccountFrozen(address)": "0x4f2a367e",
  "Panic(uint256)": "0x4e487b71",
  "Borrowed(address,uint256)": "0xac59582e5396aca512fa873a2047e7f4c80f8f55d4a06cb34a78a0187f62719f",
};

export const ERRORS = {
  "AccountNotAllowed(address)": "The issuer of the cash has not allowed this account, or the market.",
  "AccountFrozen(address)": "The issuer of the cash has frozen an account.",
  "Panic(uint256)": "This is more than there is.",
  "LoanTooLarge(uint256,uint256)": "The loan would be more than 60 % of the value of its bitcoin.",
  "LoanIsSafe(uint256,uint256)": "This loan is not above 75 % any more.",
  "TooLittleCash(uint256,uint256)": "The market does not have so much cash now.",
  "PriceTooOld(uint256)": "The price is too old. Until there is a new one, you can only repay, and deposit bitcoin.",
  "InsufficientBalance(address,uint256,uint256)": "You do not have so much cash.",
};

export const word = (value) => BigInt(value).toString(16).padStart(64, "0");
export const encode = (name, ...values) => HASHES[name] + values.map(word).join("");
/** The numbers in an answer. */
export const decode = (data) => (data.slice(2).match(/.{64}/g) ?? []).map((digits) => BigInt("0x" + digits));
export const toAddress = (number) => "0x" + number.toString(16).padStart(40, "0");
const hex = (number) => "0x" + number.toString(16);

/** A node, with the interface of a wallet (EIP-1193). */
export class Node {
  constructor(url) {
    this.url = url;
  }

  async request({ method, params = [] }) {
    const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method, params });
    const headers = { "content-type": "application/json" };
    const { result, error } = await fetch(this.url, { method: "POST", headers, body, signal: AbortSignal.timeout(30_000) })
      .then((response) => response.json())
      .catch((cause) => Promise.reject(new Error(`The node does not answer: ${cause.message}`, { cause })));
    if (error) throw Object.assign(new Error(explain(error)), error, { message: explain(error) });
    return result;
  }

  async call(to, name, ...values) {
    const params = [{ to, data: encode(name, ...values) }, "latest"];
    return decode(await this.request({ method: "eth_call", params }));
  }

  /** Sends a transaction through `wallet`, and returns its receipt. */
  async send(wallet, transaction) {
    // Fails with the reason, before the wallet asks the user.
    const gas = BigInt(await this.request({ method: "eth_estimateGas", params: [transaction] }));
    const chainId = await this.request({ method: "eth_chainId" });
    // On another chain, the money would go to an address without a contract.
    if (BigInt(await wallet.request({ method: "eth_chainId" })) !== BigInt(chainId)) {
      throw new Error("Your wallet is on another chain. Choose the chain of this page in your wallet, and try again.");
    }
    // The first call in an hour updates the interest, which may happen between the estimate and the block.
    const params = [{ ...transaction, chainId, gas: hex(gas + 500_000n) }];
    const hash = await wallet.request({ method: "eth_sendTransaction", params });
    for (;;) {
      const receipt = await this.request({ method: "eth_getTransactionReceipt", params: [hash] });
      if (receipt?.status === "0x0") throw new Error("The transaction failed. Please try again.");
      if (receipt) return receipt;
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
  }
}

function explain({ message, data }) {
  const name = Object.keys(ERRORS).find((name) => typeof data === "string" && data.startsWith(HASHES[name]));
  return name ? ERRORS[name] : message;
}

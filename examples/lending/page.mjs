// The page of the market. It reads from the node, and sends through the node's own accounts or a wallet. Values from
// the chain are only ever set as text.

import { followBorrowers } from "./borrowers.mjs";
import { ERRORS, HASHES, Node, decode, encode, toAddress } from "./chain.mjs";

const COIN = 10n ** 18n;
const ALL = 2n ** 128n - 1n;
/** The limits of the contract, in percent. */
const [MAX_LOAN, MAX_DEBT] = [60n, 75n];
const MAX_PRICE_AGE = 600;

// An error during the start ends this script.
addEventListener("error", ({ error, message }) => say(`${error?.message ?? message} (reload the page to try again)`, true));

const { rpc, market, reporters = [] } = await (await fetch("market.json")).json();
const node = new Node(rpc);
const [found] = await node.call(market, "cash()").catch((error) => (error.code ? [] : Promise.reject(error)));
if (found === undefined) {
  document.querySelector("[data-show=verdict]").textContent =
    "There is no market at this address. Start the chain, and then create a market again.";
  throw new Error(`no market at ${market}`);
}
const cash = toAddress(found);
const feed = toAddress((await node.call(market, "feed()"))[0]);
const [decimals] = await node.call(cash, "decimals()");
const symbol = await readSymbol();
const UNIT = 10n ** decimals;

/** Sends the transactions: the node itself, or a wallet. */
let sender = node;
let account;
/** What the page shows. */
let state = {};
let isBusy = false;
/** Why the last refresh has failed. */
let problem = "";
const borrowers = followBorrowers(node, { address: market, topics: [HASHES["Borrowed(address,uint256)"]] });

async function readSymbol() {
  const data = await node.request({ method: "eth_call", params: [{ to: cash, data: HASHES["symbol()"] }, "latest"] });
  const length = Number(decode(data)[1]);
  const bytes = data.slice(2 + 128, 2 + 128 + 2 * length).match(/../g) ?? [];
  return String.fromCharCode(...bytes.map((digits) => parseInt(digits, 16)));
}

const create = (...names) => names.map((name) => document.createElement(name));
const show = (name, text) => (document.querySelector(`[data-show=${name}]`).textContent = text);
const smaller = (a, b) => (a < b ? a : b);
const positive = (value) => (value > 0n ? value : 0n);

/** The digits of an amount, rounded down. */
function digits(amount, unit, places) {
  const rest = (amount % unit).toString().padStart(unit.toString().length - 1, "0").slice(0, places);
  return `${amount / unit}.${rest}`.replace(/\.?0*$/, "");
}
const group = (text) => text.replace(/^\d+/, (whole) => BigInt(whole).toLocaleString("en"));
const money = (amount) => `${group(digits(amount, UNIT, amount < 1000n * UNIT ? 2 : 0))} ${symbol}`;
const coins = (amount) => `${group(digits(amount, COIN, 8))} BTC`;
const percent = (part, whole) => (whole > 0n ? Number((part * 10_000n) / whole) / 100 : part > 0n ? Infinity : 0);
const short = (address) => `${address.slice(0, 6)}…${address.slice(-4)}`;

function parse(text, unit) {
  const [, whole, rest = ""] = /^\s*(\d+)(?:\.(\d*))?\s*$/.exec(text) ?? [];
  // In some countries, 1,500 and 1.500 mean one and a half, and in others fifteen hundred.
  const isUnclear = whole > 0 && /^\d\d0$/.test(rest);
  if (whole === undefined || isUnclear) throw new Error("Please enter an amount, such as 0.5 or 1500.");
  const places = unit.toString().length - 1;
  const amount = BigInt(whole + rest.slice(0, places).padEnd(places, "0"));
  if (amount === 0n) throw new Error("Please enter more than zero.");
  return amount;
}

const ask = async (contract, name, ...values) => (await node.call(contract, name, ...values))[0];

async function readLoan(user) {
  const [owed, collateral] = await Promise.all([
    ask(market, "owedBy(address)", user),
    ask(market, "collateralOf(address)", user),
  ]);
  return { user, owed, collateral };
}

async function read() {
  const user = account ?? "0x0";
  const [[price, time], [, , rate], available, head, loan, supplied, balance, wallet] = await Promise.all([
    node.call(feed, "latest()"),
    node.call(market, "index()"),
    ask(market, "available()"),
    node.request({ method: "eth_getBlockByNumber", params: ["latest", false] }),
    readLoan(user),
    ask(market, "suppliedBy(address)", user),
    ask(cash, "balanceOf(address)", user),
    account ? node.request({ method: "eth_getBalance", params: [account, "latest"] }) : 0,
  ]);
  const now = Math.max(Number(head.timestamp), Math.floor(Date.now() / 1000));
  return { price, age: now - Number(time), rate, available, ...loan, supplied, balance, wallet: BigInt(wallet) };
}

function verdict({ price, collateral, owed, age }) {
  if (age > MAX_PRICE_AGE) return ERRORS["PriceTooOld(uint256)"];
  if (collateral === 0n && owed === 0n) {
    return "You have no loan. Deposit bitcoin first, then borrow up to 60 % of its value.";
  }
  if (owed === 0n) return `You can borrow up to ${money((worth(collateral) * MAX_LOAN) / 100n)}.`;
  const limit = threshold({ collateral, owed });
  if (price < limit) return "Anyone can liquidate this loan now. Repay a part, or deposit more bitcoin.";
  const fall = Math.floor(100 - percent(limit, price));
  return `If bitcoin falls by ${fall} % to ${money(limit)}, anyone can liquidate this loan.`;
}
const worth = (collateral) => (collateral * state.price) / COIN;
/** The price below which a loan can be liquidated. */
const threshold = ({ collateral, owed }) => (owed * 100n * COIN) / ((collateral || 1n) * MAX_DEBT);

function drawGauge({ collateral, owed }) {
  const share = percent(owed, worth(collateral));
  const [gauge, bar] = [document.querySelector(".gauge"), document.querySelector(".track i")];
  gauge.ariaLabel = `The loan is ${share} % of the value of the bitcoin.`;
  bar.style.width = `${Math.min(share, 100)}%`;
  bar.className = share > 75 ? "bad" : share > 60 ? "warm" : "";
}

function listLoans(loans) {
  const open = loans.filter((loan) => loan.owed > 0n);
  const share = (loan) => percent(loan.owed, worth(loan.collateral));
  open.sort((a, b) => share(b) - share(a));
  const items = open.slice(0, 20).map((loan) => {
    const [item, text, name, details, button] = create("li", "div", "b", "small", "button");
    name.textContent = `${share(loan).toFixed(1)} %`;
    if (share(loan) > 75) name.className = "bad";
    const user = loan.user === account?.toLowerCase() ? "You" : short(loan.user);
    details.textContent = `${user}: ${money(loan.owed)} on ${coins(loan.collateral)}`;
    text.append(name, details);
    button.textContent = "Liquidate";
    button.disabled = share(loan) <= 75 || state.age > MAX_PRICE_AGE;
    button.addEventListener("click", () => act(async () => {
      const amount = smaller(withInterest(loan.owed), state.balance);
      await allow(amount);
      await send("Liquidating", market, encode("liquidate(address,uint128)", loan.user, amount));
    }));
    item.append(text, button);
    return item;
  });
  if (items.length === 0) items.push("There are no loans.");
  document.querySelector("#loans ul").replaceChildren(...items);
}

/** Shows the state of the market, or why it is unknown. The user's own loan does not wait for the list of all. */
async function refresh() {
  try {
    state = await read();
    showFigures();
    listLoans(await Promise.all((await borrowers()).map(readLoan)));
    if (problem && document.getElementById("status").textContent === problem) say("");
    problem = "";
  } catch ({ message }) {
    problem = `The page is not up to date. ${message}`;
    say(problem, true);
  }
}

function showFigures() {
  const { price, age, rate, available, balance, collateral, owed, supplied } = state;
  show("price", money(price));
  show("age", age > MAX_PRICE_AGE ? "This price is too old." : `${Math.max(0, age)} s ago`);
  show("verdict", verdict(state));
  show("collateral", coins(collateral));
  show("value", money(worth(collateral)));
  show("owed", money(owed));
  show("threshold", owed > 0n && collateral > 0n ? money(threshold(state)) : "–");
  show("rate", `${(Number(rate * 31_536_000n) / 1e16).toFixed(1)} %`);
  show("supplied", money(supplied));
  show("balance", money(balance));
  show("available", money(available));
  drawGauge(state);
  for (const [name, { most, format }] of Object.entries(ACTIONS)) {
    if (most) document.querySelector(`[data-action=${name}] .most`).textContent = `up to ${format(most())}`;
  }
}

/** Debts grow until the transaction is in a block. The market takes only what is owed. */
const withInterest = (owed) => owed + owed / 1000n + 1n;

async function send(what, to, data, value = 0n) {
  say(`${what}…`);
  await node.send(sender, { from: account, to, data, value: "0x" + value.toString(16) });
}

/** Allows the market to take cash from the account. */
async function allow(amount) {
  const [allowed] = await node.call(cash, "allowance(address,address)", account, market);
  if (allowed < amount) await send("Allowing the payment", cash, encode("approve(address,uint256)", market, amount));
}

const inMarket = (what, name) => (amount) => send(what, market, encode(name, amount));
/** The forms: their unit, the highest amount, and what they do. */
const ACTIONS = {
  add: {
    unit: COIN, format: coins, button: "Deposit", isMain: true,
    // Leaves something for the fees.
    most: () => positive(state.wallet - COIN / 1000n),
    run: (amount) => send("Depositing", market, encode("addCollateral()"), amount),
  },
  borrow: {
    unit: UNIT, format: money, button: "Borrow", isMain: true,
    most() {
      const limit = (worth(state.collateral) * MAX_LOAN) / 100n;
      return smaller(positive(limit - withInterest(state.owed)), state.available);
    },
    run: inMarket("Borrowing", "borrow(uint128)"),
  },
  repay: {
    unit: UNIT, format: money, button: "Repay",
    most: () => smaller(state.owed, state.balance),
    async run(amount) {
      // The last 0.1 % would be a debt that nobody wants to keep.
      const paid = withInterest(amount) < state.owed ? amount : smaller(withInterest(state.owed), state.balance);
      await allow(paid);
      await inMarket("Repaying", "repay(uint128)")(paid);
    },
  },
  remove: {
    unit: COIN, format: coins, button: "Withdraw",
    most() {
      const needed = state.owed > 0n ? (withInterest(state.owed) * 100n * COIN) / (state.price * MAX_LOAN) + 1n : 0n;
      return positive(state.collateral - needed);
    },
    run: inMarket("Withdrawing", "removeCollateral(uint128)"),
  },
  deposit: {
    unit: UNIT, format: money, button: "Lend",
    most: () => state.balance,
    async run(amount) {
      await allow(amount);
      await inMarket("Lending", "deposit(uint128)")(amount);
    },
  },
  withdraw: {
    unit: UNIT, format: money, button: "Withdraw",
    most: () => smaller(state.supplied, state.available),
    run: (amount) => inMarket("Withdrawing", "withdraw(uint128)")(amount < state.supplied ? amount : ALL),
  },
  report: {
    unit: UNIT, format: money, button: "Set",
    async run(price) {
      for (const from of reporters) {
        await node.send(node, { from, to: feed, data: encode("report(uint192)", price) });
      }
    },
  },
};

function say(text, isError = false) {
  const status = document.getElementById("status");
  status.textContent = text;
  status.className = isError ? "bad" : "";
}

/** Runs an action, and shows its result. Only one action runs at a time. */
async function act(action) {
  const controls = document.querySelectorAll("main button, main input");
  isBusy = true;
  controls.forEach((control) => (control.disabled = true));
  try {
    await action();
    say("Done.");
    setTimeout(() => document.getElementById("status").textContent === "Done." && say(""), 3000);
  } catch (error) {
    say(error.message, true);
  } finally {
    controls.forEach((control) => (control.disabled = false));
    isBusy = false;
    await refresh();
  }
}

for (const [name, { unit, format, most, button, isMain, run }] of Object.entries(ACTIONS)) {
  const form = document.querySelector(`[data-action=${name}]`);
  const [field, input, label, submit, limit] = create("div", "input", "span", "button", "button");
  Object.assign(input, { id: name, inputMode: "decimal", autocomplete: "off", placeholder: "0" });
  Object.assign(submit, { className: isMain ? "main" : "", textContent: button });
  Object.assign(limit, { className: "most", type: "button" });
  label.textContent = format === coins ? "BTC" : symbol;
  limit.addEventListener("click", () => (input.value = digits(most(), unit, 18)));
  field.className = "field";
  field.append(input, label);
  form.append(limit, field, submit);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    act(async () => {
      await run(parse(input.value, unit));
      input.value = "";
    });
  });
}

function choose(accounts, provider) {
  sender = provider;
  account = accounts[0];
  const options = accounts.map((address) => new Option(short(address), address));
  document.getElementById("accounts").replaceChildren(...options);
  return refresh();
}

document.getElementById("accounts").addEventListener("change", ({ target }) => {
  account = target.value;
  refresh();
});

document.getElementById("connect").addEventListener("click", () => act(async () => {
  const wallet = window.ethereum;
  if (!wallet) throw new Error("This browser has no wallet for Ethereum chains.");
  const accounts = await wallet.request({ method: "eth_requestAccounts" });
  const chainId = await node.request({ method: "eth_chainId" });
  if ((await wallet.request({ method: "eth_chainId" })) !== chainId) {
    const nativeCurrency = { name: "Bitcoin", symbol: "BTC", decimals: 18 };
    const chain = { chainId, chainName: "Warpline", rpcUrls: [rpc], nativeCurrency };
    // A wallet that knows the chain refuses to add it again under another name.
    await wallet
      .request({ method: "wallet_switchEthereumChain", params: [{ chainId }] })
      .catch(() => wallet.request({ method: "wallet_addEthereumChain", params: [chain] }));
  }
  wallet.on?.("accountsChanged", (changed) => choose(changed, wallet));
  await choose(accounts, wallet);
}));

document.getElementById("test").hidden = reporters.length === 0;
// A development node has accounts that need no wallet.
const accounts = await node.request({ method: "eth_accounts" }).catch(() => []);
await choose(accounts.filter((address) => !reporters.includes(address)), node);
setTimeout(async function repeat() {
  if (!isBusy) await refresh();
  setTimeout(repeat, 5000);
}, 5000);

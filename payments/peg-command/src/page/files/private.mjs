// The private balance in a confidential pool (ConfidentialMoney.sol).

import { card, copyable, factList, form, h, heading, notice, secondaryButton, setChildren } from "./dom.mjs";
import { amountField, textField } from "./fields.mjs";
import { duplicateWarning, movementRows, readMovements, startPolling } from "./movements.mjs";
import { testRecipients } from "./pay.mjs";
import { openProver } from "./prover.mjs";
import { checkInvoice, invoiceFacts, readReceiver } from "./receivers.mjs";
import { callView, encode, fetchJson, rpc, settings, words } from "./server.mjs";
import { reviewCalls, sponsorForm } from "./sponsor.mjs";
import { formatTokenExact, tokenOf } from "./tokens.mjs";
import { deriveSecret, downloadLink, importForm, randomHex, withNewKey } from "./viewkey.mjs";

/**
 * @typedef {import("./state.mjs").Session} Session
 * @typedef {import("./review.mjs").Step} Step
 * @typedef {{ session: Session, token: import("./tokens.mjs").Token, prover: import("./prover.mjs").Prover, secret: string, isVersion2: boolean, news?: string }} PrivateWallet
 */

const POOL = settings.pool ?? "";
/**
 * The typical gas of calls that cannot be estimated, because they depend on an earlier transaction.
 * @type {import("./review.mjs").GasBudget[]}
 */
const [DEPOSIT_GAS, SPEND_GAS, REPLACE_GAS] = [
  [180_000n, 700_000n],
  [700_000n, 1_300_000n],
  [800_000n, 1_500_000n],
];
const PLAN_DEFAULTS = { facts: [], isSpending: true, next: "private" };
const PUBLIC_AMOUNT_NOTE = "Everybody can see this amount. A round amount tells less about your payments.";

/** @type {WeakMap<Session, PrivateWallet>} */
const unlocked = new WeakMap();

/** The account's encrypted state in the pool, as ABI words. The first is the public key, or 0. @type {(account: string, block?: string) => Promise<bigint[]>} */
const holdingOf = async (account, block = "latest") =>
  words((await rpc("eth_call", { to: POOL, data: encode("holdingOf(address)", account) }, block)).slice(2));
/** @type {(wallet: PrivateWallet, holding: bigint[]) => bigint} */
const total = ({ prover }, holding) => prover("available", holding)[0] + prover("pending", holding)[0];
/** @param {PrivateWallet} wallet */
const publicBalance = async ({ session, token }) =>
  (await callView(token.address, "balanceOf(address)", session.account))[0];
/** @param {PrivateWallet} wallet */
async function movements({ session, prover, isVersion2 }) {
  const earlier = isVersion2 ? (await callView(POOL, "earlierKeysOf(address)", session.account)).slice(2) : [];
  return readMovements(
    session.account,
    POOL,
    (it, isReceived) => prover(isReceived ? "received" : "sent", [...words(it.slice(2)), ...earlier])[0],
  );
}

/** @type {import("./state.mjs").View} */
export function privateBalance(root, session, query) {
  const title = heading(
    "Private",
    "Only you, the other side and the auditor see these amounts. Everybody sees who pays whom.",
  );
  const wallet = unlocked.get(session);
  if (!wallet) {
    const text = h(
      "p",
      "",
      "Your wallet's signature gives this page the key that reads your private balance, in any browser.",
    );
    const byFile = h(
      "details",
      "card",
      h("summary", "", "Import a view key"),
      importForm("Use this file", (it) => unlock(root, session, it)),
    );
    return setChildren(
      root,
      title,
      card(
        text,
        form("Unlock", () => unlock(root, session)),
      ),
      byFile,
    );
  }
  const [balance, forms, history] = [h("div", "stack"), h("div", "stack"), h("div", "stack")];
  let shownState = "";
  const errorText = startPolling(root, async () => {
    const [holding, publicAmount] = await Promise.all([
      holdingOf(session.account, settings.block_tag),
      publicBalance(wallet),
    ]);
    if (shownState === String([holding, publicAmount])) return;
    if (holding[0] === 0n) {
      setChildren(
        balance,
        card(
          h("p", "", "You need one transaction before you can receive."),
          form("Set up", () => register(root, wallet)),
        ),
      );
    } else {
      const figure = h("p", { class: "figure", id: "private" }, formatTokenExact(wallet.token, total(wallet, holding)));
      setChildren(
        balance,
        card(
          h("h2", "", "Private balance"),
          figure,
          factList(["Public balance", formatTokenExact(wallet.token, publicAmount)]),
        ),
      );
      if (!forms.firstChild)
        setChildren(
          forms,
          ...payForm(root, wallet, query.get("to") ?? ""),
          moveForm(root, wallet),
          keyCard(root, wallet),
        );
      setChildren(history, card(...movementRows(wallet.token, await movements(wallet))));
    }
    shownState = String([holding, publicAmount]);
  });
  const news = wallet.news && notice("good", wallet.news);
  wallet.news = undefined;
  setChildren(root, title, news, errorText, balance, forms, wallet.isVersion2 && sponsorForm(), history);
}

/** @type {(root: HTMLElement, session: Session, imported?: string) => Promise<void>} */
async function unlock(root, session, imported) {
  const [token, [key], version] = await Promise.all([
    tokenOf(POOL, "token()"),
    holdingOf(session.account),
    fetchJson("wallet/pool-version", {}),
  ]);
  const isVersion2 = version >= 2;
  /** @param {string} secret */
  const useSecret = async (secret) => {
    const prover = await openProver(secret);
    if (key !== 0n && key !== prover("registration")[0]) {
      throw new Error(
        imported
          ? "This is not the present view key of your account."
          : "This wallet gives another key. Use the wallet app that set up this balance, or import the view key.",
      );
    }
    unlocked.set(session, { session, token, prover, secret, isVersion2 });
    if (root.isConnected) dispatchEvent(new HashChangeEvent("hashchange"));
  };
  if (key === 0n && imported) throw new Error("This account has no private balance yet. Choose Unlock.");
  if (key === 0n) return withNewKey(root, session, 0n, useSecret);
  const [seed] = isVersion2 ? await callView(POOL, "statusOf(address)", session.account) : [0n];
  await useSecret(imported ?? (await deriveSecret(session, seed)));
}

/** @type {(root: HTMLElement, wallet: PrivateWallet) => HTMLElement} */
function keyCard(root, wallet) {
  const link = h("div", "stack");
  const choices = [
    secondaryButton("Export", () => setChildren(link, downloadLink(wallet.secret))),
    wallet.isVersion2 && secondaryButton("Replace", () => replaceKey(root, wallet)),
  ];
  const text = h("p", "soft", "This key reads your amounts. It cannot spend without your wallet.");
  return card(h("h2", "", "View key"), text, h("div", "choices", ...choices), link);
}

/** @type {(root: HTMLElement, wallet: PrivateWallet) => Promise<void>} */
function replaceKey(root, wallet) {
  const { session, token, prover } = wallet;
  const seed = BigInt(randomHex(32));
  return withNewKey(root, session, seed, async (secret) => {
    const prepare = async () => {
      const [[auditor], holding] = await Promise.all([callView(POOL, "auditor()"), holdingOf(session.account)]);
      const proverOutput = prover("handOver", [...words(secret.slice(2)), auditor, ...holding]);
      // The new key with its proof has three words. The seed and the wrapped old key follow.
      return encodeWithProof("replaceKey(bytes32[3],bytes32,bytes32,bytes)", proverOutput.slice(0, 3), [
        seed,
        ...proverOutput.slice(3),
      ]);
    };
    const steps = [
      { name: "Pause payments to you", to: POOL, data: encode("beginKeyChange()") },
      { name: "Replace the key", to: POOL, gas: REPLACE_GAS, prepare },
    ];
    const notes = [
      "Your balance stays hidden. The old key still reads the past, but no later payment. A shop of yours needs the new key.",
    ];
    const news = "Your view key is replaced.";
    const after = async () => unlocked.set(session, { ...wallet, secret, news, prover: await openProver(secret) });
    await reviewCalls(root, session, {
      ...PLAN_DEFAULTS,
      title: "Replace the view key",
      amount: token.name,
      action: "Confirm",
      notes,
      steps,
      after,
    });
  });
}

/** @type {(root: HTMLElement, wallet: PrivateWallet) => Promise<void>} */
function register(root, { session, token, prover }) {
  const steps = [{ name: "Set up", to: POOL, data: encode("register(bytes32[3])", ...prover("registration")) }];
  const notes = [
    notice("warn", "The pool's contract is not audited. If you lose your wallet, nobody can recover this money."),
  ];
  return reviewCalls(root, session, {
    ...PLAN_DEFAULTS,
    title: "Set up a private balance",
    amount: token.name,
    action: "Confirm",
    notes,
    steps,
  });
}

/**
 * The steps that spend `value`. The proof must wait if received money is collected first.
 * @param {PrivateWallet} wallet
 * @param {bigint} value
 * @param {string} name
 * @param {(holding: bigint[]) => string} call
 * @returns {Promise<Step[]>}
 */
async function spendSteps(wallet, value, name, call) {
  const { session, token } = wallet;
  const holding = await holdingOf(session.account);
  const all = total(wallet, holding);
  if (value > all)
    throw new Error(
      `This needs ${formatTokenExact(token, value)}, and your private balance is ${formatTokenExact(token, all)}.`,
    );
  // The last four words are the pending money. To collect it only when it is needed would leak a bound on `value`.
  if (holding.slice(-4).every((it) => it === 0n)) return [{ name, to: POOL, data: call(holding) }];
  const prepare = async () => call(await holdingOf(session.account));
  return [
    { name: "Collect what you have received", to: POOL, data: encode("collect()") },
    { name, to: POOL, gas: SPEND_GAS, prepare },
  ];
}

/**
 * Encodes a call that ends with two fixed words and the proof as `bytes`, which needs an offset and a length.
 * @type {(name: import("./server.mjs").Signature, leadingArgs: (bigint | string)[], proverOutput: bigint[]) => string}
 */
const encodeWithProof = (name, leadingArgs, [word0, word1, ...proof]) =>
  encode(name, ...leadingArgs, word0, word1, 32 * (leadingArgs.length + 3), 32 * proof.length, ...proof);

/** @type {(root: HTMLElement, wallet: PrivateWallet, text: string) => import("./dom.mjs").Child[]} */
function payForm(root, wallet, text) {
  const { session, token, prover } = wallet;
  const [to, amount] = [
    textField("To", "Account or link of an invoice"),
    amountField("Amount to pay", { units: [token.unit] }),
  ];
  to.input.value = text;
  const submit = async () => {
    const receiver = await readReceiver(to.input.value, POOL, amount, session.account);
    const { account, tag, value } = receiver;
    const [[key], [auditor], earlier] = await Promise.all([
      holdingOf(account),
      callView(POOL, "auditor()"),
      movements(wallet),
    ]);
    if (key === 0n) throw new Error("The receiver has no private balance yet. Ask them to open Private on this page.");
    await reviewCalls(root, session, {
      ...PLAN_DEFAULTS,
      title: "Review the private payment",
      amount: formatTokenExact(token, value),
      action: "Pay now",
      facts: invoiceFacts(receiver),
      notes: [copyable("To the account", account), duplicateWarning(earlier, receiver)],
      steps: await spendSteps(wallet, value, "Pay", (holding) =>
        encodeWithProof(
          "pay(address,bytes32,bytes32[2],bytes)",
          [account, tag],
          prover("pay", [key, auditor, ...holding], value),
        ),
      ),
      before: () => checkInvoice(receiver),
      after: async () => (wallet.news = `You have paid ${formatTokenExact(token, value)}.`),
    });
  };
  const fields = form("Review", submit, to.element, amount.element);
  return [card(h("h2", "", "Pay privately"), fields), testRecipients(session, (it) => (to.input.value = it), false)];
}

/** @type {(root: HTMLElement, wallet: PrivateWallet) => HTMLElement} */
function moveForm(root, wallet) {
  const { session, token, prover } = wallet;
  const amount = amountField("Amount to move", { units: [{ ...token.unit, decimals: token.unit.scale }] });
  /** @type {(title: string, plan: (value: bigint) => Promise<Step[]>) => HTMLElement} */
  const button = (title, plan) =>
    secondaryButton(title, async () => {
      const value = amount.read();
      const texts = { title, amount: formatTokenExact(token, value), action: "Confirm", notes: [PUBLIC_AMOUNT_NOTE] };
      await reviewCalls(root, session, { ...PLAN_DEFAULTS, ...texts, steps: await plan(value) });
    });
  const deposit = button("Make private", async (value) => {
    const publicAmount = await publicBalance(wallet);
    if (value > publicAmount) throw new Error(`Your public balance is ${formatTokenExact(token, publicAmount)}.`);
    return [
      {
        name: "Allow the pool to take the money",
        to: token.address,
        data: encode("approve(address,uint256)", POOL, value),
      },
      { name: "Deposit", to: POOL, data: encode("deposit(uint48)", value), gas: DEPOSIT_GAS },
    ];
  });
  const withdraw = button("Make public", (value) =>
    spendSteps(wallet, value, "Withdraw", (it) =>
      encodeWithProof("withdraw(uint48,bytes32[2],bytes)", [value], prover("withdraw", it, value)),
    ),
  );
  return card(h("h2", "", "Move your own money"), amount.element, h("div", "choices", deposit, withdraw));
}

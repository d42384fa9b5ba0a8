// Loans against coins: borrow, repay, and change the collateral.

import { sat } from "./amounts.mjs";
import { bar, card, facts, fill, form, h, heading, minor, notice, sentence } from "./dom.mjs";
import { amountField } from "./fields.mjs";
import * as market from "./market.mjs";
import { review } from "./review.mjs";
import { encode } from "./server.mjs";
import { money } from "./tokens.mjs";

/**
 * @typedef {import("./market.mjs").Loan} Loan
 * @typedef {import("./review.mjs").Step} Step
 * @typedef {import("./review.mjs").Plan} Plan
 * @typedef {(change: (loan: Loan) => Omit<Plan, "next">) => Promise<void>} Propose Reviews a plan for the newest figures.
 */

const { MARKET, MAX_DEBT, MAX_LOAN } = market;
/**
 * The first call in an hour updates the interest, which can happen between the estimate and the block.
 * @type {import("./review.mjs").Budget}
 */
const extraGas = [500_000n, 1_000_000n];
/**
 * The usual gas of calls that follow another step.
 * @type {import("./review.mjs").Budget[]}
 */
const [BORROW_GAS, REPAY_GAS, REMOVE_GAS] = [
  [140_000n, 450_000n],
  [90_000n, 250_000n],
  [45_000n, 70_000n],
];
const UPDATE_MS = 15_000;

/** @type {import("./state.mjs").View} */
export function borrow(root, session) {
  const [position, forms] = [h("div", "stack"), h("div", "stack")];
  fill(
    root,
    heading("Borrow", "Borrow against your coins without selling them. Repay whenever you like."),
    position,
    forms,
  );
  /** @type {Propose} */
  const propose = async (change) =>
    review(root, session, { ...change(await market.readLoan(session.account)), next: "borrow" });
  const update = async () => {
    try {
      const loan = await market.readLoan(session.account);
      fill(position, summary(loan));
      if (!forms.firstChild)
        fill(
          forms,
          loan.debt > 0n && repayForm(loan, propose),
          borrowForm(loan, propose),
          loan.collateral > 0n && collateralForm(loan, propose),
        );
    } catch (error) {
      fill(position, notice("warn", sentence(error)));
    }
    setTimeout(() => root.isConnected && update(), UPDATE_MS);
  };
  update();
}

/**
 * @param {Loan} loan
 * @returns {Plan["facts"]}
 */
const risk = (loan) =>
  loan.debt > 0n && loan.collateral > 0n
    ? [
        ["Loan to value", `${market.ratio(loan)} %`],
        ["Liquidation price", money(loan, market.liquidationPrice(loan))],
      ]
    : [];

/** @param {Loan} loan */
function summary(loan) {
  const ratio = market.ratio(loan);
  const kind = ratio >= MAX_DEBT ? "bad" : ratio > MAX_LOAN || loan.isOld ? "warn" : "good";
  return card(
    h("h2", "", loan.debt > 0n ? "You owe" : "You have no loan"),
    loan.debt > 0n && h("p", "figure", money(loan, market.roundDebt(loan))),
    loan.debt > 0n &&
      bar(Number((ratio * 100n) / MAX_DEBT), kind, `Loan to value ${ratio} %, liquidation above ${MAX_DEBT} %`),
    loan.isOld &&
      notice("warn", "This price of bitcoin is more than ten minutes old. A loan may be closer to liquidation than it looks."),
    ratio > MAX_LOAN &&
      notice(kind, `Above ${MAX_DEBT} %, anybody can liquidate your loan. Repay a part, or add collateral.`),
    facts(
      loan.collateral > 0n && ["Collateral", sat(loan.collateral)],
      ...risk(loan),
      ["Price of bitcoin", money(loan, loan.price)],
      ["Interest, variable", market.yearlyRate(loan)],
      ["In your account", money(loan, loan.cash)],
    ),
  );
}

/** @type {(value: bigint) => Step} */
const add = (value) => ({ name: "Lock the collateral", to: MARKET, value, data: encode("addCollateral()") });
/** @type {(value: bigint) => Step} */
const remove = (value) => ({
  name: "Take the collateral back",
  to: MARKET,
  data: encode("removeCollateral(uint128)", value),
});

/** @param {Loan} loan */
function checkRatio(loan) {
  const needed = market.collateralFor(loan, MAX_LOAN);
  if (loan.collateral < needed)
    throw new Error(`A loan is at most ${MAX_LOAN} % of its collateral. This one needs ${sat(needed)} in all.`);
}

/** @type {(loan: Loan, propose: Propose) => HTMLElement} */
function borrowForm(shown, propose) {
  const [amount, collateral] = [
    amountField("Amount to borrow", { units: [shown.unit] }),
    amountField("Collateral to add"),
  ];
  let isSuggested = true;
  collateral.input.addEventListener("input", (event) => (isSuggested &&= !event.isTrusted));
  amount.input.addEventListener("input", () => {
    if (!isSuggested) return;
    try {
      const missing =
        market.collateralFor({ ...shown, debt: shown.debt + amount.read() }, market.SUGGESTED) - shown.collateral;
      if (missing > 0n) collateral.set(missing);
      else collateral.input.value = "";
    } catch {
      // The review explains what is wrong with the amount.
      collateral.input.value = "";
    }
  });
  const next = () =>
    propose((loan) => {
      const [cash, value] = [amount.read(), collateral.isEmpty() ? 0n : collateral.read()];
      const after = { ...loan, debt: loan.debt + cash, collateral: loan.collateral + value };
      checkRatio(after);
      const take = { name: `Borrow ${money(loan, cash)}`, to: MARKET, data: encode("borrow(uint128)", cash), extraGas };
      return {
        title: "Review the loan",
        amount: money(loan, cash),
        action: "Borrow now",
        facts: [
          ["Collateral in all", sat(after.collateral)],
          ["Interest, variable", market.yearlyRate(loan)],
          ...risk(after),
        ],
        notes: [
          notice(
            "warn",
            "In a liquidation, a stranger repays your debt, and takes collateral worth 5 % more. The market's price reporters decide the price.",
          ),
        ],
        steps: value > 0n ? [add(value), { ...take, gas: BORROW_GAS }] : [take],
        isSpending: true,
        spareGas: loan.collateral > 0n ? undefined : market.EXIT_GAS,
      };
    });
  const hint = h(
    "p",
    "soft small",
    `The page suggests collateral for a loan to value of ${market.SUGGESTED} %. The limit is ${MAX_LOAN} %.`,
  );
  return card(
    h("h2", "", shown.debt > 0n ? "Borrow more" : "New loan"),
    form("Review the loan", next, amount.element, collateral.element, hint),
  );
}

/** @type {(loan: Loan, propose: Propose) => HTMLElement} */
function repayForm(shown, propose) {
  const amount = amountField("Amount to repay", {
    units: [shown.unit],
    most: ["Everything", () => market.roundDebt({ ...shown, debt: market.debtSoon(shown) })],
  });
  const next = () =>
    propose((loan) => {
      const isAll = amount.read() >= loan.debt;
      const [cash, shownCash] = isAll
        ? [market.debtSoon(loan), market.roundDebt(loan)]
        : [amount.read(), amount.read()];
      if (loan.cash < (isAll ? loan.debt : cash))
        throw new Error(`This needs ${money(loan, shownCash)}, and you have ${money(loan, loan.cash)}.`);
      const after = { ...loan, debt: isAll ? 0n : loan.debt - cash };
      return {
        title: "Review the repayment",
        amount: money(loan, shownCash),
        action: "Repay now",
        facts: [
          ["Remaining debt", money(loan, market.roundDebt(after))],
          ...risk(after),
          isAll && ["Returns to your balance", sat(loan.collateral)],
        ],
        steps: [
          {
            name: `Allow the market to take the ${loan.unit.name}`,
            to: loan.token,
            data: encode("approve(address,uint256)", MARKET, cash),
          },
          { name: "Repay", to: MARKET, data: encode("repay(uint128)", cash), gas: REPAY_GAS, extraGas },
          ...(isAll ? [{ ...remove(loan.collateral), gas: REMOVE_GAS }] : []),
        ],
      };
    });
  return card(h("h2", "", "Repay"), form("Review the repayment", next, amount.element));
}

/** @type {(loan: Loan, propose: Propose) => HTMLElement} */
function collateralForm(shown, propose) {
  const amount = amountField("Change of collateral", {
    most: shown.debt > 0n ? undefined : ["Everything", () => shown.collateral],
  });
  /** @param {boolean} isAdded */
  const next = (isAdded) =>
    propose((loan) => {
      const value = amount.read();
      const after = { ...loan, collateral: loan.collateral + (isAdded ? value : -value) };
      if (after.collateral < 0n) throw new Error(`Your collateral is ${sat(loan.collateral)}.`);
      if (!isAdded) checkRatio(after);
      const step = (isAdded ? add : remove)(value);
      return {
        title: step.name,
        amount: sat(value),
        action: "Confirm",
        facts: [["Collateral in all", sat(after.collateral)], ...risk(after)],
        steps: [step],
      };
    });
  return card(
    h("h2", "", "Collateral"),
    amount.element,
    h(
      "div",
      "choices",
      minor("Add", () => next(true)),
      minor("Take back", () => next(false)),
    ),
  );
}

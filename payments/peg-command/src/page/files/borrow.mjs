// Loans against coins: borrow, repay, and change the collateral.

import { activityItems, activityRow } from "./activity.mjs";
import { sat } from "./amounts.mjs";
import {
  card,
  factList,
  form,
  h,
  heading,
  notice,
  progressBar,
  secondaryButton,
  setChildren,
  testnetPanel,
  toSentence,
} from "./dom.mjs";
import { amountField } from "./fields.mjs";
import * as market from "./market.mjs";
import { review } from "./review.mjs";
import { encode, fetchJson, settings } from "./server.mjs";
import { live, refresh } from "./state.mjs";
import { formatToken } from "./tokens.mjs";

/**
 * @typedef {import("./market.mjs").Loan} Loan
 * @typedef {import("./review.mjs").Step} Step
 * @typedef {import("./review.mjs").Plan} Plan
 * @typedef {(change: (loan: Loan) => Omit<Plan, "next">) => Promise<void>} Propose Reloads the loan, and shows the plan for review.
 */

const { MARKET, LIQUIDATION_LTV, MAX_LTV } = market;
/**
 * The first call in an hour updates the interest, which can happen between the estimate and the block.
 * @type {import("./review.mjs").GasBudget}
 */
const extraGas = [500_000n, 1_000_000n];
/**
 * The typical gas of calls that cannot be estimated, because they depend on an earlier transaction.
 * @type {import("./review.mjs").GasBudget[]}
 */
const [BORROW_GAS, REPAY_GAS, REMOVE_GAS] = [
  [140_000n, 450_000n],
  [90_000n, 250_000n],
  [45_000n, 70_000n],
];
const POLL_INTERVAL_MS = 15_000;

/** @type {import("./state.mjs").View} */
export function borrow(root, session) {
  const [position, forms] = [h("div", "stack"), h("div", "stack")];
  setChildren(
    root,
    heading("Borrow", "Borrow against your coins without selling them. Repay whenever you like."),
    live(() => [liquidations(session)]),
    position,
    forms,
    settings.has_faucet && testnetPanel(secondaryButton("Send me 100 test dollars", () => giveDollars())),
  );
  /** @type {Propose} */
  const propose = async (change) =>
    review(root, session, { ...change(await market.readLoan(session.account)), next: "borrow" });
  let shownForms = "";
  const update = async () => {
    try {
      const loan = await market.readLoan(session.account);
      setChildren(position, summary(loan));
      // The forms keep what the user has typed, until other forms are needed, as after a liquidation.
      const neededForms = `${loan.debt > 0n} ${loan.collateral > 0n}`;
      if (neededForms === shownForms) return;
      shownForms = neededForms;
      setChildren(
        forms,
        loan.debt > 0n ? repayForm(loan, propose) : loan.collateral > 0n && returnForm(propose),
        borrowForm(loan, propose),
        loan.debt > 0n && collateralForm(propose),
      );
    } catch (error) {
      setChildren(position, notice("warn", toSentence(error)));
    }
  };
  const giveDollars = async () => {
    await fetchJson("wallet/faucet/dollars", { account: session.account });
    await Promise.all([update(), refresh()]);
  };
  const poll = async () => {
    await update();
    setTimeout(() => root.isConnected && poll(), POLL_INTERVAL_MS);
  };
  poll();
}

/** @param {import("./state.mjs").Session} session */
function liquidations(session) {
  const items = activityItems(session).filter((item) => item.event?.kind === "liquidation");
  return items.length > 0 && card(h("h2", "", "Liquidations"), ...items.map(activityRow));
}

/**
 * @param {Loan} loan
 * @returns {Plan["facts"]}
 */
const riskFacts = (loan) =>
  loan.debt > 0n && loan.collateral > 0n
    ? [
        ["Loan to value", `${market.loanToValue(loan)} %`],
        ["Liquidation price", formatToken(loan, market.liquidationPrice(loan))],
      ]
    : [];

/** @param {Loan} loan */
function summary(loan) {
  const ratio = market.loanToValue(loan);
  const kind = ratio >= LIQUIDATION_LTV ? "bad" : ratio > MAX_LTV || loan.isStale ? "warn" : "good";
  return card(
    h("h2", "", loan.debt > 0n ? "You owe" : "You have no loan"),
    loan.debt > 0n && h("p", "figure", formatToken(loan, market.roundDebt(loan))),
    loan.debt > 0n &&
      progressBar(
        Number((ratio * 100n) / LIQUIDATION_LTV),
        kind,
        `Loan to value ${ratio} %, liquidation above ${LIQUIDATION_LTV} %`,
      ),
    loan.isStale &&
      notice(
        "warn",
        "This price of bitcoin is more than ten minutes old. A loan may be closer to liquidation than it looks.",
      ),
    ratio > MAX_LTV &&
      notice(kind, `Above ${LIQUIDATION_LTV} %, anybody can liquidate your loan. Repay a part, or add collateral.`),
    factList(
      loan.collateral > 0n && ["Collateral", sat(loan.collateral)],
      ...riskFacts(loan),
      ["Price of bitcoin", formatToken(loan, loan.price)],
      ["Interest, variable", market.yearlyRate(loan)],
      ["In your account", formatToken(loan, loan.cash)],
    ),
  );
}

/** @type {(value: bigint) => Step} */
const addCollateralStep = (value) => ({
  name: "Lock the collateral",
  to: MARKET,
  value,
  data: encode("addCollateral()"),
});
/** @type {(value: bigint) => Step} */
const removeCollateralStep = (value) => ({
  name: "Take the collateral back",
  to: MARKET,
  data: encode("removeCollateral(uint128)", value),
});

/** @param {Loan} loan */
function checkRatio(loan) {
  const needed = market.collateralFor(loan, MAX_LTV);
  if (loan.collateral < needed)
    throw new Error(`A loan is at most ${MAX_LTV} % of its collateral. This one needs ${sat(needed)} in all.`);
}

/** @type {(loan: Loan, propose: Propose) => HTMLElement} */
function borrowForm(shownLoan, propose) {
  const [amount, collateral] = [
    amountField("Amount to borrow", { units: [shownLoan.unit] }),
    amountField("Collateral to add"),
  ];
  let isSuggested = true;
  collateral.input.addEventListener("input", (event) => (isSuggested &&= !event.isTrusted));
  amount.input.addEventListener("input", () => {
    if (!isSuggested) return;
    try {
      const missing =
        market.collateralFor({ ...shownLoan, debt: shownLoan.debt + amount.read() }, market.SUGGESTED_LTV) -
        shownLoan.collateral;
      if (missing > 0n) collateral.set(missing);
      else collateral.input.value = "";
    } catch {
      // The review explains what is wrong with the amount.
      collateral.input.value = "";
    }
  });
  const submit = () =>
    propose((loan) => {
      const [cash, value] = [amount.read(), collateral.isEmpty() ? 0n : collateral.read()];
      const after = { ...loan, debt: loan.debt + cash, collateral: loan.collateral + value };
      checkRatio(after);
      const borrowStep = {
        name: `Borrow ${formatToken(loan, cash)}`,
        to: MARKET,
        data: encode("borrow(uint128)", cash),
        extraGas,
      };
      return {
        title: "Review the loan",
        amount: formatToken(loan, cash),
        action: "Borrow now",
        facts: [
          ["Collateral in all", sat(after.collateral)],
          ["Interest, variable", market.yearlyRate(loan)],
          ...riskFacts(after),
        ],
        notes: [
          notice(
            "warn",
            "In a liquidation, a stranger repays your debt, and takes collateral worth 5 % more. The market's price reporters decide the price.",
          ),
        ],
        steps: value > 0n ? [addCollateralStep(value), { ...borrowStep, gas: BORROW_GAS }] : [borrowStep],
        isSpending: true,
        spareGas: loan.debt > 0n ? undefined : market.EXIT_GAS,
      };
    });
  const hint = h(
    "p",
    "soft small",
    `The page suggests collateral for a loan to value of ${market.SUGGESTED_LTV} %. The limit is ${MAX_LTV} %.`,
  );
  return card(
    h("h2", "", shownLoan.debt > 0n ? "Borrow more" : "New loan"),
    form("Review the loan", submit, amount.element, collateral.element, hint),
  );
}

/** @type {(loan: Loan, propose: Propose) => HTMLElement} */
function repayForm(shownLoan, propose) {
  const amount = amountField("Amount to repay", {
    units: [shownLoan.unit],
    maxButton: {
      label: "Everything",
      amount: () => market.roundDebt({ ...shownLoan, debt: market.debtInOneHour(shownLoan) }),
    },
  });
  const submit = () =>
    propose((loan) => {
      const isAll = amount.read() >= loan.debt;
      const [cash, shownCash] = isAll
        ? [market.debtInOneHour(loan), market.roundDebt(loan)]
        : [amount.read(), amount.read()];
      if (loan.cash < (isAll ? loan.debt : cash))
        throw new Error(`This needs ${formatToken(loan, shownCash)}, and you have ${formatToken(loan, loan.cash)}.`);
      const after = { ...loan, debt: isAll ? 0n : loan.debt - cash };
      return {
        title: "Review the repayment",
        amount: formatToken(loan, shownCash),
        action: "Repay now",
        facts: [
          ["Remaining debt", formatToken(loan, market.roundDebt(after))],
          ...riskFacts(after),
          isAll && ["Returns to your balance", sat(loan.collateral)],
        ],
        steps: [
          {
            name: `Allow the market to take the ${loan.unit.name}`,
            to: loan.token,
            data: encode("approve(address,uint256)", MARKET, cash),
          },
          { name: "Repay", to: MARKET, data: encode("repay(uint128)", cash), gas: REPAY_GAS, extraGas },
          ...(isAll ? [{ ...removeCollateralStep(loan.collateral), gas: REMOVE_GAS }] : []),
        ],
      };
    });
  return card(h("h2", "", "Repay"), form("Review the repayment", submit, amount.element));
}

/** A liquidation leaves fractions of a satoshi, which no user can type. @param {Propose} propose */
function returnForm(propose) {
  const submit = () =>
    propose(({ collateral }) => {
      const step = removeCollateralStep(collateral);
      return { title: step.name, amount: sat(collateral), action: "Confirm", facts: [], steps: [step] };
    });
  return card(h("p", "", "Your collateral secures no debt."), form("Take all collateral back", submit));
}

/** @param {Propose} propose */
function collateralForm(propose) {
  const amount = amountField("Change of collateral");
  /** @param {boolean} isAdded */
  const submit = (isAdded) =>
    propose((loan) => {
      const value = amount.read();
      const after = { ...loan, collateral: loan.collateral + (isAdded ? value : -value) };
      if (after.collateral < 0n) throw new Error(`Your collateral is ${sat(loan.collateral)}.`);
      if (!isAdded) checkRatio(after);
      const step = (isAdded ? addCollateralStep : removeCollateralStep)(value);
      return {
        title: step.name,
        amount: sat(value),
        action: "Confirm",
        facts: [["Collateral in all", sat(after.collateral)], ...riskFacts(after)],
        steps: [step],
      };
    });
  return card(
    h("h2", "", "Collateral"),
    amount.element,
    h(
      "div",
      "choices",
      secondaryButton("Add", () => submit(true)),
      secondaryButton("Take back", () => submit(false)),
    ),
  );
}

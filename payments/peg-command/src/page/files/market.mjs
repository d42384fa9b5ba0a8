// The lending market (LendingParallel.sol): an account's loan, and the arithmetic of its rules.

import { WEI_PER_SAT, divideUp, formatDecimal } from "./amounts.mjs";
import { callView, rpc, settings } from "./server.mjs";
import { address, readToken } from "./tokens.mjs";

/**
 * `cash` is the stablecoin that the market lends, in its smallest unit. Collateral is in wei.
 * @typedef {object} Loan
 * @property {string} token
 * @property {import("./amounts.mjs").Unit} unit
 * @property {bigint} price Of one bitcoin.
 * @property {bigint} rate The interest per second, in units of 10^-18.
 * @property {bigint} cash The account's balance of that stablecoin.
 * @property {bigint} collateral
 * @property {bigint} debt
 * @property {boolean} isStale Whether the price or the position is too old to show that the loan is safe.
 */

export const MARKET = settings.market ?? "";
/** Loan-to-value ratios in percent: the page's suggestion, the most for a new loan, and the start of liquidation. */
export const [SUGGESTED_LTV, MAX_LTV, LIQUIDATION_LTV] = [40n, 60n, 75n];
const WAD = 10n ** 18n;
const MAX_PRICE_AGE_S = 600;
const YEAR_S = 365n * 24n * 3600n;

/**
 * Twice the gas limits of a full repayment, because the price of gas can rise until then.
 * @type {import("./review.mjs").GasBudget}
 */
export const EXIT_GAS = [1_500_000n, 3_200_000n];

/** The same for collateral without a debt. @type {import("./review.mjs").GasBudget} */
const COLLATERAL_GAS = [120_000n, 180_000n];

/**
 * The gas that an account must keep to get its collateral back, and the purpose in words.
 * @param {string} account
 */
export async function exitReserve(account) {
  if (!MARKET) return undefined;
  const [[collateral], [debt]] = await Promise.all([
    callView(MARKET, "collateralOf(address)", account),
    callView(MARKET, "owedBy(address)", account),
  ]);
  if (collateral < WEI_PER_SAT) return undefined;
  return debt > 0n
    ? { gas: EXIT_GAS, purpose: "repay your loan" }
    : { gas: COLLATERAL_GAS, purpose: "take your collateral back. Do that first, in Borrow" };
}

/**
 * Reads the newest block, because prices and liquidations continue while finality pauses.
 * @param {string} account
 * @returns {Promise<Loan>}
 */
export async function readLoan(account) {
  const [[cash], [feed]] = await Promise.all([callView(MARKET, "cash()"), callView(MARKET, "feed()")]);
  const token = address(cash);
  const [{ unit }, [price, time], [, , rate], [balance], [collateral], [debt], block] = await Promise.all([
    readToken(token),
    callView(address(feed), "latest()"),
    callView(MARKET, "index()"),
    callView(token, "balanceOf(address)", account),
    callView(MARKET, "collateralOf(address)", account),
    callView(MARKET, "owedBy(address)", account),
    rpc("eth_getBlockByNumber", "latest", false),
  ]);
  if (!price) throw new Error("The market has no price of bitcoin yet.");
  // If the operator's node gets no blocks, only the browser's clock shows the age.
  const isStale = Math.max(Number(block.timestamp), Date.now() / 1000) > Number(time) + MAX_PRICE_AGE_S;
  return { token, unit, price, rate, cash: balance, collateral, debt, isStale };
}

/** The debt, rounded up to what a user can type. @param {Loan} loan */
export function roundDebt({ unit, debt }) {
  const cent = 10n ** BigInt(unit.scale - unit.decimals);
  return divideUp(debt, cent) * cent;
}

/** The debt with an hour's interest, for a full repayment. The market takes no more than is owed. @param {Loan} loan */
export const debtInOneHour = ({ debt, rate }) => debt + divideUp(debt * rate * 3600n, WAD);
/** @param {Loan} loan */
export const yearlyRate = ({ rate }) => `${formatDecimal(rate * YEAR_S * 100n + WAD / 200n, 18, 2, 2)} % a year`;
/** The loan-to-value ratio in whole percent. @param {Loan} loan */
export const loanToValue = ({ debt, collateral, price }) =>
  collateral > 0n ? ((debt * 200n * WAD) / (collateral * price) + 1n) / 2n : 0n;
/** The price of bitcoin below which anybody can liquidate the loan. @param {Loan} loan */
export const liquidationPrice = ({ debt, collateral }) => divideUp(debt * 100n * WAD, collateral * LIQUIDATION_LTV);

/**
 * The whole satoshis, in wei, with which the debt has a ratio of `percent`.
 * @param {Loan} loan
 * @param {bigint} percent
 */
export const collateralFor = ({ debt, price }, percent) =>
  divideUp(debt * 100n * WAD, price * percent * WEI_PER_SAT) * WEI_PER_SAT;

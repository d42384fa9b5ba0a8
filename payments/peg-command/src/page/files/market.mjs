// The lending market (LendingParallel.sol): an account's loan, and the arithmetic of its rules.

import { WEI_PER_SAT, decimal, divideUp } from "./amounts.mjs";
import { rpc, settings, view } from "./server.mjs";
import { address, readToken } from "./tokens.mjs";

/**
 * Cash is in the smallest unit of its token, and collateral is in wei.
 * @typedef {object} Loan
 * @property {string} token
 * @property {import("./amounts.mjs").Unit} unit
 * @property {bigint} price Of one bitcoin.
 * @property {bigint} rate The interest per second, in units of 10^-18.
 * @property {bigint} cash The account's own cash.
 * @property {bigint} collateral
 * @property {bigint} debt
 * @property {boolean} isOld Whether the figures are too old to show that the loan is safe.
 */

export const MARKET = settings.market ?? "";
/** Loan-to-value ratios in percent: the page's suggestion, the most for a new loan, and the start of liquidation. */
export const [SUGGESTED, MAX_LOAN, MAX_DEBT] = [40n, 60n, 75n];
const ONE = 10n ** 18n;
const MAX_PRICE_AGE_S = 600;
const YEAR_S = 365n * 24n * 3600n;

/**
 * Twice the gas limits of a full repayment, because the price of gas can rise until then.
 * @type {import("./review.mjs").Budget}
 */
export const EXIT_GAS = [1_500_000n, 3_200_000n];

/** The gas that an account must keep to get its collateral back. @param {string} account */
export const exitGas = async (account) =>
  MARKET && (await view(MARKET, "collateralOf(address)", account))[0] > 0n ? EXIT_GAS : undefined;

/**
 * Reads the newest block, because prices and liquidations continue while finality pauses.
 * @param {string} account
 * @returns {Promise<Loan>}
 */
export async function readLoan(account) {
  const [[cash], [feed]] = await Promise.all([view(MARKET, "cash()"), view(MARKET, "feed()")]);
  const token = address(cash);
  const [{ unit }, [price, time], [, , rate], [own], [collateral], [debt], block] = await Promise.all([
    readToken(token),
    view(address(feed), "latest()"),
    view(MARKET, "index()"),
    view(token, "balanceOf(address)", account),
    view(MARKET, "collateralOf(address)", account),
    view(MARKET, "owedBy(address)", account),
    rpc("eth_getBlockByNumber", "latest", false),
  ]);
  if (!price) throw new Error("The market has no price of bitcoin yet.");
  // If the operator's node gets no blocks, only the browser's clock shows the age.
  const isOld = Math.max(Number(block.timestamp), Date.now() / 1000) > Number(time) + MAX_PRICE_AGE_S;
  return { token, unit, price, rate, cash: own, collateral, debt, isOld };
}

/** The debt, rounded up to what a user can type. @param {Loan} loan */
export function roundDebt({ unit, debt }) {
  const cent = 10n ** BigInt(unit.scale - unit.decimals);
  return divideUp(debt, cent) * cent;
}

/** More than the debt can be in an hour. The market takes only the debt. @param {Loan} loan */
export const debtSoon = ({ debt, rate }) => debt + divideUp(debt * rate * 3600n, ONE);
/** @param {Loan} loan */
export const yearlyRate = ({ rate }) => `${decimal(rate * YEAR_S * 100n + ONE / 200n, 18, 2, 2)} % a year`;
/** The loan-to-value ratio in whole percent. @param {Loan} loan */
export const ratio = ({ debt, collateral, price }) =>
  collateral > 0n ? ((debt * 200n * ONE) / (collateral * price) + 1n) / 2n : 0n;
/** The price of bitcoin below which anybody can liquidate the loan. @param {Loan} loan */
export const liquidationPrice = ({ debt, collateral }) => divideUp(debt * 100n * ONE, collateral * MAX_DEBT);

/**
 * The whole satoshis, in wei, with which the debt has a ratio of `percent`.
 * @param {Loan} loan
 * @param {bigint} percent
 */
export const collateralFor = ({ debt, price }, percent) =>
  divideUp(debt * 100n * ONE, price * percent * WEI_PER_SAT) * WEI_PER_SAT;

// Parses and formats amounts. Every amount is a BigInt of the smallest unit, so no satoshi is rounded away.

/**
 * A unit in which people type amounts.
 * @typedef {object} Unit
 * @property {string} name
 * @property {string[]} spellings In lower case.
 * @property {number} scale The unit equals 10^scale base units, such as wei.
 * @property {number} decimals The most decimals that a user can type.
 */

export const WEI_PER_SAT = 10n ** 10n;
/** @type {Unit} */
export const SAT = { name: "sat", spellings: ["sat", "sats", "satoshi", "satoshis"], scale: 10, decimals: 0 };
/** @type {Unit} */
export const BTC = { name: "BTC", spellings: ["btc", "bitcoin", "bitcoins"], scale: 18, decimals: 8 };

const MAX_LENGTH = 60;
/** @type {Record<string, string>} */
const CURRENCY_SIGNS = { "€": "EUR", $: "USD", "£": "GBP" };

/** @param {number | bigint} satoshis */
export const fromSat = (satoshis) => BigInt(satoshis) * WEI_PER_SAT;
/** @param {bigint} wei */
export const wholeSat = (wei) => wei - (wei % WEI_PER_SAT);
/** @type {(a: bigint, b: bigint) => bigint} */
export const divideUp = (a, b) => (a + b - 1n) / b;

/**
 * Reads an amount above 0. A unit in the text takes the place of the chosen one.
 * @param {string} text
 * @param {Unit} chosen
 * @param {Unit[]} units
 */
export function readAmount(text, chosen, units) {
  const [, sign = "", rest] = /^([€$£]?)(.*)$/s.exec(text.normalize("NFKC").trim()) ?? [];
  const normalized = (rest + sign).replace(/[€$£]$/, (found) => CURRENCY_SIGNS[found]).trim();
  if (!normalized) throw new Error("Enter an amount.");
  const [, number, name] =
    (normalized.length <= MAX_LENGTH && /^([\d.,\s_'’]*[\d.,])\s*(\p{L}*)$/u.exec(normalized)) || [];
  const unit = name ? units.find((it) => it.spellings.includes(name.toLowerCase())) : chosen;
  if (!number || !unit) throw new Error(`Enter a number of ${units.map((it) => it.name).join(" or ")}.`);
  const [whole, rawFraction] = splitDecimal(number, unit);
  const fraction = rawFraction.replace(/0+$/, "");
  if (fraction.length > unit.decimals) {
    throw new Error(
      unit === SAT ? "Satoshis have no decimals. For bitcoin, choose BTC." : `Use at most ${unit.decimals} decimals.`,
    );
  }
  const amount = BigInt(whole + fraction.padEnd(unit.scale, "0"));
  if (amount === 0n) throw new Error("The amount must be above 0.");
  return amount;
}

/**
 * The digits before and after the decimal mark, which is a point or a comma.
 * @param {string} number
 * @param {Unit} unit
 */
function splitDecimal(number, unit) {
  if (/^[1-9]\d{0,2}[.,]\d{3}$/.test(number)) {
    // The page itself writes 1,000 sat and 1.000 BTC. The forms 1.000 sat and 1,000 BTC are ambiguous.
    const digits = number.split(/[.,]/);
    if (number.includes(unit === BTC ? "," : ".")) {
      throw new Error(`${number} can mean two amounts. If you mean ${digits.join("")}, write it without a mark.`);
    }
    return unit === BTC ? digits : [digits.join(""), ""];
  }
  const text = number.replace(/[\s_'’]/g, " ");
  const grouped = /^([1-9]\d{0,2}([ .,])\d{3}(?:\2\d{3})*)(?:(?!\2)[.,](\d*))?$/.exec(text);
  if (grouped) return [grouped[1].replace(/\D/g, ""), grouped[3] ?? ""];
  const simple = /^(\d*)(?:[.,](\d*(?: \d+)*))?$/.exec(text);
  if (!simple) throw new Error("The separators in this amount are unclear. Write only its digits.");
  return [simple[1] || "0", (simple[2] ?? "").replaceAll(" ", "")];
}

/**
 * Writes `amount / 10^scale` with `minDecimals` to `maxDecimals` decimals. Further decimals are cut off.
 * @param {bigint} amount
 * @param {number} scale
 * @param {number} minDecimals
 * @param {number} maxDecimals
 */
export function formatDecimal(amount, scale, minDecimals, maxDecimals) {
  const magnitude = amount < 0n ? -amount : amount;
  const one = 10n ** BigInt(scale);
  const digits = (magnitude % one).toString().padStart(scale, "0").slice(0, maxDecimals);
  const fraction = digits.replace(/0+$/, "").padEnd(minDecimals, "0");
  return `${amount < 0n ? "−" : ""}${(magnitude / one).toLocaleString("en-US")}${fraction && "."}${fraction}`;
}

/**
 * Satoshis, with the thousandths that gas and Lightning need.
 * @param {bigint} wei
 */
export const sat = (wei) => `${formatDecimal(wei, SAT.scale, 0, 3)}\u00a0sat`;
/**
 * A fee, rounded up to a hundredth of a satoshi. Three decimals would look like thousands to many readers.
 * @param {bigint} wei
 */
export const fee = (wei) => sat(divideUp(wei, WEI_PER_SAT / 100n) * (WEI_PER_SAT / 100n));
/** @param {bigint} wei */
export const btc = (wei) => `${formatDecimal(wei, BTC.scale, 8, 8)}\u00a0BTC`;
/**
 * The text for a field, which `readAmount` reads back.
 * @param {bigint} amount
 * @param {Unit} unit
 */
export const formatForInput = (amount, unit) => formatDecimal(amount, unit.scale, 0, unit.decimals).replaceAll(",", "");

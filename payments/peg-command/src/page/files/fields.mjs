// Fields for amounts and texts, and QR codes.

import { BTC, SAT, formatForInput, readAmount } from "./amounts.mjs";
import { h, svgImage } from "./dom.mjs";
import { fetchJson } from "./server.mjs";

const NO_AUTOCORRECT = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

/**
 * @param {string} label
 * @param {string} placeholder
 * @param {number} rows
 */
export function textField(label, placeholder, rows = 2) {
  /** @param {Event} event */
  const keydown = (event) => {
    if (!(event instanceof KeyboardEvent) || event.key !== "Enter") return;
    event.preventDefault();
    input.form?.requestSubmit();
  };
  const input = h("textarea", { ...NO_AUTOCORRECT, placeholder, rows: String(rows), keydown });
  return { input, element: h("label", "field", h("span", "label", label), input) };
}

/**
 * @param {string} label
 * @param {object} [options]
 * @param {import("./amounts.mjs").Unit[]} [options.units]
 * @param {{ label: string, amount: () => bigint | Promise<bigint> }} [options.maxButton] A button that enters the largest amount.
 */
export function amountField(label, { units = [SAT, BTC], maxButton } = {}) {
  const id = label.replace(/\W/g, "");
  const input = h("input", { ...NO_AUTOCORRECT, id, inputmode: "decimal", placeholder: "0" });
  const unitSelect = h("select", { "aria-label": "Unit" }, ...units.map((it) => h("option", "", it.name)));
  const unit = () => units[unitSelect.selectedIndex];
  /** @param {bigint} amount */
  const set = (amount) => {
    input.value = formatForInput(amount > 0n ? amount : 0n, unit());
    input.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const click = async () => maxButton && set(await maxButton.amount());
  const element = h(
    "div",
    "field",
    h(
      "div",
      "spread",
      h("label", { class: "label", for: id }, label),
      maxButton && h("button", { type: "button", class: "link", click }, maxButton.label),
    ),
    h("div", "amount", input, units.length > 1 ? unitSelect : h("span", "", units[0].name)),
  );
  return {
    element,
    input,
    set,
    isEmpty: () => !input.value.trim(),
    read: () => readAmount(input.value, unit(), units),
  };
}

/**
 * @param {string} text
 * @param {string} label
 */
export async function qrCode(text, label) {
  const { size, path } = await fetchJson("wallet/qr", { text });
  return svgImage("qr", size, path, label);
}

// Fields for amounts and texts, and QR codes.

import { BTC, SAT, readAmount, typed } from "./amounts.mjs";
import { h, picture } from "./dom.mjs";
import { ask } from "./server.mjs";

const LITERAL = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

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
  const input = h("textarea", { ...LITERAL, placeholder, rows: String(rows), keydown });
  return { input, element: h("label", "field", h("span", "label", label), input) };
}

/**
 * @param {string} label
 * @param {object} [options]
 * @param {import("./amounts.mjs").Unit[]} [options.units]
 * @param {[string, () => bigint | Promise<bigint>]} [options.most] A button that enters the largest amount.
 */
export function amountField(label, { units = [SAT, BTC], most } = {}) {
  const id = label.replace(/\W/g, "");
  const input = h("input", { ...LITERAL, id, inputmode: "decimal", placeholder: "0" });
  const choice = h("select", { "aria-label": "Unit" }, ...units.map((it) => h("option", "", it.name)));
  const unit = () => units[choice.selectedIndex];
  /** @param {bigint} amount */
  const set = (amount) => {
    input.value = typed(amount > 0n ? amount : 0n, unit());
    input.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const click = async () => most && set(await most[1]());
  const element = h(
    "div",
    "field",
    h(
      "div",
      "spread",
      h("label", { class: "label", for: id }, label),
      most && h("button", { type: "button", class: "link", click }, most[0]),
    ),
    h("div", "amount", input, units.length > 1 ? choice : h("span", "", units[0].name)),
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
  const { size, path } = await ask("wallet/qr", { text });
  return picture("qr", size, path, label);
}

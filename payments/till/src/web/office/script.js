// Progressive enhancement of the back office: copy buttons, confirmations, and the keypad. Each page works without it.

for (const field of document.querySelectorAll("input[data-zone]")) {
  if (field instanceof HTMLInputElement) field.value = Intl.DateTimeFormat().resolvedOptions().timeZone;
}

const showCopyButtons = () => {
  for (const button of document.querySelectorAll("[data-copy]")) button.removeAttribute("hidden");
};
showCopyButtons();
document.addEventListener("live:replaced", showCopyButtons);
// The forms beside a live region stay as they were loaded.
document.addEventListener("live:replaced", () => document.getElementById("outdated")?.removeAttribute("hidden"));

document.querySelector(".other input")?.addEventListener("input", () => {
  const choice = document.querySelector("input[name=wish][value=other]");
  if (choice instanceof HTMLInputElement) choice.checked = true;
});

document.addEventListener("click", async ({ target }) => {
  const button = target instanceof Element ? target.closest("[data-copy]") : null;
  const code = button?.previousElementSibling;
  if (!button || !code) return;
  // Without HTTPS a page has no clipboard, and the selection helps.
  getSelection()?.selectAllChildren(code);
  await navigator.clipboard?.writeText(code.textContent ?? "");
  button.textContent = navigator.clipboard ? "Copied" : "Selected";
});

for (const form of document.querySelectorAll("form[data-send]")) {
  if (form instanceof HTMLFormElement) form.submit();
}

for (const form of document.querySelectorAll("form[data-confirm]")) {
  form.addEventListener("submit", (event) => {
    // The first press shows the consequence, and the second one confirms it.
    if (form.querySelector("[role=alert]")) return;
    event.preventDefault();
    const question = Object.assign(document.createElement("p"), { role: "alert", className: "question" });
    question.textContent = `${form.getAttribute("data-confirm")} Press again to confirm.`;
    form.prepend(question);
  });
}

/** A second click within this time sends no form again. */
const DOUBLE_CLICK_MS = 5000;

for (const form of document.querySelectorAll("form[method=post]:not([data-download])")) {
  let sentAt = -Infinity;
  addEventListener("pageshow", () => (sentAt = -Infinity));
  form.addEventListener("submit", (event) => {
    if (event.timeStamp - sentAt < DOUBLE_CLICK_MS) event.preventDefault();
    if (!event.defaultPrevented) sentAt = event.timeStamp;
  });
}

/**
 * A decimal number in the smallest unit of a currency, or `undefined` if only the shop can read it.
 * @param {string} text
 * @param {number} decimals
 */
const inSmallest = (text, decimals) => {
  const [, whole, part = ""] = /^(\d*)(?:[.,](\d*))?$/.exec(text.trim()) ?? [];
  const isClear = whole !== undefined && part.length <= decimals && !(part.length === 3 && decimals === 3);
  return isClear ? BigInt(whole + part.padEnd(decimals, "0")) : undefined;
};

/** @param {HTMLFormElement} form */
const runPointOfSale = (form) => {
  const [amount, total] = [form.querySelector("input.amount"), form.querySelector("output")];
  if (!(amount instanceof HTMLInputElement) || !total) return;
  const decimals = Number(form.dataset.decimals);
  const counts = [...form.querySelectorAll("input")].filter((field) => field.dataset.price);

  const showTotal = () => {
    const sums = counts.map((field) => {
      const [price, count] = [inSmallest(field.dataset.price ?? "", decimals), inSmallest(field.value, 0)];
      field.closest(".item")?.classList.toggle("chosen", Boolean(count));
      if (count === 0n) return count;
      return price === undefined || count === undefined ? undefined : price * count;
    });
    const parts = [inSmallest(amount.value, decimals), ...sums];
    const goods = parts.reduce((sum, part) => (sum === undefined || part === undefined ? undefined : sum + part));
    const tip = BigInt(String(new FormData(form).get("tip") ?? 0));
    const digits = String(goods && goods + (goods * tip + 50n) / 100n).padStart(decimals + 1, "0");
    const whole = digits.slice(0, digits.length - decimals).replace(/\B(?=(\d{3})+$)/g, "\u202f");
    const part = decimals ? `.${digits.slice(-decimals)}` : "";
    total.textContent = goods ? `${whole}${part}\u00a0${form.dataset.unit}` : "";
  };

  form.addEventListener("input", showTotal);
  let isFirstClick = true;
  form.addEventListener("click", ({ target, detail }) => {
    // The second half of a double tap on "Next sale" lands on this page.
    const isLeftOver = isFirstClick && detail > 1;
    isFirstClick = false;
    if (isLeftOver) return;
    const button = target instanceof Element ? target.closest("button") : null;
    const { key, step } = button?.dataset ?? {};
    const count = button?.closest(".item")?.querySelector("input");
    if (count && step) count.value = String(Math.min(Number(count.max), Math.max(0, Number(count.value) + Number(step))));
    if (key === "") amount.value = amount.value.slice(0, -1);
    const typed = (amount.value.replace(",", ".") || (key === "." ? "0" : "")) + key;
    if (key && (typed.split(".")[1] ?? "").length <= decimals && /^\d{1,12}\.?\d*$/.test(typed)) amount.value = typed;
    showTotal();
  });
  // The keypad replaces the keyboard of a phone.
  amount.inputMode = "none";
  for (const hidden of form.querySelectorAll(".keypad, [data-step]")) hidden.removeAttribute("hidden");
  // The browser's Back button would bring the last sale with its identifier.
  addEventListener("pageshow", (event) => (event.persisted ? location.reload() : showTotal()));
  showTotal();
};

const pointOfSale = document.querySelector("form.pos");
if (pointOfSale instanceof HTMLFormElement) runPointOfSale(pointOfSale);

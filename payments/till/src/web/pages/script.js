// Announces changes, counts down the time, copies texts for wallets, and talks to the web shop around a modal.
// All texts come from the page, so they are in its language.

const REDIRECT_MS = 3000;
const COPIED_MS = 2000;

const isModal = document.documentElement.classList.contains("modal");
let main = /** @type {HTMLElement} */ (document.querySelector("main"));
/** When the countdown ends, on this device's clock. */
let end = deadline(main);

/** @param {HTMLElement} element */
function deadline(element) {
  const left = element.querySelector("[data-left]")?.getAttribute("data-left");
  return left ? Date.now() + 1000 * Number(left) : undefined;
}

/**
 * Tells a screen reader what has happened.
 * @param {string | null | undefined} text
 */
function announce(text) {
  document.getElementById("news")?.replaceChildren(text ?? "");
}

/**
 * Sends one of BTCPay Server's messages to the web shop. They contain nothing that it does not know.
 * @param {unknown} message
 */
function tell(message) {
  if (isModal) parent.postMessage(message, "*");
}

function tellStatus() {
  tell({ invoiceId: main.dataset.invoice, status: main.dataset.status });
}

/** @param {Event} event */
const regionOf = (event) => /** @type {CustomEvent<HTMLElement>} */ (event).detail;

document.addEventListener("live:loaded", (event) => (end = deadline(regionOf(event))));

document.addEventListener("live:replaced", (event) => {
  main = /** @type {HTMLElement} */ (document.querySelector("main"));
  announce((main.querySelector(".notice") ?? main.querySelector("h2"))?.textContent);
  if (main.dataset.status === regionOf(event).dataset.status) return;
  tellStatus();
  // Only after a change, so that the browser's Back button can return to a paid invoice.
  const url = main.dataset.redirect;
  if (url) setTimeout(() => location.assign(url), REDIRECT_MS);
});

function countDown() {
  if (end === undefined) return;
  const seconds = Math.max(0, Math.round((end - Date.now()) / 1000));
  const text = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
  main.querySelector("[data-left]")?.replaceChildren(text);
  // The code must disappear when its time is over.
  if (Date.now() > end + 1000) {
    end = undefined;
    document.dispatchEvent(new Event("live:reload"));
  }
}

/** @param {HTMLElement} button */
async function copy(button) {
  const field = /** @type {HTMLInputElement} */ (document.getElementById(button.dataset.copy ?? ""));
  try {
    await navigator.clipboard.writeText(field.value);
  } catch {
    // Pages without HTTPS have no `clipboard`. If this fails too, the text stays selected.
    field.select();
    if (!document.execCommand("copy")) return;
    button.focus();
  }
  button.classList.add("copied");
  announce(button.dataset.done);
  setTimeout(() => button.classList.remove("copied"), COPIED_MS);
}

document.addEventListener("click", ({ target }) => {
  const button = target instanceof Element ? target.closest("button") : null;
  if (button?.dataset.copy) copy(button);
  if (button?.id === "print") print();
  if (button?.id === "close") tell("close");
});

document.addEventListener("keydown", ({ key }) => {
  if (key === "Escape") tell("close");
});

setInterval(countDown, 500);
tell("loaded");
if (main.dataset.status !== "New") tellStatus();

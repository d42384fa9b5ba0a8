// Shows changes at once, counts down the time, copies texts for wallets, and talks to the web shop around a modal.
// All texts come from the page, so they are in its language.

const RETRY_MS = 5000;
const REDIRECT_MS = 3000;
const COPIED_MS = 2000;

const isModal = document.documentElement.classList.contains("modal");
let main = /** @type {HTMLElement} */ (document.querySelector("main"));
/** The content of the page as the shop has sent it. */
let shown = content(main);
/** When the countdown ends, on this device's clock. */
let end = deadline(main);
/** The number of the newest request for the page. */
let requests = 0;
let retry = 0;
/** @type {EventSource | undefined} */
let changes;

/**
 * The markup without the countdown, which differs in each answer.
 * @param {HTMLElement} element
 */
function content(element) {
  const copy = /** @type {HTMLElement} */ (element.cloneNode(true));
  copy.querySelector("[data-left]")?.remove();
  return copy.outerHTML;
}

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

/**
 * Shows new content. The focus and the typed texts stay.
 * @param {HTMLElement} next
 */
function replace(next) {
  const [old, focus] = [main, document.activeElement?.id];
  shown = content(next);
  old.replaceWith(next);
  main = next;
  for (const field of old.querySelectorAll("input")) {
    const same = document.getElementById(field.id);
    if (same instanceof HTMLInputElement && field.value !== field.defaultValue) same.value = field.value;
  }
  const first = main.querySelector("[autofocus]");
  (first instanceof HTMLElement ? first : document.getElementById(focus ?? ""))?.focus();
  announce((main.querySelector(".notice") ?? main.querySelector("h2"))?.textContent);
  if (main.dataset.status !== old.dataset.status) tellStatus();
  if (!main.dataset.changes) changes?.close();
  // Only after a change, so that the browser's Back button can return to a paid invoice.
  const url = main.dataset.redirect;
  if (url) setTimeout(() => location.assign(url), REDIRECT_MS);
}

async function reload() {
  const request = ++requests;
  const text = await fetch(location.href)
    .then((answer) => (answer.status < 500 ? answer.text() : ""))
    .catch(() => "");
  if (request !== requests) return;
  const page = new DOMParser().parseFromString(text, "text/html");
  const next = page.querySelector("main");
  if (next) {
    [document.title, end] = [page.title, deadline(next)];
    if (content(next) !== shown) replace(next);
  }
  clearTimeout(retry);
  if (!next || main.querySelector("[data-retry]")) retry = window.setTimeout(reload, RETRY_MS);
}

function listen() {
  if (!main.dataset.changes) return;
  const source = new EventSource(main.dataset.changes);
  // A connection that was interrupted may have missed a change.
  source.onopen = source.onmessage = reload;
  // The browser gives up after an error of the proxy, as during a restart of the shop.
  source.onerror = () => {
    if (source.readyState === EventSource.CLOSED) setTimeout(() => reload().then(listen), RETRY_MS);
  };
  changes = source;
}

function countDown() {
  if (end === undefined) return;
  const seconds = Math.max(0, Math.round((end - Date.now()) / 1000));
  const text = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
  main.querySelector("[data-left]")?.replaceChildren(text);
  // The code must disappear when its time is over.
  if (Date.now() > end + 1000) {
    end = undefined;
    reload();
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
listen();
tell("loaded");
if (main.dataset.status !== "New") tellStatus();

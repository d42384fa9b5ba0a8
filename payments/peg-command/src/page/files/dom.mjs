// DOM helpers and shared components. Text always becomes a text node, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | boolean | undefined | ((event: Event) => unknown)>} Attributes */

const SVG = "http://www.w3.org/2000/svg";
/** SVG path data for a view box of 24 by 24. */
const ICONS = {
  home: "M4 11l8-7 8 7v8a1 1 0 0 1-1 1h-4v-6H9v6H5a1 1 0 0 1-1-1z",
  pay: "M7 17L17 7M9 7h8v8",
  request: "M17 7L7 17M15 17H7V9",
  deposit: "M12 4v11M7.5 10.5L12 15l4.5-4.5M5 20h14",
  withdraw: "M12 15V4M7.5 8.5L12 4l4.5 4.5M5 20h14",
  borrow: "M3 9l9-5 9 5zM6 12v5M12 12v5M18 12v5M4 20h16",
  reserves: "M12 3l8 3v6c0 4.5-3.2 7.8-8 9-4.8-1.2-8-4.5-8-9V6zM9 12l2 2 4-4",
  private: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3M12 15v1",
  lightning: "M13 3L5 14h6l-1 7 8-11h-6z",
  back: "M9 14L4 9l5-5M4 9h10a5.5 5.5 0 0 1 0 11h-3",
  check: "M5 12.5l4.5 4.5L19 7.5",
  cross: "M6 6l12 12M18 6L6 18",
  clock: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 7v5l3 2",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  wallet: "M4 7a2 2 0 0 1 2-2h11v3M4 7v11a2 2 0 0 0 2 2h14V8H5a1 1 0 0 1-1-1zM16 14h.5",
  flask: "M9 3h6M10 3v6l-5 9a2 2 0 0 0 2 3h10a2 2 0 0 0 2-3l-5-9V3M7.5 15h9",
};
/** @typedef {keyof typeof ICONS} Icon */

/**
 * An element. An attribute whose value is a function listens to the event of that name.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes | string} attributes A string is the class.
 * @param {...Child} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  const all = typeof attributes === "string" ? { class: attributes || undefined } : attributes;
  for (const [name, value] of Object.entries(all)) {
    if (typeof value === "function") element.addEventListener(name, value);
    else if (value !== false && value !== undefined) element.setAttribute(name, value === true ? "" : value);
  }
  setChildren(element, ...children);
  return element;
}

/**
 * Replaces the children of an element.
 * @param {Element} element
 * @param {...Child} children
 */
export function setChildren(element, ...children) {
  element.replaceChildren(...children.flatMap((it) => (it ? [it] : [])));
}

/**
 * An SVG image with one path.
 * @param {string} name Its class.
 * @param {number} size
 * @param {string} pathData
 * @param {string} [label] Screen readers skip a picture without one.
 */
export function svgImage(name, size, pathData, label) {
  const [svg, path] = [document.createElementNS(SVG, "svg"), document.createElementNS(SVG, "path")];
  const aria = label ? { role: "img", "aria-label": label } : { "aria-hidden": "true" };
  for (const [key, value] of Object.entries({ class: name, viewBox: `0 0 ${size} ${size}`, ...aria })) {
    svg.setAttribute(key, value);
  }
  path.setAttribute("d", pathData);
  svg.append(path);
  return svg;
}

/** @param {Icon} name */
export const icon = (name) => svgImage("icon", 24, ICONS[name]);
/** @param {string} text */
export const abbreviate = (text) => `${text.slice(0, 6)}…${text.slice(-4)}`;
/** @type {(count: number, noun: string) => string} */
export const pluralize = (count, noun) => `${count.toLocaleString("en-US")} ${noun}${count === 1 ? "" : "s"}`;
/** @param {number | bigint} seconds Unix time. */
export const date = (seconds) =>
  new Date(Number(seconds) * 1000).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
/**
 * Formats a timestamp of today as a time, and any other as a date.
 * @param {number} seconds Unix time.
 */
export function timeOrDate(seconds) {
  const time = new Date(seconds * 1000);
  const isToday = time.toDateString() === new Date().toDateString();
  return time.toLocaleString(undefined, isToday ? { timeStyle: "short" } : { dateStyle: "medium" });
}
/** @type {(...children: Child[]) => HTMLElement} */
export const card = (...children) => h("section", "card", ...children);
/** @type {(kind: "info" | "good" | "warn" | "bad", ...children: Child[]) => HTMLElement} */
export const notice = (kind, ...children) => h("div", `notice ${kind}`, ...children);
/** @type {(title: string, lead?: string) => HTMLElement} */
export const heading = (title, lead) =>
  h("header", "heading", h("h1", { tabindex: "-1" }, title), lead && h("p", "soft", lead));

/**
 * A message of a server or a wallet as a sentence.
 * @param {unknown} error
 */
export function toSentence(error) {
  const text = error instanceof Object && "message" in error ? String(error.message) : String(error);
  return text.charAt(0).toUpperCase() + text.slice(1) + (/[.?]$/.test(text) ? "" : ".");
}

/**
 * A description list of names and values. Falsy rows are skipped.
 * @param {...([string, Child] | false | "" | null | undefined)} rows
 */
export function factList(...rows) {
  return h("dl", "facts", ...rows.map((row) => row && h("div", "", h("dt", "", row[0]), h("dd", "", row[1]))));
}

/**
 * A text that a button copies.
 * @param {string} label
 * @param {string} text
 */
export function copyable(label, text) {
  const [code, result] = [h("code", "", text), h("span", { class: "copied", role: "status" })];
  const click = async () => {
    try {
      await navigator.clipboard.writeText(text);
      result.textContent = "Copied";
    } catch {
      // Without HTTPS, browsers offer no clipboard.
      getSelection()?.selectAllChildren(code);
      result.textContent = "Selected";
    }
    setTimeout(() => (result.textContent = ""), 2000);
  };
  const button = h("button", { type: "button", class: "round", "aria-label": `Copy: ${label}`, click }, icon("copy"));
  return h("div", "copyable", h("div", "", h("span", "label", label, result), code), button);
}

/**
 * The stages of a process.
 * @param {string[]} names
 * @param {number} done The number of completed stages.
 * @param {Child} [detail] What happens in the present stage.
 */
export function stepper(names, done, detail) {
  const items = names.map((name, index) => {
    const attributes = { class: index < done ? "done" : undefined, "aria-current": index === done && "step" };
    const text = h("div", "", name, index === done && detail && h("p", "soft", detail));
    return h("li", attributes, h("span", "dot", index < done && icon("check")), text);
  });
  return h("ol", "stages", ...items);
}

/**
 * A bar that is filled to `percent`.
 * @param {number} percent
 * @param {string} kind Its class.
 * @param {string} label
 */
export function progressBar(percent, kind, label) {
  const filled = h("span");
  filled.style.width = `${Math.max(0, Math.min(100, percent))}%`;
  return h("div", { class: `bar ${kind}`, role: "img", "aria-label": label }, filled);
}

/**
 * A form whose button runs `action` once at a time, and which shows the action's error.
 * @param {string} label
 * @param {() => unknown} action
 * @param {...Child} fields
 */
export function form(label, action, ...fields) {
  const [button, errorText] = [h("button", "button primary", label), h("p", { class: "problem", role: "alert" })];
  // The second half of a double click on "Review" can land on the next view's "Pay now".
  button.addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
  /** @param {Event} event */
  const submit = async (event) => {
    event.preventDefault();
    // A disabled button would lose the keyboard's focus.
    if (button.ariaBusy) return;
    [button.ariaBusy, errorText.textContent] = ["true", ""];
    try {
      await action();
    } catch (error) {
      errorText.textContent = toSentence(error);
    }
    button.ariaBusy = null;
  };
  return h("form", { submit, novalidate: true }, ...fields, errorText, button);
}

/**
 * Like a form without fields, for an action that is not the main one.
 * @param {string} label
 * @param {() => unknown} action
 */
export function secondaryButton(label, action) {
  const element = form(label, action);
  element.querySelector("button")?.classList.remove("primary");
  return element;
}

/**
 * A box with tools, such as the faucet, that only a test network has.
 * @param {...Child} children
 */
export const testnetPanel = (...children) =>
  h("aside", "aid", h("p", "label", icon("flask"), "Test network"), ...children);

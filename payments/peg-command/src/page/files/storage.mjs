// JSON values in `localStorage`. They are only a convenience: the chain has all that money depends on.

import { settings } from "./server.mjs";

/** @param {string} name */
const key = (name) => `warpline ${settings.chain_id} ${name}`;

/**
 * @param {string} name
 * @returns {any} `null` if nothing is stored.
 */
export function loadLocal(name) {
  try {
    return JSON.parse(localStorage.getItem(key(name)) ?? "null");
  } catch {
    return null;
  }
}

/**
 * @param {string} name
 * @param {unknown} value
 */
export function saveLocal(name, value) {
  try {
    localStorage.setItem(key(name), JSON.stringify(value));
  } catch {
    // The storage is full or forbidden, and the page works without it.
  }
}

// What the page knows about the account and the peg, and the loop that keeps it up to date.

import { h, setChildren, toSentence } from "./dom.mjs";
import { withNewerEvents, withOlderEvents } from "./events.mjs";
import { readLoan } from "./market.mjs";
import { callView, fetchJson, rpc, settings } from "./server.mjs";
import { loadLocal, saveLocal } from "./storage.mjs";
import { readHoldings } from "./tokens.mjs";

/**
 * Amounts in strings are wei, and amounts in numbers are satoshis.
 * @typedef {{ block: number, balance: string, nonce: number }} AccountState
 * @typedef {{ id: string, lock: string, refund: string, terms: Record<"hash" | "amount" | "deadline", string> }} Swap
 * @typedef {{ reason: string, message: string, state?: string, transaction?: string, received_sat?: number,
 *   needed_sat?: number }} PegProgress
 *
 * @typedef {object} Entry One change of the balance.
 * @property {"deposit" | "sent" | "received" | "other"} kind
 * @property {number} block
 * @property {number} time
 * @property {string} change
 * @property {string} fee
 * @property {boolean} has_failed
 * @property {{ hash: string, to: string | null, nonce: string, value: string, input: string } | null} transaction
 * @property {string | null} [other] The other account.
 * @property {Swap | null} [swap]
 * @property {{ id: number, address: string, max_fee_sat: number } | null} [withdrawal]
 *
 * @typedef {object} Deposit
 * @property {string} payment
 * @property {number} amount_sat
 * @property {number | null} credit_sat
 * @property {number | null} missing_blocks
 * @property {PegProgress | null} waits
 *
 * @typedef {object} Status The used members of the operator's `/status`.
 * @property {string} operator
 * @property {{ threshold: number, keys: string[] }} operators
 * @property {number} handovers
 * @property {{ outpoint: string, value: number }} treasury
 * @property {number | null} owed
 * @property {{ block: number, hash: string } | null} last_anchor
 * @property {number} last_sweep
 * @property {number} bitcoin_block
 * @property {number | null} chain_block
 * @property {string | null} not_signing
 * @property {string | null} stalled
 * @property {boolean} is_stopped
 * @property {{ min_peg_in: number, max_peg_in: number, max_treasury: number }} limits
 * @property {Record<"withdrawal_fee_sat" | "deposit_fee_sat" | "min_deposit_sat" | "max_withdrawal_sat"
 *   | "available_today_sat", number> | null} quote
 */

/** @typedef {(root: HTMLElement, session: Session, query: URLSearchParams) => void} View Fills `root`. */

/** The states of a swap in its contract. Any larger number is the preimage of a paid invoice. */
export const [UNKNOWN, LOCKED, REFUNDED] = [0n, 1n, 2n];

const TICK_MS = 1000;
/** The ticks between two polls of the peg and the tokens, which are expensive for the operator. */
const [BUSY_TICKS, IDLE_TICKS] = [2, 15];

/** Whether no sweep will ever take a deposit, so that its owner must reclaim it. @param {Deposit} deposit */
export const isStranded = ({ waits }) => ["size", "late", "retired"].includes(waits?.reason ?? "");

/** One account of one wallet. */
export class Session {
  /** @type {Entry[]} Newest first. */
  entries = [];
  /** @type {AccountState | undefined} The state before the oldest entry. */
  oldest;
  /** @type {AccountState | undefined} */
  newest;
  /** Whether the node lacks the states before `oldest`. */
  lacksStates = false;
  /** @type {import("./events.mjs").EventRange | undefined} */
  events;
  /** The nonce of the next transaction, after those that wait for a block. */
  nextNonce = 0;
  /** @type {Deposit[]} */
  deposits = [];
  /** @type {Map<number, PegProgress>} */
  requests = new Map();
  /** @type {Map<string, { swap: Swap, state: bigint }>} */
  swaps = new Map();
  /** The time of the newest block, while a swap is locked. */
  time = 0n;
  /** @type {import("./tokens.mjs").Holding[]} */
  tokens = [];
  /** @type {import("./market.mjs").Loan | undefined} */
  loan;

  /**
   * @param {import("./wallets.mjs").Wallet} wallet
   * @param {string} account
   */
  constructor(wallet, account) {
    this.wallet = wallet;
    this.account = account;
  }

  get balance() {
    return BigInt(this.newest?.balance ?? 0);
  }

  get hasPending() {
    return this.newest !== undefined && this.nextNonce > this.newest.nonce;
  }

  /** The entries and the events are both loaded for all blocks after this one, as far as the node has them. */
  get horizon() {
    const ofEntries = this.lacksStates ? 0 : (this.oldest?.block ?? 0);
    const ofEvents = this.events?.is_pruned ? 0 : (this.events?.from ?? 0);
    return Math.max(ofEntries, ofEvents);
  }

  get isPruned() {
    return this.lacksStates || Boolean(this.events?.is_pruned);
  }

  /** Whether a deposit or a withdrawal is under way. */
  get isBusy() {
    return this.deposits.some((it) => it.missing_blocks !== 0) || this.#openRequests().length > 0;
  }

  /** Reads the new blocks. Returns whether the account has changed. */
  async pollHistory() {
    const [known, { account }] = [this.newest, this];
    let history = await fetchJson("wallet/history", { account, after: known?.block ?? 0 });
    // The answer does not continue the known history if many entries are new, or if there was a reorg.
    const isContiguous = JSON.stringify(history.from) === JSON.stringify(known);
    if (known && !isContiguous) history = await fetchJson("wallet/history", { account, after: 0 });
    this.nextNonce = Number(await rpc("eth_getTransactionCount", account, "pending"));
    if (!isContiguous) [this.entries, this.oldest, this.lacksStates] = [[], history.from, history.is_pruned];
    [this.entries, this.newest, this.account] = [[...history.entries, ...this.entries], history.to, history.account];
    await this.#pollSwaps();
    return !isContiguous || history.entries.length > 0;
  }

  async readOlder() {
    await inTurn(async () => {
      const { account, events, horizon } = this;
      if (this.oldest?.block === horizon && !this.lacksStates) {
        const history = await fetchJson("wallet/history", { account, after: 0, up_to: horizon });
        this.entries = [...this.entries, ...history.entries];
        this.oldest = history.from;
        this.lacksStates = history.is_pruned;
      }
      if (events?.from === horizon && !events.is_pruned) this.events = await withOlderEvents(account, events);
    });
    await refresh();
  }

  /** Reads the events up to the block of the balance, so that each transaction of the account has its entry. */
  async pollEvents() {
    if (this.newest) this.events = await withNewerEvents(this.account, this.events, this.newest.block);
  }

  /** Asks for the progress of deposits and withdrawals. */
  async pollPeg() {
    this.deposits = await fetchJson("wallet/deposits", { account: this.account });
    for (const { id, hash } of this.#openRequests()) {
      /** @type {PegProgress} */
      const request = loadLocal(`request ${hash}`) ?? (await fetchJson(`requests/${id}`));
      // The operator knows the received amount only until the user spends it.
      if (request.received_sat) saveLocal(`request ${hash}`, request);
      this.requests.set(id, request);
    }
  }

  async pollTokens() {
    this.tokens = await readHoldings(this.account);
    // An error only marks the loan as stale here. The Borrow view shows the cause.
    if (settings.market)
      this.loan = await readLoan(this.account).catch(() => this.loan && { ...this.loan, isStale: true });
  }

  #openRequests() {
    const all = this.entries.flatMap((it) =>
      it.withdrawal ? [{ id: it.withdrawal.id, hash: it.transaction?.hash }] : [],
    );
    return all.filter(({ id }) => !["paid", "cancelled"].includes(this.requests.get(id)?.state ?? ""));
  }

  /**
   * Saves a swap before its HTLC is funded. Its refund then stays available when the loaded history lacks the entry.
   * @param {Swap} swap
   */
  saveSwap(swap) {
    saveLocal(`swaps ${this.account}`, [...this.#savedSwaps().filter((it) => it.id !== swap.id), swap]);
  }

  /** @returns {Swap[]} */
  #savedSwaps() {
    return loadLocal(`swaps ${this.account}`) ?? [];
  }

  async #pollSwaps() {
    const all = [...this.#savedSwaps(), ...this.entries.flatMap((it) => (it.swap && !it.has_failed ? [it.swap] : []))];
    const isOpen = (/** @type {Swap} */ swap) => (this.swaps.get(swap.id)?.state ?? UNKNOWN) <= LOCKED;
    const open = all.filter(isOpen);
    if (open.length === 0) return;
    this.time = BigInt((await rpc("eth_getBlockByNumber", "latest", false)).timestamp);
    const states = await callView(settings.swap, "statesOf(bytes32[])", 32, open.length, ...open.map((it) => it.id));
    // The first two words are the offset and the length of the array.
    open.forEach((swap, index) => this.swaps.set(swap.id, { swap, state: states[index + 2] }));
    const hasExpiredUnfunded = (/** @type {Swap} */ swap) =>
      this.swaps.get(swap.id)?.state === UNKNOWN && this.time > BigInt(swap.terms.deadline);
    saveLocal(
      `swaps ${this.account}`,
      this.#savedSwaps().filter((it) => isOpen(it) && !hasExpiredUnfunded(it)),
    );
  }
}

export const state = {
  /** @type {Session | undefined} */
  session: undefined,
  /** @type {Status | undefined} */
  status: undefined,
  /** Why the figures may be out of date. */
  problem: "",
};

/** @type {WeakMap<Element, () => void>} */
const renderers = new WeakMap();

/**
 * An element that shows the result of `render`, and renders again after each `redraw` while it is in the page.
 * Each call of `render` must make new nodes.
 * @param {() => import("./dom.mjs").Child[]} render
 * @param {import("./dom.mjs").Attributes} attributes
 */
export function live(render, attributes = {}) {
  const element = h("div", { class: "live", ...attributes });
  const controls = () => [...element.querySelectorAll("a, button")];
  let shownHtml = "";
  const draw = () => {
    const next = h("div", "", ...render());
    // Drawing the same again would remove a selection, or the error of a form.
    if (next.innerHTML === shownHtml) return;
    const focused = controls().find((it) => it === document.activeElement);
    shownHtml = next.innerHTML;
    setChildren(element, ...next.childNodes);
    const name = (/** @type {Element} */ it) => it.getAttribute("href") ?? it.ariaLabel ?? it.textContent;
    const same = focused && controls().find((it) => name(it) === name(focused));
    if (same instanceof HTMLElement) same.focus({ preventScroll: true });
  };
  draw();
  renderers.set(element, draw);
  return element;
}

export function redraw() {
  for (const element of document.querySelectorAll(".live")) renderers.get(element)?.();
}

/** @type {Promise<unknown>} */
let updates = Promise.resolve();

/**
 * Runs updates one after the other, so that none overwrites a newer one.
 * @param {() => Promise<void>} update
 */
function inTurn(update) {
  const result = updates.then(update);
  updates = result.catch(() => {});
  return result;
}

/**
 * Updates the state.
 * @param {boolean} isFull Whether to poll the peg and the tokens although the account has not changed.
 */
export function refresh(isFull = true) {
  return inTurn(async () => {
    try {
      const { session } = state;
      const hasChanged = await session?.pollHistory();
      if (hasChanged) redraw();
      if (isFull || hasChanged) {
        const pollStatus = async () => void (state.status = await fetchJson("status"));
        // A slow or failing answer must not hide the others, such as a loan that is close to its liquidation.
        const polls = [pollStatus(), session?.pollPeg(), session?.pollTokens(), session?.pollEvents()];
        const results = await Promise.allSettled(polls.map((poll) => poll?.then(redraw)));
        const failure = results.find((it) => it.status === "rejected");
        if (failure) throw failure.reason;
      }
      state.problem = "";
    } catch (error) {
      state.problem = toSentence(error);
    }
    redraw();
  });
}

/** Polls the chain for as long as the page is open. */
export async function pollForever() {
  for (let tick = 0; ; tick++) {
    const isBusy = state.problem || state.session?.isBusy || location.hash === "#deposit";
    if (!document.hidden || tick === 0) await refresh(tick % (isBusy ? BUSY_TICKS : IDLE_TICKS) === 0);
    await new Promise((resolve) => setTimeout(resolve, TICK_MS));
  }
}

// The choice of a wallet and its account.

import { abbreviate, card, copyable, h, heading, icon, secondaryButton, setChildren, toSentence } from "./dom.mjs";
import { settings } from "./server.mjs";
import { Session, live, refresh, state } from "./state.mjs";
import { loadLocal, saveLocal } from "./storage.mjs";
import { request, wallets } from "./wallets.mjs";

/** @typedef {import("./wallets.mjs").Wallet} Wallet */

/** The providers that have a listener for `accountsChanged`. */
const subscribedProviders = new WeakSet();

/**
 * @param {Wallet | undefined} wallet
 * @param {string} [account]
 */
function selectAccount(wallet, account) {
  state.session = wallet && account ? new Session(wallet, account) : undefined;
  saveLocal("wallet", state.session?.wallet.id ?? null);
  if (wallet && !subscribedProviders.has(wallet.provider)) {
    subscribedProviders.add(wallet.provider);
    wallet.provider.on?.("accountsChanged", (/** @type {string[]} */ [chosen]) => {
      const { session } = state;
      const isOther = session?.account.toLowerCase() !== chosen?.toLowerCase();
      if (session?.wallet.provider === wallet.provider && isOther) selectAccount(wallet, chosen);
    });
  }
  if (location.hash === "#account") location.hash = "#home";
  else dispatchEvent(new HashChangeEvent("hashchange"));
  refresh();
}

/** Continues with the wallet of the last visit, if that needs no prompt. */
export async function reconnect() {
  const wallet = wallets().find((it) => it.id === loadLocal("wallet"));
  if (!wallet || state.session) return;
  const [account] = await request(wallet, "eth_accounts").catch(() => []);
  if (account && !state.session) selectAccount(wallet, account);
}

function walletPicker() {
  const errorText = h("p", { class: "problem", role: "alert" });
  /** @param {Wallet} wallet */
  const walletButton = (wallet) => {
    const click = async () => {
      try {
        const [account] = await request(wallet, "eth_requestAccounts");
        if (!account) throw new Error("The wallet offers no account. Unlock it, and try again.");
        selectAccount(wallet, account);
      } catch (error) {
        errorText.textContent = toSentence(error);
      }
    };
    const image = wallet.image ? h("img", { src: wallet.image, alt: "" }) : icon(wallet.isTest ? "flask" : "wallet");
    const detail = wallet.isTest ? `${abbreviate(wallet.id)} · not private` : "Your keys stay in this wallet";
    return h(
      "button",
      { class: "row", click },
      h("span", "mark", image),
      h("span", "what", wallet.name, h("small", "", detail)),
    );
  };
  const noWalletHint =
    "This browser has no wallet. Install one for Ethereum, such as MetaMask or Rabby, and reload the page. On a phone, open the page in the browser of your wallet app.";
  const list = live(() => [
    ...wallets().map(walletButton),
    wallets().every((it) => it.isTest) && h("p", "soft small", noWalletHint),
  ]);
  return [list, errorText];
}

/** @param {HTMLElement} root */
export function connectView(root) {
  setChildren(
    root,
    heading(
      "Your bitcoin, ready to spend",
      "Deposit bitcoin, pay people and shops on this chain, and withdraw to any bitcoin address.",
    ),
    card(h("h2", "", "Choose a wallet"), ...walletPicker()),
    h(
      "p",
      "soft small centre",
      "Operators hold the bitcoin of this chain, and its code has not been audited. ",
      h("a", { href: "#reserves" }, "See whom you trust"),
    ),
  );
}

/** @type {import("./state.mjs").View} */
export function accountView(root, session) {
  setChildren(
    root,
    heading("Your account", `${session.wallet.name}, on the chain ${settings.chain_id}`),
    card(
      live(() => [copyable("Account", session.account)]),
      secondaryButton("Disconnect", () => selectAccount(undefined)),
    ),
    card(
      h("h2", "", "Backup"),
      h(
        "p",
        "",
        session.wallet.isTest
          ? "A test account needs no backup: its key is public, and anybody can spend from it."
          : "Your backup is the seed phrase of your wallet app. With it, any browser shows your coins, stablecoins and " +
              "loans again. Nobody can recover them without it. This browser keeps only the names and notes of payments.",
      ),
      settings.pool && h("p", "soft", "If you use a private balance, also export its view key in Private."),
    ),
    card(h("h2", "", "Change the wallet"), ...walletPicker()),
  );
}

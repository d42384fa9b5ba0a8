// Shows an invoice in a frame above a web shop's page. `window.btcpay` has the functions and passes on the
// messages that BTCPay Server's plugins use. A message is for the display only: a webhook tells what was paid.
(() => {
  if ("btcpay" in window) return;

  /** @typedef {string | { paymentMethodId?: string }} Choice The payment method that the page shows first. */

  const script = document.currentScript;
  // The shop can be below a path.
  let shop = script instanceof HTMLScriptElement ? new URL("..", script.src).href : "";
  /** @type {HTMLIFrameElement | undefined} */
  let frame;
  /** @type {Element | null} */
  let focused = null;
  /** @type {{ enter?: () => void, leave?: () => void, message?: (event: MessageEvent) => void }} */
  const listeners = {};

  /** Loads an invoice. The frame appears when its page reports `loaded`.
   * @param {string} id
   * @param {Choice} [choice] */
  const appendInvoiceFrame = (id, choice) => {
    const method = typeof choice === "string" ? choice : choice?.paymentMethodId;
    const path = (method ? [id, method] : [id]).map(encodeURIComponent).join("/");
    frame?.remove();
    frame = document.createElement("iframe");
    frame.name = "btcpay";
    frame.title = "Bitcoin";
    frame.allow = "clipboard-write *";
    // A frame with another colour scheme than its page is not transparent.
    frame.style.cssText = `display: none; position: fixed; inset: 0; width: 100%; height: 100%; max-width: none;
      margin: 0; border: 0; z-index: 2147483647; color-scheme: normal`;
    frame.src = `${shop.replace(/\/+$/, "")}/i/${path}?view=modal`;
    document.body.append(frame);
  };

  const showFrame = () => {
    if (frame?.style.display !== "none") return;
    listeners.enter?.();
    focused = document.activeElement;
    frame.style.display = "block";
    frame.focus();
  };

  const hideFrame = () => {
    if (!frame) return;
    const closed = frame;
    frame = undefined;
    closed.remove();
    if (focused instanceof HTMLElement) focused.focus();
    listeners.leave?.();
  };

  window.addEventListener("message", (event) => {
    // The origin would not do: the API's address redirects to that of the pages.
    if (!frame || event.source !== frame.contentWindow) return;
    if (event.data === "loaded") showFrame();
    if (event.data === "close") hideFrame();
    listeners.message?.(event);
  });

  const btcpay = {
    showFrame,
    hideFrame,
    showInvoice: appendInvoiceFrame,
    appendInvoiceFrame,
    /** @param {string} id
     * @param {Choice} [choice] */
    appendAndShowInvoiceFrame(id, choice) {
      appendInvoiceFrame(id, choice);
      showFrame();
    },
    /** @param {string} url */
    setApiUrlPrefix(url) {
      shop = url;
    },
    /** @param {() => void} listener */
    onModalWillEnter(listener) {
      listeners.enter = listener;
    },
    /** @param {() => void} listener */
    onModalWillLeave(listener) {
      listeners.leave = listener;
    },
    /** @param {(event: MessageEvent) => void} listener */
    onModalReceiveMessage(listener) {
      listeners.message = listener;
    },
  };
  Object.assign(window, { btcpay });
})();

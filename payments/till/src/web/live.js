// Keeps an open page true. Each element with `data-changes` is a *region*, and that attribute names the event stream of
// the page's subject. At each event, the page loads itself in the background, and replaces the regions that differ.
// While that fails, the root element has the class `offline`, and the element `#offline` shows its `data-text`.
//
// The page's own script hears `live:loaded` with each fetched region, and `live:replaced` with each old one. It can ask
// for a load with `live:reload`.
{
  const REGION = "[data-changes]";
  const RETRY_MS = 5000;
  /** A connection can break without an error, so the page also loads itself at this interval. */
  const CHECK_MS = 60_000;
  const TIMEOUT_MS = 15_000;

  /**
   * The markup without the parts that differ in each answer.
   * @param {Element} region
   */
  const content = (region) => {
    const copy = /** @type {Element} */ (region.cloneNode(true));
    for (const part of copy.querySelectorAll("[data-left], [name=once]")) part.remove();
    // The answer to a refused form has the typed text. Replacing it for that would disturb the user's correction.
    for (const field of copy.querySelectorAll("input:not([readonly], [type=hidden])")) field.removeAttribute("value");
    return copy.outerHTML;
  };

  /** The content of each region as the shop has sent it, by its id. */
  const shown = new Map([...document.querySelectorAll(REGION)].map((it) => [it.id, content(it)]));
  /** @type {EventSource | undefined} */
  let stream;
  let timer = 0;
  let isLoading = false;
  let isOutdated = false;

  /** @type {(name: string, detail: Element) => boolean} */
  const emit = (name, detail) => document.dispatchEvent(new CustomEvent(name, { detail }));

  /**
   * The focus and the typed texts stay.
   * @type {(old: Element, next: Element) => void}
   */
  const replace = (old, next) => {
    const focus = old.contains(document.activeElement) ? document.activeElement?.id : undefined;
    shown.set(next.id, content(next));
    old.replaceWith(next);
    for (const field of old.querySelectorAll("input")) {
      const same = document.getElementById(field.id);
      if (same instanceof HTMLInputElement && field.value && !field.readOnly) same.value = field.value;
    }
    const first = next.querySelector("[autofocus]");
    (first instanceof HTMLElement ? first : document.getElementById(focus ?? ""))?.focus();
    emit("live:replaced", old);
  };

  /** Returns whether the shop has answered with this page. */
  const load = async () => {
    const options = { headers: { "x-background": "1" }, signal: AbortSignal.timeout(TIMEOUT_MS) };
    const text = await fetch(location.href, options)
      .then((answer) => (answer.ok ? answer.text() : ""))
      .catch(() => "");
    const page = new DOMParser().parseFromString(text, "text/html");
    const regions = page.querySelectorAll(REGION);
    for (const next of regions) {
      const old = document.getElementById(next.id);
      emit("live:loaded", next);
      if (old && content(next) !== shown.get(next.id)) replace(old, next);
    }
    if (regions.length > 0) document.title = page.title;
    return regions.length > 0;
  };

  /** Runs one load at a time. An event during a load causes one more. */
  const reload = async () => {
    isOutdated = true;
    if (isLoading) return;
    isLoading = true;
    clearTimeout(timer);
    let isOnline = true;
    while (isOutdated) {
      isOutdated = false;
      isOnline = await load();
    }
    isLoading = false;
    document.documentElement.classList.toggle("offline", !isOnline);
    const notice = document.getElementById("offline");
    const text = isOnline ? "" : (notice?.dataset.text ?? "");
    if (notice && notice.textContent !== text) notice.textContent = text;
    const isPolling = !isOnline || stream?.readyState !== EventSource.OPEN || document.querySelector("[data-retry]");
    if (!document.hidden) timer = window.setTimeout(follow, isPolling ? RETRY_MS : CHECK_MS);
  };

  const follow = () => {
    // A browser gives a stream up after an error of the proxy, as during a restart of the shop.
    if (stream && stream.readyState !== EventSource.CLOSED) return void reload();
    stream = new EventSource(document.querySelector(REGION)?.getAttribute("data-changes") ?? "");
    // A connection that was interrupted may have missed a change.
    stream.onopen = stream.onmessage = stream.onerror = reload;
  };

  if (shown.size > 0) {
    document.addEventListener("live:reload", reload);
    // A browser has only six connections to a server, so a hidden page frees its own.
    document.addEventListener("visibilitychange", () => (document.hidden ? stream?.close() : follow()));
    if (!document.hidden) follow();
  }
}

// Shows changes of the invoice at once, counts down the time, and copies texts for wallets.
const main = () => document.querySelector("main");

const retry = () => {
  if (document.querySelector("[data-retry]")) setTimeout(reload, 5000);
};

const reload = async () => {
  const answer = await fetch(location.pathname);
  if (!answer.ok) return;
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  main().replaceWith(page.querySelector("main"));
  document.title = page.title;
  retry();
};

if (main().hasAttribute("data-waiting")) {
  const changes = new EventSource(location.pathname + "/changes");
  const update = async () => {
    await reload();
    if (!main().hasAttribute("data-waiting")) changes.close();
  };
  changes.onmessage = update;
  // A connection that was interrupted may have missed a change.
  changes.onopen = update;
}

setInterval(() => {
  const time = document.querySelector("[data-until]");
  if (!time) return;
  const seconds = Math.max(0, Math.round(time.dataset.until - Date.now() / 1000));
  const text = `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, "0")}`;
  time.querySelector("span").textContent = text;
}, 1000);

document.addEventListener("click", async (event) => {
  if (event.target.tagName !== "CODE") return;
  await navigator.clipboard?.writeText(event.target.textContent);
  event.target.classList.add("copied");
});

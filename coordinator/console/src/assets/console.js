// Makes the pages live, and quicker to use by keyboard. Every page works without it.
"use strict";

(() => {
  const main = () => document.getElementById("main");
  const status = document.getElementById("live");
  const pauseButton = document.getElementById("pause");
  const stale = document.getElementById("stale");
  const SCROLLING = ".scroll, .affected";
  const FOCUSABLE = "a[href], button, summary, [tabindex]";
  // A coordinator sends an event at least every two seconds.
  const SILENT_AFTER = 7000;
  const hasSession = (page) => page.querySelector('form[action="/logout"]') !== null;
  let source = null;
  let paused = false;
  let postponed = null;
  let watchdog = null;
  let lastHeard = since();

  // --- Following what changes -----------------------------------------------------------------

  function tell(text, on) {
    if (!status) return;
    status.textContent = text;
    status.classList.toggle("on", on);
    status.classList.toggle("off", !on);
  }

  function since() {
    return "as of " + new Date().toISOString().slice(11, 19) + " UTC";
  }

  function warn(text, mayLogIn) {
    stale.querySelector("strong").textContent = text;
    const link = stale.querySelector("a");
    link.hidden = !mayLogIn;
    link.search = new URLSearchParams({ next: location.pathname + location.search });
    stale.hidden = false;
  }

  function silent() {
    warn("The coordinator does not answer. This page shows the state " + lastHeard + ".", false);
    tell("No connection; trying again", false);
    // A proxy's error, or a connection that hangs, is not tried again by the browser.
    unfollow();
    watchdog = setTimeout(follow, 1000);
  }

  function sessionEnded() {
    unfollow();
    paused = true;
    pauseButton.hidden = true;
    warn("Your session has ended. This page shows the state " + lastHeard + ".", true);
    tell("No live updates", false);
  }

  function expectEvent() {
    clearTimeout(watchdog);
    watchdog = setTimeout(silent, SILENT_AFTER);
  }

  function heard() {
    lastHeard = since();
    expectEvent();
  }

  // An update must not drop what the user is typing, or has selected to copy.
  function busy() {
    const active = document.activeElement;
    const typing = active && main().contains(active) && active.matches("input, textarea, select");
    return typing || getSelection().toString() !== "";
  }

  function heldBack() {
    if (!busy()) return false;
    tell("Changed since you looked; refresh to see it", false);
    // No further event may come, so the update is tried again.
    clearTimeout(postponed);
    postponed = setTimeout(() => { if (!paused) renew(); }, 1000);
    return true;
  }

  // Pairs each element with a key that finds it again after an update. Incidents change places, so they have ids.
  function keyed(root, selector) {
    return [...root.querySelectorAll(selector)].map((one, at) => [one.id || one.ariaLabel || at, one]);
  }

  // Returns the page as it is now, or nothing after saying why there is none.
  async function fetchPage() {
    try {
      const options = { headers: { accept: "text/html" }, redirect: "manual", signal: AbortSignal.timeout(30000) };
      const response = await fetch(location.href, options);
      if (response.type === "opaqueredirect") return sessionEnded();
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      if (!page.getElementById("main")) return silent();
      return hasSession(document) && !hasSession(page) ? sessionEnded() : page;
    } catch {
      return silent();
    }
  }

  // The controls that look like this one. The texts of regions change, so these are known by their labels.
  function alike(root, control) {
    const name = (one) => one.tagName + (one.getAttribute("href") ?? one.ariaLabel ?? "");
    return [...root.querySelectorAll(FOCUSABLE)].filter((one) => name(one) === name(control));
  }

  async function renew() {
    const page = await fetchPage();
    if (!page || paused) return;
    stale.hidden = true;
    if (heldBack()) return;
    const next = page.getElementById("main");
    const old = main();
    // Focus, opened details and the place on the page stay where they were.
    const focused = document.activeElement;
    const place = alike(old, focused).indexOf(focused);
    const folds = new Map(keyed(old, "details"));
    const scrolled = new Map(keyed(old, SCROLLING).map(([key, one]) => [key, [one.scrollLeft, one.scrollTop]]));
    const top = scrollY;
    old.replaceWith(next);
    document.title = page.title;
    for (const [key, one] of keyed(next, "details")) {
      // Only the user's choice is kept. Otherwise a list that has grown would stay unfolded.
      if (!folds.get(key)?.hasAttribute("data-chosen")) continue;
      one.open = folds.get(key).open;
      one.toggleAttribute("data-chosen", true);
    }
    for (const [key, one] of keyed(next, SCROLLING)) one.scrollTo(...(scrolled.get(key) ?? [0, 0]));
    prepare(next);
    (focused === old ? next : alike(next, focused)[place])?.focus({ preventScroll: true });
    scrollTo(scrollX, top);
    tell("Live, " + since(), true);
  }

  document.addEventListener("click", (event) => {
    event.target.closest("summary")?.parentElement.toggleAttribute("data-chosen", true);
  });

  function follow() {
    const address = main().dataset.live;
    if (!address || paused || source || !window.EventSource || document.hidden) return;
    source = new EventSource(address);
    expectEvent();
    // The coordinator may have been replaced while it was silent.
    source.onopen = () => (stale.hidden ? tell("Live, " + since(), true) : renew());
    source.addEventListener("alive", heard);
    source.addEventListener("changed", () => {
      heard();
      renew();
    });
    // The stream does not tell why it has ended, but the page does.
    source.onerror = async () => {
      unfollow();
      expectEvent();
      if (!(await fetchPage())) return;
      unfollow();
      tell("No live updates; trying again", false);
      watchdog = setTimeout(follow, 1000);
    };
  }

  function unfollow() {
    clearTimeout(watchdog);
    if (source) source.close();
    source = null;
  }

  function pause() {
    paused = !paused;
    pauseButton.textContent = paused ? "Resume updates" : "Pause updates";
    if (paused) {
      unfollow();
      tell("Paused, " + since(), false);
    } else {
      // What changed meanwhile: the page still names the state that it shows.
      follow();
    }
  }

  // Browsers keep few connections open to one host: hidden pages close theirs.
  document.addEventListener("visibilitychange", () => (document.hidden ? unfollow() : follow()));

  // --- Keys -----------------------------------------------------------------------------------

  function move(by) {
    const rows = [...document.querySelectorAll("[data-row]")];
    if (rows.length === 0) return;
    const at = rows.indexOf(document.activeElement);
    const next = at < 0 ? (by > 0 ? 0 : rows.length - 1) : Math.min(Math.max(at + by, 0), rows.length - 1);
    rows[next].focus();
  }

  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.target.matches("input, textarea, select")) {
      if (event.key === "Escape") event.target.blur();
      return;
    }
    const keys = {
      "/": () => {
        const search = document.querySelector("[data-search]");
        if (search) search.focus();
        else location.assign("/transactions");
      },
      j: () => move(1),
      k: () => move(-1),
      p: () => { if (pauseButton && !pauseButton.hidden) pause(); },
      "?": () => location.assign("/help#keys"),
    };
    const act = keys[event.key];
    if (act) {
      event.preventDefault();
      act();
    }
  });

  // --- Buttons that only a script can serve -----------------------------------------------------

  async function copy(button) {
    const from = document.getElementById(button.dataset.copy);
    try {
      await navigator.clipboard.writeText(from.textContent);
      button.textContent = "Copied";
    } catch {
      // Not allowed here (plain HTTP from another machine): it is selected instead.
      getSelection().selectAllChildren(from);
      button.textContent = "Selected";
    }
  }

  function prepare(root) {
    for (const button of root.querySelectorAll("[data-copy]")) {
      button.hidden = false;
      button.addEventListener("click", () => copy(button));
    }
    for (const form of root.querySelectorAll("form[data-once]")) {
      form.addEventListener("submit", () => {
        const button = form.querySelector("button");
        setTimeout(() => { button.disabled = true; });
      });
    }
  }

  prepare(document);
  if (pauseButton && main().dataset.live && window.EventSource) {
    pauseButton.hidden = false;
    pauseButton.addEventListener("click", pause);
    follow();
  }
})();

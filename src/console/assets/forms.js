// Offers the browser's time zone, and previews a schedule's rule while it is edited. Forms also work without this script.
/* global showTimes */

// Puts the browser's time zone first in the menu, and preselects it only in the form for a new schedule.
function offerOwnZone(menu) {
  const name = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const chosen = 'blank' in menu.form.dataset && menu.value === 'UTC' ? name : menu.value;
  [...menu.options].find(option => option.value === name)?.remove();
  menu.prepend(new Option(`${name} (this browser)`, name));
  menu.value = chosen;
}

// Updates the preview of the schedule's rule while the user types. The server renders the preview, so it interprets the
// rule exactly as it will when the form is saved.
function previewWhileTyping(form, preview) {
  const isRule = name => /^(before:)?(when|\/rule\/|\/after_schedules|\/run_if|\/schedule_id)/.test(name);
  let timer, pending;
  async function update() {
    pending?.abort();
    const { signal } = pending = new AbortController();
    const body = new URLSearchParams([...new FormData(form)].filter(([name]) => isRule(name)));
    body.set('try', 'rule');
    try {
      const response = await fetch(location.href, { method: 'POST', body, signal, redirect: 'error' });
      if (!response.ok) throw new Error(`status ${response.status}`);
      const { body: next } = new DOMParser().parseFromString(await response.text(), 'text/html');
      showTimes(next);
      // Replace the preview only if its text has changed, because screen readers announce every replacement.
      if (next.textContent.trim() !== preview.textContent.trim()) preview.replaceChildren(...next.childNodes);
    } catch {
      if (!signal.aborted) preview.textContent = 'The next runs could not be loaded. Press Preview to try again.';
    }
  }
  form.addEventListener('input', event => {
    if (!isRule(event.target.name)) return;
    clearTimeout(timer);
    timer = setTimeout(update, 250);
  });
  // Update the preview when the page is shown. The form's time zone, or values that the browser restored, can differ
  // from those for which the server rendered the preview.
  addEventListener('pageshow', () => preview.firstChild && update());
}

// While the preview of the schedule's rule is covered or scrolled out of view, shows the rule's description in `bar`,
// the strip that holds the Save button.
function repeatWhileHidden(bar, preview) {
  let isVisible = true;
  function update() {
    const words = preview.querySelector('p')?.textContent;
    if (words && !isVisible) bar.dataset.rule = preview.querySelector('.note') ? `${words} · see the warning under When` : words;
    else delete bar.dataset.rule;
  }
  new MutationObserver(update).observe(preview, { childList: true });
  new IntersectionObserver(entries => {
    isVisible = entries.at(-1).intersectionRatio > 0.9;
    update();
  }, { rootMargin: `0px 0px -${bar.offsetHeight}px`, threshold: 0.9 }).observe(preview);
}

for (const preview of document.querySelectorAll('form #preview')) {
  const form = preview.closest('form');
  offerOwnZone(form.elements['/rule/time_zone']);
  previewWhileTyping(form, preview);
  repeatWhileHidden(form.querySelector('.actions'), preview);
}

// Follows an execution's log, and manages the selection in lists of executions. Pages also work without this script.

// The browser keeps this many characters of a log, and removes the oldest parts beyond that.
const LOG_CHARACTERS_MAX = 2_000_000;

// Removes the text after the last line break or marker. Returns the number of characters removed.
function eraseLastLine(log) {
  let removed = 0;
  while (log.lastChild) {
    let node = log.lastChild;
    while (node.lastChild) node = node.lastChild;
    if (node.parentNode.matches('#log > span > mark')) break;
    const kept = node.textContent.lastIndexOf('\n') + 1;
    removed += node.textContent.length - kept;
    if (kept > 0) {
      node.textContent = node.textContent.slice(0, kept);
      break;
    }
    node.remove();
  }
  return removed;
}

// Appends the parts of the log as the job prints them. Each part names the address of the next one, and that address stays
// valid across leader changes, so a failed request is simply repeated.
async function followLog(log, status) {
  const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));
  const show = (text, className = '') => {
    if (status.textContent !== text) Object.assign(status, { textContent: text, className });
  };
  let hasMore = 'more' in log.dataset;
  let characters = log.textContent.length;
  if (!/[?&](log=|attempt=all)/.test(location.search)) log.scrollTop = log.scrollHeight;
  if (log.dataset.next) show('Live', 'ok');
  while (log.dataset.next) {
    await sleep(hasMore && !document.hidden ? 0 : 750);
    if (document.hidden) continue;
    try {
      const response = await fetch(log.dataset.next, { redirect: 'manual', signal: AbortSignal.timeout(30_000) });
      if (response.type === 'opaqueredirect') return show('Your session has ended. Reload the page to sign in.');
      if ([403, 404].includes(response.status)) return show('The log is no longer available.');
      if (!response.ok) throw new Error(`status ${response.status}`);
      const part = new DOMParser().parseFromString(await response.text(), 'text/html').getElementById('log');
      const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 24;
      if ('redraws' in part.dataset) characters -= eraseLastLine(log);
      characters += part.textContent.length;
      if (part.textContent) log.append(...part.children);
      while (characters > LOG_CHARACTERS_MAX && log.children.length > 1) {
        characters -= log.firstChild.textContent.length;
        log.firstChild.remove();
        log.dataset.cut = 'Earlier output is in the download.';
      }
      if (isAtEnd) log.scrollTop = log.scrollHeight;
      hasMore = 'more' in part.dataset;
      log.dataset.next = part.dataset.next ?? '';
      show('Live', 'ok');
    } catch {
      show('Reconnecting…');
      hasMore = false;
    }
  }
  delete log.dataset.next;
  show('');
}

// Adds "Select all" and a count, and enables the buttons only while rows are selected.
function manageSelection(form) {
  const all = form.querySelector('#select-all');
  const boxes = () => [...document.querySelectorAll('input[form=selected]')];
  const update = () => {
    const count = boxes().filter(box => box.checked).length;
    all.checked = count > 0 && count === boxes().length;
    all.indeterminate = count > 0 && !all.checked;
    form.querySelector('[role=status]').textContent = `${count} selected`;
    for (const button of form.querySelectorAll('button')) button.disabled = count === 0;
  };
  all.parentElement.hidden = false;
  all.addEventListener('change', () => boxes().forEach(box => (box.checked = all.checked)));
  addEventListener('change', update);
  addEventListener('pageshow', update);
  update();
}

if (document.getElementById('log')) followLog(document.getElementById('log'), document.getElementById('log-state'));
if (document.getElementById('selected')) manageSelection(document.getElementById('selected'));

// What pages do without being asked: news, ages that go on, and keys. Everything works without it.
const every = Number(document.body.dataset.every) * 1000;
const fresh = document.getElementById('fresh');
const ahead = Number(document.body.dataset.now) - Date.now();
let shownAt = Date.now(), pause = every;

// "in 20 s" goes on while the page is open, by the server's clock.
const units = [[86400, 'd'], [3600, 'h'], [60, 'm'], [1, 's']];
function rough(seconds) {
  const [size, name] = units.find(([size]) => seconds >= size) || [1, 's'];
  return `${Math.floor(seconds / size)} ${name}`;
}
function ages() {
  for (const it of document.querySelectorAll('time + .age')) {
    const away = Math.round((Date.parse(it.previousElementSibling.dateTime) - Date.now() - ahead) / 1000);
    it.textContent = away > 0 ? `in ${rough(away)}` : `${rough(-away)} ago`;
  }
  if (every && fresh) fresh.textContent = `· updated ${rough(Math.round((Date.now() - shownAt) / 1000))} ago`;
}
setInterval(ages, 1000);

// News: the same address once more; parts that are in use stay as they are until the next time.
const isInUse = part => part.contains(document.activeElement) || part.querySelector('tr:hover, li:hover, details[open]:hover, input:checked')
  || (!getSelection().isCollapsed && part.contains(getSelection().anchorNode));
async function news() {
  if (document.hidden) return setTimeout(news, 1000);
  try {
    const answer = await fetch(location.href, { redirect: 'error' });
    if (!answer.ok) throw answer.status;
    const next = new DOMParser().parseFromString(await answer.text(), 'text/html');
    showTimes(next);
    for (const part of document.querySelectorAll('[data-live]')) {
      const other = next.getElementById(part.id);
      if (!other || isInUse(part) || other.innerHTML === part.innerHTML) continue;
      const open = [...part.querySelectorAll('details')].map(it => it.open);
      part.replaceChildren(...other.childNodes);
      part.querySelectorAll('details').forEach((it, place) => { if (place in open) it.open = open[place]; });
    }
    shownAt = Date.now();
    // An execution that has finished does not change any more.
    if (next.body.dataset.every === '0') return;
    pause = Math.max(every, Number(answer.headers.get('x-refresh-after-ms')));
  } catch {
    pause = Math.min(pause * 2, 120000);
  }
  setTimeout(news, pause);
}
if (every) setTimeout(news, every);

// If a table cell's text is cut off, show the whole text in a tooltip.
addEventListener('mouseover', ({ target }) => {
  const cell = target.closest?.('td :is(.fit, .clamp)');
  if (cell && !cell.closest('td[title]')) cell.title = cell.scrollHeight > cell.clientHeight + 1 ? cell.textContent : '';
});

// A form is sent once, however often it is clicked.
addEventListener('submit', event => {
  if (event.target.method !== 'post') return;
  if (event.target.dataset.sent) event.preventDefault();
  event.target.dataset.sent = '1';
});
addEventListener('pageshow', () => document.querySelectorAll('form').forEach(form => delete form.dataset.sent));

// Keys: / finds, g and a letter goes to a page, j and k walk through rows, Enter opens one, e edits.
const keys = document.getElementById('keys'), theme = document.documentElement.style;
keys.hidden = false;
theme.colorScheme = localStorage.theme || '';
function switchTheme() {
  const isDark = theme.colorScheme ? theme.colorScheme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  localStorage.theme = theme.colorScheme = isDark ? 'light' : 'dark';
}
Object.assign(document.getElementById('theme') ?? {}, { hidden: false, onclick: switchTheme });
let isGoing = false, row = -1;
addEventListener('keydown', event => {
  if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA|SELECT)$/.test(event.target.tagName)) return;
  const rows = document.querySelectorAll('main tbody tr, .needs li');
  const follow = link => { if (link) { event.preventDefault(); link.click(); } };
  if (isGoing) {
    isGoing = false;
    follow([...document.querySelectorAll('nav a')].find(link => link.textContent[0].toLowerCase() === event.key));
  } else if (event.key === '/') {
    event.preventDefault();
    document.getElementById('find')?.focus();
  } else if (event.key === '?') {
    keys.open = !keys.open;
    keys.scrollIntoView();
  } else if (event.key === 't') {
    switchTheme();
  } else if (event.key === 'g') {
    isGoing = true;
  } else if (event.key === 'e') {
    follow(document.querySelector('.actions a[href^="/do/patch"]'));
  } else if ((event.key === 'j' || event.key === 'k') && rows.length) {
    rows[row]?.classList.remove('here');
    row = Math.max(0, Math.min(rows.length - 1, row + (event.key === 'j' ? 1 : -1)));
    rows[row].classList.add('here');
    rows[row].scrollIntoView({ block: 'nearest' });
    rows[row].querySelector('a')?.focus();
  }
});

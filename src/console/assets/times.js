// The server writes times in UTC. The button in the header switches them to the browser's time zone.
'use strict';
const isLocalZone = () => localStorage.zone === 'local';

// Formats a time like 2027-03-01 09:00:00, in the chosen zone. Returns '' for an invalid time.
function inChosenZone(time) {
  const at = new Date(time);
  const text = new Date(at - (isLocalZone() ? at.getTimezoneOffset() * 60_000 : 0)).toJSON();
  return text?.slice(0, 19).replace('T', ' ') ?? '';
}

// Converts the UTC time at the start of a tooltip or menu entry to the chosen zone. The time looks like "2027-03-01
// 09:00:00 UTC", or like "09:00 UTC" for a time within the last 24 hours.
function withChosenZone(text) {
  return text.replace(/^(?:(\S{10}) (\S{8})|(\d\d:\d\d)) UTC/, (_, date, time, hour) => {
    if (date) return inChosenZone(`${date}T${time}Z`);
    const now = new Date(Number(document.body.dataset.now));
    const at = new Date(`${now.toJSON().slice(0, 10)}T${hour}Z`);
    return inChosenZone(at > now ? at - 86_400_000 : at).slice(11, 16);
  });
}

// Parses a date with an optional time, and returns it in UTC. Text without an offset is read in `zone`: 'Z' for UTC, or
// '' for the browser's zone. As in the API, a time that a clock change skips moves later by the length of the gap, and
// a time that occurs twice means the first occurrence.
function utcOf(text, zone) {
  const [, date, time = '00:00', own] = /^(\d{4}-\d\d-\d\d)(?:[ T]([\d:.]+)(Z|[+-]\d\d:\d\d)?)?$/.exec(text.trim().toUpperCase()) ?? [];
  // Reject impossible dates. Browsers would read 30 February as a day in March.
  if (!new Date(date).toJSON()?.startsWith(date)) return undefined;
  return new Date(`${date}T${time}${own ?? zone}`).toJSON() ?? undefined;
}

// Stores the chosen time zone in a cookie, because the server needs it to draw the calendar of runs. Reloads the
// calendar if it was drawn for another zone.
async function shareZone() {
  const zone = isLocalZone() ? Intl.DateTimeFormat().resolvedOptions().timeZone : 'UTC';
  document.cookie = `punctual-zone=${zone}; Path=/; Max-Age=31536000; SameSite=Lax`;
  const days = document.getElementById('days');
  if (!days) return;
  const turn = days.dataset.turn = String(Number(days.dataset.turn ?? 0) + 1);
  if (days.querySelector('h2').textContent.endsWith(`, ${zone}`)) return;
  try {
    const response = await fetch(location.href, { redirect: 'error' });
    const next = new DOMParser().parseFromString(await response.text(), 'text/html').getElementById('days');
    if (next && days.dataset.turn === turn) days.replaceChildren(...next.childNodes);
  } catch {
    // Keep the old calendar. It shows which time zone it is for, and the next refresh tries again.
  }
}

function showTimes(root) {
  const all = selector => root.querySelectorAll(selector);
  for (const it of all('#zone, .zone')) it.textContent = isLocalZone() ? 'Local' : 'UTC';
  for (const it of all('time[datetime]')) {
    // A chart's axis shows only hours and minutes.
    const text = inChosenZone(it.dateTime);
    if (text) it.textContent = it.textContent.includes(' ') ? text : text.slice(11, 16);
  }
  for (const it of all('svg title, [data-utc]')) it.textContent = withChosenZone(it.dataset.utc ||= it.textContent);
  for (const it of all('.heat a')) it.title = inChosenZone(new URLSearchParams(it.search).get('at')).slice(11, 16) + it.title.slice(5);
  // A time can be followed by the same time in the schedule's time zone. Hide that second time if both read the same.
  for (const it of all('[data-local]')) it.hidden = it.dataset.local.replace('T', ' ').startsWith(it.parentNode.querySelector('time').textContent);
  for (const it of all('input.when')) {
    if (it.value === (it.dataset.shown ?? it.defaultValue)) it.value = it.dataset.shown = inChosenZone(utcOf(it.defaultValue, 'Z')) || it.value;
  }
}

// When a filter form is submitted, convert its times from the chosen zone to UTC, so that the resulting URL means the
// same to everybody. For a time that the user did not edit, submit the server's original value, because a local time
// can be ambiguous at a clock change.
document.querySelector('form:has(input.when)')?.addEventListener('formdata', ({ target, formData }) => {
  for (const it of target.querySelectorAll('input.when')) {
    formData.set(it.name, it.value === it.dataset.shown ? it.defaultValue : utcOf(it.value, isLocalZone() ? '' : 'Z') ?? it.value);
  }
});

function showZone() {
  showTimes(document);
  shareZone();
}

Object.assign(document.getElementById('zone') ?? {}, {
  disabled: false,
  onclick() {
    localStorage.zone = isLocalZone() ? '' : 'local';
    showZone();
  },
});
addEventListener('storage', showZone);
showZone();

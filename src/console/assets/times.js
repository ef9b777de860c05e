// The server writes times in UTC. The button in the header switches them to the browser's time zone.
'use strict';
const isLocalZone = () => localStorage.zone === 'local';

// Formats a time like 2027-03-01 09:00:00, in the chosen zone. Returns '' for an invalid time.
function inChosenZone(time) {
  const at = new Date(time);
  const text = new Date(at - (isLocalZone() ? at.getTimezoneOffset() * 60_000 : 0)).toJSON();
  return text?.slice(0, 19).replace('T', ' ') ?? '';
}

// Converts "2027-03-01 09:00:00 UTC", or "09:00 UTC" of the last day's timeline, at the start of a tooltip or menu entry.
function withChosenZone(text) {
  return text.replace(/^(?:(\S{10}) (\S{8})|(\d\d:\d\d)) UTC/, (_, date, time, hour) => {
    if (date) return inChosenZone(`${date}T${time}Z`);
    const now = new Date(Number(document.body.dataset.now));
    const at = new Date(`${now.toJSON().slice(0, 10)}T${hour}Z`);
    return inChosenZone(at > now ? at - 86_400_000 : at).slice(11, 16);
  });
}

// Reads a date with an optional time. Without a zone of its own, it has `zone`, where '' is the browser's.
function utcOf(text, zone) {
  const [, date, time = '00:00', own] = /^(\d{4}-\d\d-\d\d)(?:[ T]([\d:.]+)(Z|[+-]\d\d:\d\d)?)?$/.exec(text.trim()) ?? [];
  return (date && new Date(`${date}T${time}${own ?? zone}`).toJSON()) || undefined;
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
  // The time in a schedule's own zone is needed only if it differs.
  for (const it of all('[data-local]')) it.hidden = it.dataset.local.replace('T', ' ').startsWith(it.parentNode.querySelector('time').textContent);
  for (const it of all('input.when')) {
    if (it.value === (it.dataset.shown ?? it.defaultValue)) it.value = it.dataset.shown = inChosenZone(utcOf(it.defaultValue, 'Z')) || it.value;
  }
}

// A filter's times are typed in the chosen zone, and sent in UTC so that its address means the same to everybody.
document.querySelector('form:has(input.when)')?.addEventListener('formdata', ({ target, formData }) => {
  for (const it of target.querySelectorAll('input.when')) {
    formData.set(it.name, it.value === it.dataset.shown ? it.defaultValue : utcOf(it.value, isLocalZone() ? '' : 'Z') ?? it.value);
  }
});

Object.assign(document.getElementById('zone') ?? {}, {
  disabled: false,
  onclick() {
    localStorage.zone = isLocalZone() ? '' : 'local';
    showTimes(document);
  },
});
addEventListener('storage', () => showTimes(document));
showTimes(document);

// Keeps the page true: asks for it again, and puts in place only what has changed, so that readers keep their place.
const PAUSE = 5000;
const main = document.querySelector('main');
let asking = false;
let late = false;

// Somebody who types or chooses isn't disturbed.
const isBusy = () => document.activeElement?.matches('main input, main select') || document.hidden;

// What the reader has opened or closed, by id. The rest is as the server says: a task that fails opens.
const opened = new Map([[location.hash.slice(1), true]]);
document.addEventListener('click', ({ target }) => {
  const details = target.closest('summary')?.parentElement;
  if (details?.id) opened.set(details.id, !details.open);
});

// A link to a form opens it.
addEventListener('hashchange', () => {
  opened.set(location.hash.slice(1), true);
  adapt(document);
});

// Swedish writes times as ISO 8601 does.
const clock = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'short' });
const zone = new Intl.DateTimeFormat(undefined, { timeZoneName: 'short' });

function adapt(page) {
  for (const details of page.querySelectorAll('details[id]')) details.open = opened.get(details.id) ?? details.open;
  for (const time of page.querySelectorAll('time')) {
    const date = new Date(time.dateTime);
    const local = `${clock.format(date)} ${zone.formatToParts(date).find((part) => part.type === 'timeZoneName').value}`;
    if ('ago' in time.dataset) time.title = local;
    else [time.textContent, time.title] = [local, time.dateTime];
  }
}

// Elements stay where they can, and with them the focus and what was typed.
const MORPH = {
  callbacks: {
    beforeAttributeUpdated: (name, element) => element.type === 'hidden' || !(element.matches('input, option') && ['value', 'checked', 'selected'].includes(name)),
    // A plot's children are those of its script.
    beforeNodeMorphed(old, now) {
      if (!old.dataset?.plot) return true;
      old.dataset.plot = now.dataset.plot;
      return false;
    },
  },
};

async function refresh() {
  if (isBusy() || 'static' in main.dataset) return;
  if (asking) { late = true; return; }
  asking = true;
  const offline = document.getElementById('offline');
  try {
    const answer = await fetch(location.href);
    if (answer.redirected) { location.reload(); return; }
    if (!answer.ok) throw new Error(answer.status);
    const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
    adapt(page);
    Idiomorph.morph(main, page.querySelector('main'), MORPH);
    document.dispatchEvent(new Event('refreshed'));
    offline.hidden = true;
  } catch {
    offline.hidden = false;
  } finally {
    asking = false;
  }
  if (late) { late = false; setTimeout(refresh, 300); }
}

adapt(document);
const events = main.dataset.events;
if (events) {
  const source = new EventSource(events);
  let waiting;
  source.onmessage = () => { waiting ??= setTimeout(() => { waiting = undefined; refresh(); }, 300); };
  source.addEventListener('end', () => { source.close(); refresh(); });
}
// A run's clock goes on between its events.
setInterval(() => { if (!events || main.dataset.events) refresh(); }, events ? 1000 : PAUSE);
document.addEventListener('visibilitychange', refresh);

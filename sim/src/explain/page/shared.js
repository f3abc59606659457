'use strict';
// What the pages have in common; no libraries. A page's own script follows it in the same
// element. Order: helpers, list, theme, keys.

const $ = (q) => document.querySelector(q);
const make = (tag, attrs = {}, ...kids) => {
  const el = document.createElement(tag);
  for (const [k, v] of Object.entries(attrs)) k in el ? (el[k] = v) : el.setAttribute(k, v);
  el.append(...kids);
  return el;
};
const clamp = (v, a, b) => Math.max(a, Math.min(b, v));
/** Text with `names` in it, as nodes. */
const prose = (text) => text.split('`').map((part, i) => (i % 2 ? make('code', {}, part) : part));

async function unpack() {
  const bytes = Uint8Array.from(atob($('#data').textContent), (c) => c.charCodeAt(0));
  const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream('gzip'));
  return new Response(stream).json();
}

function copier(words, what) {
  const b = make('button', { className: 'quiet', onclick: async () => {
    try { await navigator.clipboard.writeText(what()); } catch { const a = make('textarea', { value: what() }); document.body.append(a); a.select(); document.execCommand('copy'); a.remove(); }
    b.textContent = 'Copied'; setTimeout(() => { b.textContent = words; }, 1200);
  } }, words);
  return b;
}
/** A command, and a button that copies it. */
function commandBox(text) {
  const box = make('span', { className: 'command' }, make('code', {}, text), copier('Copy', () => text));
  box.lastChild.className = '';
  return box;
}
function issueText(markdown) {
  const issue = copier('Copy as issue text', markdown);
  issue.id = 'issue'; $('#issue').replaceWith(issue);
}
const fact = (name, ...what) => $('#facts').append(make('dt', {}, name), make('dd', {}, ...what));

const NONE = 0, DURABLE = 1, CACHED = 2, LOST = 3;
/** The sign for bytes on their way to the disk. */
function cell(x, w, s) {
  const h = w === 11 ? 11 : 14;
  if (s === DURABLE) return `<rect x="${x}" width="${w}" height="${h}" fill="var(--durable)"/>`;
  if (s === CACHED) return `<rect x="${x + .75}" y=".75" width="${Math.max(w - 1.5, 1)}" height="${h - 1.5}" fill="none" stroke="var(--cached)" stroke-width="1.5"/>`;
  if (s === LOST) return `<path d="M${x + 1} 1L${x + w - 1} ${h - 1}M${x + w - 1} 1L${x + 1} ${h - 1}" stroke="var(--wrong)" stroke-width="1.8"/>`;
  return `<rect x="${x}" y="${h - 1}" width="${w}" height="1" fill="var(--line2)"/>`;
}

// ------------------------------------------------------------------- list

const ROW = 22;
/** The list of all events, however long: only the rows in sight exist. `row(i)` draws one. */
function longList(row) {
  const list = $('#list'), body = $('#rows');
  let shown = [];
  const fill = () => {
    const from = Math.max(0, Math.floor(list.scrollTop / ROW) - 4);
    body.replaceChildren(...shown.slice(from, from + 28).map((i, k) => {
      const one = row(i);
      one.style.top = (from + k) * ROW + 'px';
      return one;
    }));
  };
  const reveal = (i) => {
    let lo = 0, hi = shown.length;
    while (lo < hi) { const m = (lo + hi) >> 1; shown[m] < i ? (lo = m + 1) : (hi = m); }
    list.scrollTop = Math.max(0, lo * ROW - list.clientHeight / 2 + ROW / 2);
  };
  list.addEventListener('scroll', fill, { passive: true });
  return {
    fill, reveal,
    /** `numbers`: of the events, in order. `at`: the one to be seen; -1: the first. */
    show(numbers, at) {
      shown = numbers;
      body.replaceChildren();                              // they would keep the old height
      body.style.height = shown.length * ROW + 'px';
      if (at >= 0) reveal(at); else list.scrollTop = 0;
      fill();
    },
  };
}
/** Calls `found` with the words of the search, a moment after they were typed. */
function onSearch(hint, found) {
  let wait;
  $('#search').placeholder = hint;
  $('#search').addEventListener('input', (ev) => { clearTimeout(wait); wait = setTimeout(() => found(ev.target.value.trim().split(/\s+/).filter(Boolean)), 80); });
}
/** Buttons above the list: those that are pressed are in `set`. */
function switches(id, label, names, set, changed) {
  $('#all .push').before(make('div', { id, className: 'seg', role: 'group', 'aria-label': label }, ...names.map(([value, words]) => make('button', { 'aria-pressed': 'false', onclick(ev) {
    set.has(value) ? set.delete(value) : set.add(value);
    ev.currentTarget.setAttribute('aria-pressed', set.has(value)); changed();
  } }, words))));
}
/** Text with the first of the words marked that is in it. */
function marked(s, words) {
  const w = words.find((w) => s.includes(w));
  if (!w) return [s];
  const at = s.indexOf(w);
  return [s.slice(0, at), make('mark', {}, w), s.slice(at + w.length)];
}

// ------------------------------------------------------------------ theme

function theme(to) {
  document.documentElement.dataset.theme = to;
  $('#theme').textContent = to === 'dark' ? 'Light' : 'Dark';
  dispatchEvent(new Event('themed'));
}
const flip = () => theme(document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
$('#theme').onclick = flip;
theme(new URLSearchParams(location.search).get('theme') || (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light'));

// ------------------------------------------------------------------- keys

/** `how`: how to read the page. `keys`: in words, for the help. `act`: what each does. */
function onKeys(how, keys, act) {
  const all = [...keys, ['/', 'search'], ['d', 'light or dark'], ['?', 'this']];
  const help = () => {
    const table = make('table', {}, ...all.map(([k, what]) => make('tr', {}, make('td', {}, ...k.split(' ').flatMap((c) => [make('kbd', {}, c), ' '])), make('td', {}, what))));
    $('#keys').replaceChildren(make('h2', {}, 'How to read it'), make('p', {}, how),
      make('h2', {}, 'Keys'), table, make('form', { method: 'dialog' }, make('button', { className: 'quiet' }, 'Close')));
    $('#keys').showModal();
  };
  const does = { ...act, '/': () => $('#search').focus(), d: flip, '?': help };
  $('#help').onclick = help;
  addEventListener('keydown', (ev) => {
    if (ev.target.matches('input')) { if (ev.key === 'Escape') ev.target.blur(); return; }
    if (ev.ctrlKey || ev.metaKey || ev.altKey || $('#keys').open) return;
    if (Object.hasOwn(does, ev.key)) { ev.preventDefault(); does[ev.key](); }
  });
}

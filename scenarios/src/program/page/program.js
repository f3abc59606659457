// The page of a recorded program: each finding with its story and the files after the power cut, and
// all events. Order: words, findings, story, files, list, header, keys.

// `found` is the finding that is shown, `number` its place in `all`. E has the events of its
// recording. An event is known by its index `i`; `chosen` is one.
let doc, all, found, E = [], number = 0, chosen = -1;
/** Of each event, what the power cut of the finding made of it. */
let fates = [];
/** The folded parts of the story that the reader has opened, by their first event. */
const opened = new Set();

// ------------------------------------------------------------------ words

const many = (n, one) => `${n.toLocaleString('en')} ${one}${n === 1 ? '' : 's'}`;
const capital = (s) => s[0].toUpperCase() + s.slice(1);
const WORDS = {
  create: (e) => `creates \`${e.f}\``, mkdir: (e) => `creates the directory \`${e.f}\``, mkfifo: (e) => `creates the pipe \`${e.f}\``, bind: (e) => `creates the socket \`${e.f}\``,
  symlink: (e) => `makes \`${e.f}\` a link to \`${e.to}\``, link: (e) => `creates the hard link \`${e.f}\``,
  rename: (e) => `renames \`${e.f}\` to \`${e.to}\``, exchange: (e) => `exchanges \`${e.f}\` and \`${e.to}\``,
  delete: (e) => `deletes \`${e.f}\``, rmdir: (e) => `deletes the directory \`${e.f}\``,
  write: (e) => `writes ${many(e.len, 'byte')} to \`${e.f}\`` + (e.at ? `, from byte ${e.at.toLocaleString('en')} on` : ''),
  store: (e) => `a store to the memory map of \`${e.f}\`, from byte ${e.at.toLocaleString('en')} on`,
  truncate: (e) => `sets the length of \`${e.f}\` to ${many(e.len, 'byte')}`, fallocate: (e) => `calls fallocate on \`${e.f}\``, chmod: (e) => `changes the permissions of \`${e.f}\``,
  chown: (e) => `changes the owner of \`${e.f}\``, utimes: (e) => `sets the times of \`${e.f}\``, 'range sync': (e) => `syncs a range of \`${e.f}\``,
  fsync: (e) => `syncs \`${e.f}\``, 'failed fsync': (e) => `tries to sync \`${e.f}\`, and gets an error`, 'fsync directory': (e) => `syncs the directory \`${e.f}\``, sync: () => 'syncs everything',
  sync_file_range: (e) => `starts write-back of \`${e.f}\`, which guarantees nothing`,
  print: (e) => `prints “${e.f}”`,
};
const told = (e) => (e.p ? `${e.p} ${WORDS[e.k](e)}` : capital(WORDS[e.k](e)));
/** An event as in reports: what the search looks at. */
const plain = (e) => (e.k === 'print' ? `print "${e.f}"` : `${e.k} ${e.f}${e.to ? ` -> ${e.to}` : ''}${e.at ? ` @${e.at}` : ''}`);

const KINDS = {
  writes: ['write', 'store', 'truncate', 'fallocate'], names: ['create', 'mkdir', 'symlink', 'mkfifo', 'bind', 'link', 'rename', 'exchange', 'delete', 'rmdir'],
  syncs: ['fsync', 'range sync', 'fsync directory', 'sync', 'failed fsync', 'sync_file_range'], printed: ['print'],
};
const CHANGES = new Set([...KINDS.writes, ...KINDS.names]), SYNCS = new Set(['fsync', 'range sync', 'fsync directory', 'sync']);
const FATES = { disk: [DURABLE, 'durable'], kept: [CACHED, 'kept by chance'], lost: [LOST, 'lost'], part: [LOST, 'partly lost'], gone: [LOST, 'lost with its file'], never: [NONE, 'not reached'] };
function fate(i) {
  const is = fates[i], box = make('span', { className: 'fate ' + (is || '') });
  if (!is) return box;
  const [sign, words] = FATES[is];
  box.innerHTML = `<svg width="11" height="11" aria-hidden="true">${cell(0, 11, sign)}</svg>`;
  box.append(is === 'kept' && found.kill ? 'kept' : words);
  return box;
}

/** What is missing a sync. The recorded directory has no name of its own. */
const synced = ({ sync, dir }) => (dir ? `the directory${sync === '.' ? '' : ` \`${sync}\``}` : `\`${sync}\``);

// --------------------------------------------------------------- findings

/** Shows a finding; everything on the page is about it. */
function pick(k) {
  number = clamp(k, 0, all.length - 1); found = all[number]; E = found.part.events; chosen = -1; opened.clear();
  fates = E.map((e, i) => (i >= found.at ? 'never' : CHANGES.has(e.k) ? 'disk' : ''));
  for (const [first, last, is] of found.fates) fates.fill(is, first, last + 1);
  document.querySelectorAll('#findings button').forEach((b, n) => { b.setAttribute('aria-current', n === number); if (n === number) b.scrollIntoView({ block: 'nearest' }); });
  header(); story(); left(); sift(); about();
}
/** Also changes the address. */
function go(k) { pick(k); history.replaceState(null, '', '#' + (number + 1)); }
const SHORT = { kill: 'a kill of the process is enough', torn: 'a torn write', 'in-place': 'changed in place', logic: 'no sync helps', unexplained: 'cause unknown' };
function findings() {
  if (all.length < 2) return;
  $('.bar').after($('#findings'));
  $('#findings').hidden = false;
  $('#findings ol').replaceChildren(...all.map((f, k) => make('li', {}, make('button', { onclick: () => go(k), title: f.diagnostic.title }, make('span', { className: 'pin end' }, String(k + 1)), make('b', {}, capital(f.diagnostic.title)),
    make('small', {}, ...prose(f.missing.length ? `no sync of ${synced(f.missing[0])}` : SHORT[f.kill ? 'kill' : f.kind]), f.profile === doc.profile ? '' : ', POSIX only')))));
}

// ------------------------------------------------------------------ story

/** More events than these are not opened within the story. */
const OPEN_MAX = 100, HEAD = 5, TAIL = 6;

/** What is shown, in order: events, missing syncs, what is folded between them, the power cut. */
function steps() {
  const { story } = found, missing = [...found.missing].sort((a, b) => a.after - b.after), items = [];
  const shown = story.length > HEAD + TAIL ? [...story.slice(0, HEAD), ...story.slice(-TAIL)] : story, told = new Set(shown);
  const mark = (before) => { while (missing.length && missing[0].after < before) items.push({ missing: missing.shift() }); };
  const between = (first, end) => {
    const hidden = [];
    for (let i = first; i < end; i++) if (!told.has(i)) hidden.push(i);
    if (!hidden.length) return;
    if (opened.has(first)) hidden.forEach((i) => { mark(i); items.push({ i }); });
    else { mark(first); items.push({ hidden, first }); }
  };
  let next = 0;
  for (const i of shown) { between(next, i); mark(i); items.push({ i }); next = Math.max(next, i + 1); }
  between(next, found.at); mark(Infinity);
  return [...items, { cut: true }, ...(found.at < E.length ? [{ after: E.length - found.at }] : [])];
}
function story() {
  let waits = false;
  const shown = steps(), cut = shown.findIndex((s) => s.cut);
  $('#story h2 span').textContent = found.kill ? 'at the kill' : 'at the power cut';
  $('#story ol').replaceChildren(...shown.map((s, k) => {
    const lost = s.i !== undefined && (fates[s.i] === 'lost' || fates[s.i] === 'part'), first = lost && !waits;
    waits ||= lost;
    const li = step(s);
    if (waits && k <= cut) li.classList.add('waits');
    if (first) li.classList.add('first');
    return li;
  }));
  current();
}
function step(s) {
  const row = (className, pin, what, end = '') => make('li', { className }, make('span', { className: 'pin' }, pin), make('p', {}, ...what), end);
  if (s.cut) return row('cut', '×', [found.kill ? 'The process is killed' : 'The power fails']);
  if (s.after) return row('gap after', '', [`${many(s.after, 'more event')} of the recording not reached.`]);
  if (s.missing) return row('missing', '+', [found.any && s.missing !== found.missing[0] ? 'Or here: ' : 'Missing here: ', ...prose(`a sync of ${synced(s.missing)}`)]);
  const act = (li, does) => { li.tabIndex = 0; li.onclick = does; li.onkeydown = (ev) => { if (ev.key === 'Enter') does(); }; return li; };
  if (s.hidden) return act(row('gap', '⋮', [many(s.hidden.length, 'other event')]), () => { if (s.hidden.length > OPEN_MAX) choose(s.first, true); else { opened.add(s.first); story(); } });
  const e = E[s.i], lost = found.lost[s.i], kind = e.k === 'print' ? 'print' : SYNCS.has(e.k) ? 'sync' : lost ? 'lost' : '';
  const li = row(kind, e.k === 'print' ? '”' : String(e.n ?? ''), [...prose(told(e)), lost ? make('small', {}, ...prose(`After the power cut, ${lost}.`)) : ''], fate(s.i));
  li.dataset.event = s.i;
  return act(li, () => choose(s.i, true));
}
const current = () => document.querySelectorAll('#story li').forEach((li) => li.setAttribute('aria-current', chosen >= 0 && li.dataset.event === String(chosen)));

// ------------------------------------------------------------------ files

/** A file at one side of the power cut. */
function side(title, file, bad) {
  const size = file?.is === 'file' ? many(file.len, 'byte') : '', body = [];
  if (!file) body.push(make('em', {}, 'There is no such file.'));
  else if (file.is !== 'file') body.push(capital(file.is));
  else if (!file.len) body.push(make('em', {}, 'It is empty.'));
  else if (file.form === 'zeros') body.push(make('em', {}, 'Only zeros.'));
  else {
    const shown = file.form === 'hex' ? file.text.split(' ').length : file.text.length;
    body.push(make('pre', {}, (file.from ? '… ' : '') + file.text + (file.from + shown < file.len ? ' …' : '')));
  }
  return make('div', { className: `side${bad ? ' bad' : ''}${file ? '' : ' gone'}` }, make('h3', {}, title, make('span', {}, size)), ...body);
}
function left() {
  const { files, there, more, same } = found.left, line = (s) => make('p', { className: 'quiet-line' }, s), parts = [];
  const cut = found.kill ? 'After the kill' : 'After the power cut';
  if (files.length) parts.push(make('h2', {}, 'What is left of the files'));
  for (const f of files) parts.push(make('div', { className: 'file' }, make('code', {}, f.path), make('div', { className: 'sides' }, side('The program saw', f.saw, false), side(cut, f.left, true))));
  if (there.length) parts.push(make('h2', {}, 'The files at that moment'));
  for (const f of there) parts.push(make('div', { className: 'file' }, make('code', {}, f.path), make('div', { className: 'sides one' }, side('', f.file, false))));
  if (more) parts.push(line(there.length ? `${many(more, 'more file')}.` : `${many(more, 'more file')} changed.`));
  if (files.length && same) parts.push(line(`${many(same, 'other file')} ${same === 1 ? 'is as it was' : 'are as they were'}.`));
  parts.push(make('h2', {}, doc.restarts ? 'The program, started on these files, says' : 'The check of these files says'), ...[found.says, ...found.also].map((s) => make('blockquote', {}, s)));
  parts.push(...pending());
  $('#left').replaceChildren(...parts);
}
/** What was only in memory, and what became of it: the lost first, then the latest. */
function pending() {
  const rank = { lost: 0, part: 1, kept: 2 }, some = [];
  fates.forEach((is, i) => { if (is in rank) some.push(i); });
  if (found.kill || !some.length) return [];
  some.sort((a, b) => rank[fates[a]] - rank[fates[b]] || b - a);
  const list = make('ul', {}, ...some.slice(0, 6).map((i) => make('li', {}, make('span', {}, ...prose(told(E[i]))), fate(i))));
  const rest = some.length > 6 ? [make('button', { className: 'more', onclick: () => { for (const is of ['lost', 'kept']) if (!filter.fates.has(is)) document.querySelector(`#fates button:nth-child(${is === 'lost' ? 1 : 2})`).click(); $('#all').scrollIntoView(); } }, `Show all ${some.length.toLocaleString('en')}`)] : [];
  return [make('h2', {}, 'Unsynced when the power failed'), list, ...rest];
}

// ------------------------------------------------------------------- list

const filter = { words: [], kinds: new Set(), fates: new Set() };
const list = longList(row);
function sift() {
  const kinds = new Set([...filter.kinds].flatMap((k) => KINDS[k])), rows = [];
  E.forEach((e, i) => {
    if (kinds.size && !kinds.has(e.k)) return;
    if (filter.fates.size && !filter.fates.has(['part', 'gone'].includes(fates[i]) ? 'lost' : fates[i])) return;
    if (filter.words.length) { const s = `${e.n ?? ''} ${e.p ?? ''} ${plain(e)}`; if (!filter.words.every((w) => s.includes(w))) return; }
    rows.push(i);
  });
  $('#list').style.height = Math.min(E.length, 18) * ROW + 'px';
  $('#count').textContent = rows.length === E.length ? many(E.length, 'event') : `${rows.length.toLocaleString('en')} of ${many(E.length, 'event')}`;
  list.show(rows, chosen);
}
function row(i) {
  const e = E[i], lost = found?.lost[i];
  const row = make('div', { className: 'row', onclick: () => choose(i) }, make('span', { className: 'no' + (lost ? ' wrong' : '') }, found?.story.includes(i) ? '•' : ''),
    make('span', {}, String(e.n ?? '')), make('span', {}, e.p ?? ''), make('span', {}, ...marked(plain(e), filter.words)), make('span', { className: 'size' }, e.len === undefined ? '' : many(e.len, 'byte')), fate(i));
  if (i === chosen) row.setAttribute('aria-current', 'true');
  return row;
}
function choose(i, scroll = false) {
  chosen = i;
  if (found) history.replaceState(null, '', `#${number + 1}.${i}`);
  if (scroll) list.reveal(i);
  list.fill(); current(); about();
}
/** The chosen event, and where in the program it came from. */
function about() {
  const e = E[chosen];
  if (!e) return $('#chosen').replaceChildren('Choose an event to see where in the program it came from.');
  const frames = (found?.part ?? doc.parts[0]).stacks[e.s] ?? [], own = frames.filter((f) => !f.library);
  $('#chosen').replaceChildren(make('span', {}, ...prose(told(e))), make('span', { className: 'stack' }, ...(own.length ? own : frames).slice(0, 8).flatMap((f, k) => [k ? ', called by ' : 'in ', make('code', {}, f.place)])),
    make('span', { className: 'push' }), copier('Copy link', () => location.href));
}

// ----------------------------------------------------------------- header

function header() {
  const d = found.diagnostic;
  $('#title').replaceChildren(`${capital(d.title)}.`, make('span', {}, ...prose(found.why)));
  $('#facts').replaceChildren();
  if (found.profile !== doc.profile) fact('Where', `Only POSIX permits this: it was not found on ${doc.profile}, but another filesystem may do it.`);
  if (found.part !== doc.parts[0]) fact('When', capital(d.evidence[0].text));
  for (const place of d.sources) fact('In', make('code', {}, place));
  for (const [label, text] of d.notes) fact(capital(label), label === 'fix' ? make('b', {}, text) : text);
  for (const [label, text] of d.commands) fact(capital(label), commandBox(text));
  fact('Rerun', commandBox(doc.again));
  fact('Search', make('details', { open: doc.doubtful }, make('summary', {}, `${doc.headline ?? ''} ${doc.searched}`), ...doc.remarks.map(([label, text]) => make('p', {}, `${label}: ${text}.`))));
}
/** Without a finding there is only the list. */
function sound() {
  E = doc.parts[0].events;
  $('main').hidden = $('#fates').hidden = true;
  $('#title').append(doc.faults.length ? `${many(doc.faults.length, 'failure')} after ${faultCauses()}.` : doc.headline);
  for (const [label, text] of doc.remarks) fact(label, `${text}.`);
  fact('Searched', doc.searched); fact('Rerun', commandBox(doc.again));
  sift(); about();
}
/** A code block that no backticks in its text can end. */
function fenced(text) {
  const fence = '`'.repeat(Math.max(2, ...(text.match(/`+/g) ?? []).map((run) => run.length)) + 1);
  return `${fence}text\n${text}\n${fence}`;
}

// ------------------------------------------------------------------- keys

const HOW = 'Writes and directory entries stay in the page cache until they are synced. At a power cut, any of them may be lost or kept. File operations are numbered as in the terminal report. The dashed red line marks where the lost data is still unsynced.';
const KEYS = [['j k', 'next and previous event of the explanation'], ['n p', 'next and previous finding']];
function walk(d) {
  const told = steps().filter((s) => s.i !== undefined).map((s) => s.i), at = told.indexOf(chosen);
  if (told.length) choose(told[clamp(at + d, 0, told.length - 1)], true);
}
onKeys(HOW, KEYS, { j: () => walk(1), k: () => walk(-1), n: () => { if (found) go(number + 1); }, p: () => { if (found) go(number - 1); } });

// ------------------------------------------------------------------ start

/** `#2` is the second finding, `#2.57` the event 57 in it. */
function follow() {
  const [, k, i] = /^#(\d+)(?:\.(\d+))?$/.exec(location.hash) ?? [];
  pick((k ?? 1) - 1);
  if (i !== undefined) choose(clamp(+i, 0, E.length - 1), true);
}
(async () => {
  doc = await unpack();
  all = doc.crashes.map(({ part, index, diagnostic }) => ({ ...doc.parts[part].findings[index], part: doc.parts[part], diagnostic }));
  $('#run').textContent = doc.program;
  $('#all .tools').after(make('div', { id: 'chosen' }));
  switches('fates', 'Fates', [['lost', 'lost'], ['kept', 'kept'], ['disk', 'durable'], ['never', 'not reached']], filter.fates, sift);
  switches('kinds', 'Kinds', Object.keys(KINDS).map((k) => [k, k]), filter.kinds, sift);
  onSearch('Search: rename, journal, 57', (words) => { filter.words = words; sift(); });
  if (doc.notes.length) $('#all').append(...doc.notes.map((n) => make('p', { className: 'note' }, `Note: ${n}`)));
  $('#story').append(make('p', { className: 'gloss' }, HOW));
  issueText(() => fenced(`$ ${doc.again}\n${doc.text}`));
  findings(); faults();
  if (all.length) { follow(); addEventListener('hashchange', follow); } else sound();
  document.documentElement.dataset.ready = 'yes';
})();
